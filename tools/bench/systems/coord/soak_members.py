"""Thousands of SDK members in groups of ten, for the `soak` benchmark.

A hundred members share each connection, as on one host. Once a second, one member leaves and
rejoins, as in a deployment. Counts are printed once a second.

Arguments: MEMBERS
"""

import asyncio
import json
import random
import sys
from dataclasses import asdict, dataclass

import coord
from coord.errors import CoordError
from tools.bench.systems.coord.options import WHOLE_TERM

GROUP_SIZE = 10
MEMBERS_PER_HOST = 100
JOINING_S = 0.005
"""The interval between members at the first join."""
REJOIN_S = 0.5


@dataclass
class Counts:
    joined: int = 0
    primaries: int = 0
    lost: int = 0
    """Roles taken from healthy members."""
    failed: int = 0
    """Failed attempts to join."""


counts = Counts()


def group_of(number: int) -> str:
    return f"soak-{number // GROUP_SIZE}"


class Service:
    """One member that always rejoins."""

    def __init__(self, host: coord.SharedConnection, number: int) -> None:
        self._host = host
        self._number = number
        self._leaving = asyncio.Event()

    def leave(self) -> None:
        self._leaving.set()

    def _promoted(self, grant: coord.Grant) -> None:
        counts.primaries += 1

    def _demoted(self, grant: coord.Grant) -> None:
        counts.primaries -= 1
        counts.lost += not self._leaving.is_set()

    async def run(self) -> None:
        while True:
            member = self._host.member(
                group_of(self._number),
                f"member-{self._number}",
                on_promote=self._promoted,
                on_demote=self._demoted,
                **WHOLE_TERM,
            )
            try:
                async with member:
                    counts.joined += 1
                    await self._leaving.wait()
                    counts.joined -= 1
            except CoordError:
                counts.failed += 1
            self._leaving.clear()
            await asyncio.sleep(REJOIN_S)


async def main(members: int) -> None:
    hosts = [
        coord.SharedConnection()
        for _ in range(MEMBERS_PER_HOST, members + MEMBERS_PER_HOST, MEMBERS_PER_HOST)
    ]
    # Put the members of a group on different hosts.
    services = [Service(hosts[number % len(hosts)], number) for number in range(members)]

    async def join() -> None:
        async with asyncio.TaskGroup() as group:
            for service in services:
                group.create_task(service.run())
                await asyncio.sleep(JOINING_S)

    joining = asyncio.create_task(join())
    while not joining.done():
        print(json.dumps(asdict(counts)), flush=True)
        if counts.joined == members:
            random.choice(services).leave()
        await asyncio.sleep(1)
    await joining


if __name__ == "__main__":
    asyncio.run(main(int(sys.argv[1])))
