"""Tells whether an attempt may have failed because this process lacked a resource.

libpq, gRPC, the resolver and other programs report that like any other failure. So the error is not
enough, and the process tests whether it can get the resources itself.
"""

import errno
import mmap
import os
import threading
from contextlib import suppress
from typing import Final

from coord.system import threads

DESCRIPTORS: Final = 4
"""A connection may need several at once, for a name lookup and certificates."""
MEMORY_BYTES: Final = 2 << 20
TASKS: Final = 3
"""A command is often a shell with a pipeline. Threads count against the limits for processes."""
ERRORS: Final = (errno.EMFILE, errno.ENFILE, errno.ENOMEM, errno.ENOBUFS)


class Attempt:
    """Create it just before the attempt, such as one run of a health check."""

    def __init__(self, *, starts_process: bool = False) -> None:
        self._starts_process = starts_process
        self._failed_starts = threads.failed_starts
        self._at_start = _lacking_now()

    def shortage(self, error: BaseException | None = None) -> str:
        """For an attempt that has failed: the shortage that may explain it, or an empty string."""
        if found := shortage_in(error) or self._at_start or _lacking_now():
            return found
        if self._starts_process:
            _start_threads()
        return "no thread or process starts" if threads.failed_starts != self._failed_starts else ""


def shortage_in(error: BaseException | None) -> str:
    """The shortage that this error or its cause reports, or an empty string."""
    while error is not None:
        if isinstance(error, MemoryError):
            return os.strerror(errno.ENOMEM)
        if isinstance(error, threads.NoThread):
            return str(error)
        if isinstance(error, OSError) and error.errno in ERRORS:
            return os.strerror(error.errno)
        error = error.__cause__
    return ""


def _lacking_now() -> str:
    opened: list[int] = []
    try:
        while len(opened) < DESCRIPTORS:
            opened += os.pipe()
        mmap.mmap(-1, MEMORY_BYTES, mmap.MAP_PRIVATE).close()
    except (OSError, MemoryError) as error:
        return shortage_in(error)
    finally:
        for descriptor in opened:
            os.close(descriptor)
    return ""


def _start_threads() -> None:
    release = threading.Event()
    with suppress(threads.NoThread):
        for _ in range(TASKS):
            threads.start_thread(release.wait, "test")
    release.set()
