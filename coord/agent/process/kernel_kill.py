"""Has the kernel kill a guardian's processes if the guardian is late or dead.

A timer can signal only the process that has created it, so this takes two steps. `KillTimer` kills
the guardian. That closes each `GroupKiller`, which kills one process group. Neither step runs any
of the guardian's code, so both work while it is stopped or paged out.

They do not reach a process that has left its group, or that the guardian's user may not signal.
The second step needs all threads of the guardian to exit, which one that waits for a dead disk
cannot. Standard library only.
"""

import ctypes
import fcntl
import os
import signal
import socket
from typing import Final

CLOCK_BOOTTIME: Final = 7
SIGEV_SIGNAL: Final = 0
TIMER_ABSTIME: Final = 1


class _SignalEvent(ctypes.Structure):
    """`struct sigevent`. The padding makes it at least as long as the kernel's."""

    _fields_ = (
        ("value", ctypes.c_void_p),
        ("number", ctypes.c_int),
        ("notify", ctypes.c_int),
        ("padding", ctypes.c_byte * 64),
    )


class KillTimer:
    """A POSIX timer that sends SIGKILL to this process. A fork or an exec does not keep it."""

    def __init__(self) -> None:
        """Raises OSError."""
        library = ctypes.CDLL("librt.so.1", use_errno=True)
        self._set_time = library.timer_settime
        self._id = ctypes.c_void_p()
        event = _SignalEvent(number=signal.SIGKILL, notify=SIGEV_SIGNAL)
        if library.timer_create(CLOCK_BOOTTIME, ctypes.byref(event), ctypes.byref(self._id)):
            raise OSError(number := ctypes.get_errno(), os.strerror(number))

    def set(self, boot_ns: int | None) -> None:
        """Replaces the time, a reading of CLOCK_BOOTTIME. None disarms the timer."""
        interval_and_time = (ctypes.c_long * 4)(0, 0, *divmod(boot_ns or 0, 10**9))
        self._set_time(self._id, TIMER_ABSTIME, interval_and_time, None)


class GroupKiller:
    """A socket pair that carries no data. When one end closes, the kernel sends SIGKILL to the
    process group that owns the other. A program does not inherit the ends.

    A pipe would also signal whenever another process tried to read it through /proc.
    """

    def __init__(self) -> None:
        """Raises OSError."""
        self._ends = socket.socketpair()

    def attach(self) -> None:
        """Selects the caller's process group. A child calls it before its exec, so that no program
        runs without it."""
        for end in self._ends:  # Either may close first.
            fcntl.fcntl(end, fcntl.F_SETOWN, -os.getpgrp())
            fcntl.fcntl(end, fcntl.F_SETSIG, signal.SIGKILL)
            fcntl.fcntl(end, fcntl.F_SETFL, os.O_ASYNC)

    def close(self) -> None:
        """Kills the group, but never a later one with the same number."""
        for end in self._ends:
            end.close()


def group_has_ended(child: int) -> bool:
    """Whether a child has been reaped, and no process is left in the group that it has created."""
    for send in (os.kill, os.killpg):  # In this order: a new child has no group yet.
        try:
            send(child, 0)
        except ProcessLookupError:
            continue
        except PermissionError:
            pass
        return False
    return True
