"""Finds and kills child processes. It reads /proc, and finds none on systems without it."""

import os
import signal
from collections.abc import Iterable, Iterator
from contextlib import suppress
from glob import glob
from typing import NamedTuple

from coord.system.process import process_stat

CHILDREN = "/proc/thread-self/children"


class Process(NamedTuple):
    pid: int
    start_time: int
    """Tells the process from a later one with the same PID."""

    def is_running(self) -> bool:
        return find(self.pid) == self


def find(pid: int, parents: set[int] | None = None) -> Process | None:
    """None if the process has exited, even as a zombie, or is not a child of one of `parents`."""
    with suppress(OSError):
        stat = process_stat(pid)
        if (stat.state not in "ZX" or stat.threads > 1) and (not parents or stat.parent in parents):
            return Process(pid, stat.start_time)
    return None


def descendants(ancestors: Iterable[int]) -> list[Process]:
    found: set[Process] = set()
    while parents := set(ancestors):
        children = {child for pid in _candidates(parents) if (child := find(pid, parents))}
        ancestors = [child.pid for child in children - found]
        found |= children
    return list(found)


def kill_trees(processes: Iterable[Process]) -> set[Process]:
    """Kills the processes and their descendants. All are stopped first, because one that is killed
    no longer shows which children it had. Returns them all; they may not have ended yet."""
    stopped: set[Process] = set()
    found = {process for process in processes if process.is_running()}
    while found:
        stopped |= found
        parents = [process.pid for process in found if _send(process, signal.SIGSTOP)]
        found = set(descendants(parents)) - stopped
    for process in stopped:
        _send(process, signal.SIGKILL)
    return stopped


def _send(process: Process, number: int) -> bool:
    try:
        os.kill(process.pid, number)
    except OSError:  # It has exited, or belongs to another user.
        return False
    return True


def _candidates(parents: set[int]) -> Iterator[int]:
    """Not every kernel lists children. Reading all processes instead is slow on a large host."""
    if not os.path.exists(CHILDREN):
        yield from map(int, glob("[0-9]*", root_dir="/proc"))
    for task in (task for parent in parents for task in glob(f"/proc/{parent}/task/*")):
        with suppress(OSError), open(f"{task}/children", "rb") as file:
            yield from map(int, file.read().split())
