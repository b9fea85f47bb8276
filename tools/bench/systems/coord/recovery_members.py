"""SDK members that are each the primary of their own group, for the `recovery` benchmark.

With TLS they share no connection, like members on different hosts.
Counts are printed when they change.

Arguments: FIRST STEP FILE. Of as many members as FILE says at any time, it runs those with the
numbers FIRST, FIRST + STEP and so on. Reads COORD_ENDPOINTS, COORD_CA and COORD_TOKEN.
"""

import asyncio
import gc
import json
import os
import sys
import time
from dataclasses import asdict, dataclass, field
from pathlib import Path

import uvloop

import coord

REPORT_S = 0.1

running: dict[str, asyncio.Task[None]] = {}
"""By group, without the members that were told to leave."""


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
        if grant.group in running:
            self.lost += 1
            self.losers.append(grant.group)

    async def report(self) -> None:
        printed = None
        while True:
            if printed != (counts := asdict(self)):
                print(json.dumps(printed := counts), flush=True)
                self.losers.clear()
            await asyncio.sleep(REPORT_S)


async def run_member(number: int, counts: Counts) -> None:
    async with coord.Member(
        f"group-{number}",
        f"member-{number}",
        tls=coord.Tls(ca=os.environ["COORD_CA"]),
        token=os.environ["COORD_TOKEN"],
        on_promote=counts.promoted,
        on_demote=counts.demoted,
    ):
        await asyncio.Event().wait()


async def main(first: int, step: int, file: Path) -> None:
    gc.disable()  # A collection would delay all members at once.
    counts = Counts()
    async with asyncio.TaskGroup() as group:
        group.create_task(counts.report())
        while True:
            wanted = range(first, int(file.read_text()), step)  # noqa: ASYNC240
            for number in wanted[len(running) :]:
                running[f"group-{number}"] = group.create_task(run_member(number, counts))
            while len(running) > len(wanted):
                running.popitem()[1].cancel()
            await asyncio.sleep(2 * REPORT_S)


if __name__ == "__main__":
    uvloop.run(main(int(sys.argv[1]), int(sys.argv[2]), Path(sys.argv[3])))
