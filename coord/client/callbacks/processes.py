"""Finds and kills child processes. It reads /proc, and finds none on systems without it."""

import os
import signal
from collections import defaultdict
from collections.abc import Iterable
from contextlib import suppress
from typing import NamedTuple

from coord.system.process import process_stat

CHILDREN = "/proc/thread-self/children"


class Process(NamedTuple):
    pid: int
    start_time: int
    """Tells the process from a later one with the same PID."""

    def is_running(self) -> bool:
        return find(self.pid) == self


def find(pid: int) -> Process | None:
    """None if the process has exited, whether or not its parent has waited for it."""
    status = _read_status(pid)
    return None if status is None else status[0]


def descendants(ancestors: Iterable[int]) -> list[Process]:
    # Not every kernel lists children. Reading all processes instead is slow on a large host.
    by_parent = None if os.path.exists(CHILDREN) else _group_by_parent()
    found: dict[Process, None] = {}
    parents = list(ancestors)
    while parents:
        parent = parents.pop()
        for child in _children(parent) if by_parent is None else by_parent[parent]:
            if child not in found:
                found[child] = None
                parents.append(child.pid)
    return list(found)


def kill_trees(processes: Iterable[Process]) -> None:
    """Kills the processes and their descendants. All are stopped first, because one that is killed
    no longer shows which children it had."""
    stopped: set[Process] = set()
    found = {process for process in processes if process.is_running()}
    while found:
        stopped |= found
        parents = [process.pid for process in found if _send(process, signal.SIGSTOP)]
        found = set(descendants(parents)) - stopped
    for process in stopped:
        _send(process, signal.SIGKILL)


def _send(process: Process, number: int) -> bool:
    try:
        os.kill(process.pid, number)
    except OSError:  # It has exited, or belongs to another user.
        return False
    return True


def _children(parent: int) -> list[Process]:
    pids: list[bytes] = []
    with suppress(OSError):  # The process has ended.
        for thread in os.listdir(f"/proc/{parent}/task"):
            with suppress(OSError), open(f"/proc/{parent}/task/{thread}/children", "rb") as file:
                pids += file.read().split()
    return [child for pid in pids if (child := find(int(pid)))]


def _group_by_parent() -> dict[int, list[Process]]:
    children: dict[int, list[Process]] = defaultdict(list)
    with suppress(OSError):
        for name in filter(str.isdecimal, os.listdir("/proc")):
            if (status := _read_status(int(name))) is not None:
                children[status[1]].append(status[0])
    return children


def _read_status(pid: int) -> tuple[Process, int] | None:
    """A running process and its parent's PID."""
    try:
        stat = process_stat(pid)
    except OSError:
        return None
    if stat.state in "ZX" and stat.threads <= 1:
        return None
    return Process(pid, stat.start_time), stat.parent
