"""Thousands of members with the SDK, in groups of ten, for as long as it takes. A hundred of them
share a connection, as on one host. Every second one of them leaves and comes back, as services are
deployed. Prints what it has seen, once a second.

python soak_members.py MEMBERS
"""

import asyncio
import json
import random
import sys
from dataclasses import asdict, dataclass

import coord
from coord.errors import CoordError

IN_A_GROUP = 10
ON_A_HOST = 100
JOINING_S = 0.005
"""Between two members that come for the first time."""
AWAY_S = 0.5


@dataclass
class Seen:
    here: int = 0
    primaries: int = 0
    lost: int = 0
    """Roles that were taken from members that had done nothing wrong."""
    failed: int = 0
    """Members that found no node to join."""


seen = Seen()


def group_of(number: int) -> str:
    return f"soak-{number // IN_A_GROUP}"


class Service:
    """One member. It comes back whatever happens."""

    def __init__(self, host: coord.SharedConnection, number: int) -> None:
        self._host = host
        self._number = number
        self._leaving = asyncio.Event()

    def leave(self) -> None:
        self._leaving.set()

    def _promoted(self, tenure: coord.Grant) -> None:
        seen.primaries += 1

    def _demoted(self, tenure: coord.Grant) -> None:
        seen.primaries -= 1
        seen.lost += not self._leaving.is_set()

    async def live(self) -> None:
        while True:
            member = self._host.member(
                group_of(self._number),
                f"member-{self._number}",
                on_promote=self._promoted,
                on_demote=self._demoted,
            )
            try:
                async with member:
                    seen.here += 1
                    await self._leaving.wait()
                    seen.here -= 1
            except CoordError:
                seen.failed += 1
            self._leaving.clear()
            await asyncio.sleep(AWAY_S)


async def main(members: int) -> None:
    hosts = [coord.SharedConnection() for _ in range(ON_A_HOST, members + ON_A_HOST, ON_A_HOST)]
    # Members of a group are on different hosts.
    services = [Service(hosts[number % len(hosts)], number) for number in range(members)]

    async def join() -> None:
        async with asyncio.TaskGroup() as group:
            for service in services:
                group.create_task(service.live())
                await asyncio.sleep(JOINING_S)

    joining = asyncio.create_task(join())
    while not joining.done():
        print(json.dumps(asdict(seen)), flush=True)
        if seen.here == members:
            random.choice(services).leave()
        await asyncio.sleep(1)
    await joining


if __name__ == "__main__":
    asyncio.run(main(int(sys.argv[1])))
