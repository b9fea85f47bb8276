"""Keeps coord's processes working on a host that is short of memory.

The kernel then evicts the code of programs, and reads it from the disk again at each use. Locked
pages stay. systemd's MemoryMin would not do: it has no effect unless all slices above the unit set
it, and it would cover the user's program, whose memory is charged to the agent's unit.

Standard library only, because the agent's parent and guardians run without site-packages.
"""

import os
import re
import resource
import sys
from contextlib import suppress
from functools import cache
from typing import Any, Final

MCL_CURRENT: Final = 1
MCL_ONFAULT: Final = 4
UNIT_MEMLOCK: Final = 65 << 30
UNIT_OOM_SCORE: Final = -901
"""As in the unit coord-agent@. Both values are unusual, so that they differ from those that an
operator sets for the program."""
DEFAULT_MEMLOCK: Final = 8 << 20
"""That of the kernel and of systemd."""
OOM_SCORE_FILE: Final = "/proc/self/oom_score_adj"
_INTERPRETER: Final = re.compile(rb"/(.*python|libc\.so|ld-)")


def lock_used_memory() -> bool:
    """Keeps each page of the present mappings in memory once it has been used. Returns False if the
    system does not allow that. Memory that is locked cannot be trimmed from the heap."""
    with suppress(Exception):  # A sandbox may forbid what ctypes needs.
        # With MCL_FUTURE, allocations would fail at the limit.
        return sys.platform == "linux" and bool(_libc().mlockall(MCL_CURRENT | MCL_ONFAULT) == 0)
    return False


def lock_memory() -> bool:
    """As `lock_used_memory`, and also loads the code that has not run yet.

    If it returns False, it has still locked what the limit permits. The default limit holds all of
    Python and libc but the end of Python's constants, which is mostly tables for debuggers.
    """
    import ctypes

    def lock(start: int, size: int) -> bool:
        return bool(_libc().mlock(ctypes.c_void_p(start), ctypes.c_size_t(size)) == 0)

    complete, left = lock_used_memory(), resource.getrlimit(resource.RLIMIT_MEMLOCK)[0]
    try:
        for start, size in _program_mappings():
            if not lock(start, size):
                lock(start, max(0, min(size, left - left % resource.getpagesize())))
                return False
            left -= size
    except (OSError, MemoryError):
        return False
    return complete


def drop_unit_protection(*, is_main: bool) -> None:
    """Gives up what the agent's unit has set for coord's own processes. For a child that is about
    to run a program (`is_main`) or a hook. Locks are not inherited."""
    if resource.getrlimit(resource.RLIMIT_MEMLOCK)[1] == UNIT_MEMLOCK:
        resource.setrlimit(resource.RLIMIT_MEMLOCK, (DEFAULT_MEMLOCK, DEFAULT_MEMLOCK))
    with suppress(OSError, ValueError), open(OOM_SCORE_FILE, "r+b", buffering=0) as file:
        if "PG_OOM_ADJUST_FILE" in os.environ:  # The unit's score is also for the postmaster.
            drops = not is_main
        else:
            drops = int(file.read(16)) == UNIT_OOM_SCORE
        if drops:
            os.pwrite(file.fileno(), b"0", 0)


def _program_mappings() -> list[tuple[int, int]]:
    """The start and size of each part of the executable and its libraries, the most needed
    first."""
    with open("/proc/self/maps", "rb") as file:
        rows = [row for line in file if (row := line.split(maxsplit=5))[-1].startswith(b"/")]
    programs = {row[-1] for row in rows if b"x" in row[1]}
    ranked = []
    for addresses, access, *_, path in rows:
        if path in programs and access.startswith(b"r"):
            start, end = (int(address, 16) for address in addresses.split(b"-"))
            ranked.append((not _INTERPRETER.search(path), access == b"r--p", end - start, start))
    return [(start, size) for *_, size, start in sorted(ranked)]


@cache
def _libc() -> Any:
    import ctypes

    return ctypes.CDLL(None)
