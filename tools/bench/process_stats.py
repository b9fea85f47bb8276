"""CPU and memory usage of a process, from /proc."""

import os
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
