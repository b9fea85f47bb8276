"""What the kernel reports about processes and the boot, and this process's memory."""

import errno
import os
from contextlib import suppress
from typing import NamedTuple

BOOT_ID = "/proc/sys/kernel/random/boot_id"


def boot_id() -> str:
    """A text that changes with every boot. Raises OSError."""
    with open(BOOT_ID) as file:
        return file.read().strip()


class ProcessStat(NamedTuple):
    """Fields of /proc/PID/stat; see proc_pid_stat(5)."""

    state: str
    """One letter. It describes the first thread, which others may outlive."""
    parent: int
    flags: int
    cpu_ticks: int
    """In user and kernel mode together."""
    threads: int
    start_time: int
    """In clock ticks since boot."""


def process_stat(pid: int | str = "self") -> ProcessStat:
    """Raises OSError if the process does not exist, or /proc is unavailable or hides it."""
    path = f"/proc/{pid}/stat"
    with open(path, "rb", buffering=0) as file:
        # The second field, the program's name, may contain any character, including parentheses.
        fields = file.read().rpartition(b")")[2].split()
    try:
        return ProcessStat(
            state=fields[0].decode(),
            parent=int(fields[1]),
            flags=int(fields[6]),
            cpu_ticks=int(fields[11]) + int(fields[12]),
            threads=int(fields[17]),
            start_time=int(fields[19]),
        )
    except (IndexError, ValueError):
        raise OSError(errno.EIO, "unexpected content", path) from None


def process_start_time(pid: int | str = "self") -> int | None:
    """A process's start time in clock ticks since boot, which identifies it even if its PID is
    reused. None if the process does not exist or /proc is unavailable."""
    try:
        return process_stat(pid).start_time
    except OSError:
        return None


def resident_bytes() -> int:
    """The resident memory of this process, or 0 if /proc is unavailable."""
    try:
        with open("/proc/self/statm") as file:
            return int(file.read().split()[1]) * os.sysconf("SC_PAGE_SIZE")
    except (OSError, IndexError, ValueError):
        return 0


def trim_memory() -> None:
    """Returns free heap memory to the system. The process would otherwise keep the peak of a large
    snapshot."""
    with suppress(Exception):  # Only glibc has it, and a sandbox may forbid what ctypes needs.
        import ctypes

        ctypes.CDLL(None).malloc_trim(0)
