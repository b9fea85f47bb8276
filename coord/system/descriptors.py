"""Opens another process, and copies its file descriptors."""

import ctypes
import errno
import os
from typing import Final

SYS_PIDFD_OPEN: Final = 434
SYS_PIDFD_GETFD: Final = 438

_libc: Final = ctypes.CDLL(None, use_errno=True)


def pidfd_open(pid: int) -> int:
    if hasattr(os, "pidfd_open"):
        return os.pidfd_open(pid)
    # Python lacks it when built against old kernel headers.
    pidfd: int = _libc.syscall(SYS_PIDFD_OPEN, pid, 0)
    if pidfd < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return pidfd


def duplicate(pid: int, descriptor: int) -> int:
    """Needs Linux 5.6 and the permission to trace the process. Raises ProcessLookupError if the
    process or its descriptor is gone, or another OSError."""
    process = pidfd_open(pid)
    copy: int = _libc.syscall(SYS_PIDFD_GETFD, process, descriptor, 0)
    os.close(process)
    if copy < 0:
        number = ctypes.get_errno()
        raise OSError(errno.ESRCH if number == errno.EBADF else number, os.strerror(number))
    return copy
