"""Lists and kills trees of processes."""

import os
import signal
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path


def live_processes() -> dict[int, int]:
    """Map each pid to its parent's. A zombie counts for as long as it has other threads."""
    parents = {}
    for pid in filter(str.isdigit, os.listdir("/proc")):
        with suppress(OSError, IndexError):
            fields = Path("/proc", pid, "stat").read_bytes().rpartition(b")")[2].split()
            if fields[0] != b"Z" or int(fields[17]) > 1:
                parents[int(pid)] = int(fields[1])
    return parents


def with_descendants(pids: Iterable[int]) -> set[int]:
    parents, found = live_processes(), set(pids)
    while more := {pid for pid, parent in parents.items() if parent in found} - found:
        found |= more
    return found


def kill_with_descendants(pids: Iterable[int]) -> set[int]:
    """Send SIGKILL, and return the pids that got it. All are stopped first, so none can react."""
    stopped: set[int] = set()
    found = set(pids)
    while found:
        _signal(found, signal.SIGSTOP)
        stopped |= found
        found = with_descendants(stopped) - stopped
    _signal(stopped, signal.SIGKILL)
    return stopped


def _signal(pids: set[int], number: signal.Signals) -> None:
    for pid in pids:
        with suppress(ProcessLookupError):
            os.kill(pid, number)
