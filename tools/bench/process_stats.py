"""What a process has used, as Linux counts it."""

import os
from pathlib import Path


def cpu_ms(pid: int) -> float:
    """CPU time of all its threads, since it started."""
    # The name in parentheses may hold spaces; user and system time are fields 14 and 15 of all.
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) * 1000 / os.sysconf("SC_CLK_TCK")


def rss_mb(pid: int) -> float:
    """Memory that it has in RAM."""
    pages = int(Path(f"/proc/{pid}/statm").read_text().split()[1])
    return pages * os.sysconf("SC_PAGE_SIZE") / 1e6
