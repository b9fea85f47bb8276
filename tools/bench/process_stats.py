"""CPU and memory usage of a process and of the machine, from /proc."""

import asyncio
import os
import time
from pathlib import Path


def cpu_ms(pid: int) -> float:
    """Return the CPU time of all its threads since it started."""
    # The name in parentheses may contain spaces. User and system time are fields 14 and 15.
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) * 1000 / os.sysconf("SC_CLK_TCK")


def rss_mb(pid: int) -> float:
    """Return its resident memory."""
    pages = int(Path(f"/proc/{pid}/statm").read_text().split()[1])
    return pages * os.sysconf("SC_PAGE_SIZE") / 1e6


class MachineLoad:
    """How busy all cores together were since this object was created."""

    def __init__(self) -> None:
        self._idle, self._total = self._read_ticks()

    def percent(self) -> float:
        idle, total = self._read_ticks()
        return 100 * (1 - (idle - self._idle) / max(total - self._total, 1))

    @staticmethod
    def _read_ticks() -> tuple[int, int]:
        ticks = [int(one) for one in Path("/proc/stat").read_text().split()[1:9]]
        return ticks[3] + ticks[4], sum(ticks)  # The fourth and fifth are idle and iowait.


async def wait_for_spare_cpu(timeout_s: float) -> None:
    """Wait until other processes have finished starting, but no longer than `timeout_s`."""
    end_s = time.monotonic() + timeout_s
    while time.monotonic() < end_s:
        load = MachineLoad()
        await asyncio.sleep(1)
        if load.percent() < 75:
            return
