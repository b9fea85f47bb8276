"""The bystanders: SDK members that get no faults, each the primary of a group of its own.

They share one process, which this module is. Each has its own connections, so together they use
all nodes. The process writes one claims file for each (see `tools.harness.ownership`), and its own
stalls. Argument: DIRECTORY
"""

import asyncio
import os
import sys
import time
from contextlib import AsyncExitStack
from pathlib import Path

import coord
from tools.chaos.checker import Stall
from tools.harness.ownership import Claim, read_claims

HOST = "bystanders"
GROUPS = tuple(f"bystander-{number}" for number in range(1, 13))
LEASE_MS, STRICT_LEASE_MS = 4000, 3000
"""Without and with --minority. The longer lease leaves room for a busy machine."""
POLL_S = 0.02
LATE_S = 0.005
STALLS = "stalls"


def group_config(lease_ms: int) -> str:
    return "".join(f'[[group]]\nname = "{name}"\nlease = "{lease_ms}ms"\n' for name in GROUPS)


def read_all_claims(directory: Path) -> dict[str, list[Claim]]:
    paths = (directory / name for name in GROUPS)
    return {path.name: read_claims(path) if path.exists() else [] for path in paths}


def read_stalls(directory: Path) -> list[Stall]:
    lines = (line.split() for line in (directory / STALLS).read_text().splitlines())
    return [Stall(int(at_ns), float(late_ms)) for at_ns, late_ms in lines]


class ClaimsFile:
    def __init__(self, path: Path) -> None:
        self._file = os.open(path, os.O_WRONLY | os.O_CREAT, 0o644)
        self._term: int | None = None
        self._since_ns = self._offset = 0

    def update(self, term: int | None, now_ns: int) -> None:
        if term != self._term:
            self._term, self._since_ns = term, now_ns
            self._offset = os.fstat(self._file).st_size
        if term is not None:
            os.pwrite(
                self._file, b"%20d %20d %20d\n" % (term, self._since_ns, now_ns), self._offset
            )


async def main(directory: Path) -> None:
    stalls = os.open(directory / STALLS, os.O_WRONLY | os.O_CREAT, 0o644)
    async with AsyncExitStack() as stack:
        members = {
            ClaimsFile(directory / name): await stack.enter_async_context(
                coord.Member(name, "only")
            )
            for name in GROUPS
        }
        while True:
            now_ns = time.monotonic_ns()
            for file, member in members.items():
                file.update(member.term(), now_ns)
            await asyncio.sleep(POLL_S)
            late_s = (time.monotonic_ns() - now_ns) / 1e9 - POLL_S
            if late_s > LATE_S:
                os.write(stalls, b"%d %.1f\n" % (time.monotonic_ns(), late_s * 1000))


if __name__ == "__main__":
    asyncio.run(main(Path(sys.argv[1])))
