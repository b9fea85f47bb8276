"""SDK members for the benchmarks `cost`, `recovery` and `starved`.

With TLS they share no connection, like members on different hosts.
Counts are printed when they change.

Arguments: FIRST COUNT STEP GROUP_SIZE JOINING_PER_S [independent]. Of COUNT members, it runs those
with the numbers FIRST, FIRST + STEP and so on. Reads COORD_ENDPOINTS, COORD_CA and COORD_TOKEN.
"""

import asyncio
import gc
import json
import os
import sys
import time
from dataclasses import asdict, dataclass, field
from functools import cache
from unittest.mock import patch

import uvloop

import coord
from coord.client.transport.hedging import Unanswered
from tools.bench.systems.coord.options import WHOLE_TERM

REPORT_S = 0.1


@dataclass
class Counts:
    primaries: int = 0
    lost: int = 0
    promoted_s: float = 0
    """The time of the last promotion."""
    losers: list[str] = field(default_factory=list)
    """The groups that have lost their primary since the last line."""

    def promoted(self, grant: coord.Grant) -> None:
        self.primaries += 1
        self.promoted_s = time.monotonic()

    def demoted(self, grant: coord.Grant) -> None:
        self.primaries -= 1
        self.lost += 1
        self.losers.append(grant.group)

    async def report(self) -> None:
        printed = None
        while True:
            if printed != (counts := asdict(self)):
                print(json.dumps(printed := counts), flush=True)
                self.losers.clear()
            await asyncio.sleep(REPORT_S)


def make_independent() -> None:
    """The members of a process limit their attempts together.
    Without that, each acts as in a process of its own, which would cost too much here."""
    own = property(cache(lambda pool: Unanswered()))
    patch("coord.client.transport.stream.StreamFactory.unanswered", own).start()


async def run_member(number: int, group_size: int, counts: Counts) -> None:
    async with coord.Member(
        f"group-{number // group_size}",
        f"member-{number}",
        tls=coord.Tls(ca=os.environ["COORD_CA"]),
        token=os.environ["COORD_TOKEN"],
        on_promote=counts.promoted,
        on_demote=counts.demoted,
        **WHOLE_TERM,
    ):
        await asyncio.Event().wait()


async def main(first: int, count: int, step: int, group_size: int, per_s: int) -> None:
    gc.disable()  # A collection would delay all members at once.
    counts = Counts()
    async with asyncio.TaskGroup() as group:
        group.create_task(counts.report())
        await asyncio.sleep(first / per_s)
        for number in range(first, count, step):
            group.create_task(run_member(number, group_size, counts))
            await asyncio.sleep(step / per_s)


if __name__ == "__main__":
    if "independent" in sys.argv:
        make_independent()
    uvloop.run(main(*map(int, sys.argv[1:6])))
