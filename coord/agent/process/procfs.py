"""Process inspection through /proc and pidfds. An error means "unknown", never "gone"."""

import errno
import os
import select
import signal
from collections.abc import Container, Iterable
from contextlib import suppress
from functools import cache

from coord.system import process_start_time
from coord.system.descriptors import pidfd_open
from coord.system.process import process_stat


def open_process(pid: int, start_time: int) -> int:
    """Returns a pidfd, which is readable once the process has exited.

    `start_time` is as from `system.process_start_time`. Raises ProcessLookupError if that process
    is certainly gone, and another OSError if that is unknown.
    """
    try:
        pidfd = pidfd_open(pid)
    except OSError as error:
        if error.errno in (errno.EINVAL, errno.ENOENT):  # A thread may have the number now.
            _check_namespace()
            if start_time and process_start_time(pid) not in (None, 0, start_time):
                raise ProcessLookupError(errno.ESRCH, os.strerror(errno.ESRCH)) from None
        raise
    try:
        _check_namespace()
        # Read after opening, so that it describes the process that the pidfd refers to.
        found = process_start_time(pid)
        if found == start_time:
            return pidfd
        if (found and start_time) or _exited(pidfd):
            raise ProcessLookupError(errno.ESRCH, os.strerror(errno.ESRCH))
        raise OSError(errno.EIO, f"cannot read /proc/{pid}/stat")
    except OSError:
        os.close(pidfd)
        raise


def alive(pid: int, start_time: int) -> bool | None:
    """Whether a thread of this process runs; None if unknown. A zombie does not run."""
    try:
        pidfd = open_process(pid, start_time)
        try:
            return not _exited(pidfd)
        finally:
            os.close(pidfd)
    except ProcessLookupError:
        return False
    except OSError:
        return None


def may_work_in(pid: int, user: int, directory: os.PathLike[str]) -> bool:
    """False only if `pid` is certainly not a process of this user with this working directory."""
    with suppress(OSError):
        return os.path.samefile(f"/proc/{pid}/cwd", directory)
    with suppress(OSError):
        if os.stat(f"/proc/{pid}").st_uid != user:
            return False
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return False
    except PermissionError:
        return user != os.geteuid()
    return alive(pid, process_start_time(pid) or 0) is not False


def orphans(running: Container[int]) -> list[int] | None:
    """A subreaper's descendants, zombies included, without `running` and theirs; None if unknown.

    Deeper descendants may be missed, but become children when their parents are killed. So an
    empty list proves that there are none.
    """
    try:
        os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)
    except ChildProcessError:
        return []
    try:
        children = _own_children()
    except (OSError, MemoryError):
        return None
    return _with_descendants(pid for pid in children if pid not in running) if children else None


def child_groups(running: Container[int]) -> list[int]:
    """The process groups of this process's children, without `running`. May be incomplete."""
    groups = []
    with suppress(OSError, MemoryError):
        for pid in _own_children():
            if pid not in running:
                groups.append(os.getpgid(pid))
    # A child is in this process's group until it has created its own.
    return [group for group in groups if group != os.getpgrp()]


def children_outside(groups: Container[int]) -> list[int]:
    """This process's children that are in none of these process groups. May be incomplete."""
    with suppress(OSError, MemoryError):
        return [pid for pid in _own_children() if not (pid in groups or os.getpgid(pid) in groups)]
    return []


def children(pid: int) -> list[int]:
    """May be incomplete."""
    found: list[int] = []
    with suppress(OSError):
        _check_namespace()
        for thread in os.listdir(f"/proc/{pid}/task"):
            with open(f"/proc/{pid}/task/{thread}/children", "rb") as listed:
                found.extend(int(child) for child in listed.read().split())
    return found


def blocked_threads(pid: int) -> set[str]:
    """The ids of the process's threads that are in uninterruptible sleep."""
    blocked = set()
    with suppress(OSError):
        for thread in os.listdir(f"/proc/{pid}/task"):
            with suppress(OSError):
                if process_stat(f"{pid}/task/{thread}").state == "D":
                    blocked.add(thread)
    return blocked


def descendants(pid: int) -> list[int]:
    """The descendants, parents first. May be incomplete."""
    with suppress(MemoryError):
        return _with_descendants(children(pid))
    return []


def kill_tree(root: int) -> None:
    """Kills a guardian that has failed to act, and all descendants that can be found."""
    for pid in _with_descendants([root]):
        with suppress(OSError):
            os.kill(pid, signal.SIGKILL)


@cache
def children_file(pid: int) -> int:
    """Stays open, so that it can be read when no descriptor is free. Raises OSError."""
    _check_namespace()
    return os.open(f"/proc/{pid}/task/{pid}/children", os.O_RDONLY)


def _own_children() -> list[int]:
    try:
        file = children_file(os.getpid())
    except FileNotFoundError:
        # A process that forks and exits during one scan is found by the next.
        return list(_scan_for_children() | _scan_for_children())
    listed = b""
    while more := os.pread(file, 1 << 16, len(listed)):
        listed += more
    return [int(pid) for pid in listed.split()]


def _scan_for_children() -> set[int]:
    """For kernels without CONFIG_PROC_CHILDREN."""
    children = set()
    for name in filter(str.isdigit, os.listdir("/proc")):
        with suppress(ChildProcessError):
            os.waitid(os.P_PID, int(name), os.WEXITED | os.WNOHANG | os.WNOWAIT)
            children.add(int(name))
    return children


def _with_descendants(roots: Iterable[int]) -> list[int]:
    found = list(roots)
    for pid in found:
        found.extend(children(pid))
    return found


def _check_namespace() -> None:
    if os.readlink("/proc/self") != str(os.getpid()):
        raise OSError(errno.EXDEV, "/proc belongs to another pid namespace")


def _exited(pidfd: int) -> bool:
    poll = select.poll()
    poll.register(pidfd, select.POLLIN)
    return bool(poll.poll(0))
