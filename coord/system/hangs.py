"""Tells a hung thread from one that works or waits for a disk, by what /proc shows of it.

A new process would wait for the same disk, and the old one could not even exit before that answers.
"""

import re
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from coord.system.process import process_stat
from coord.system.timeouts import scaled

SAMPLE_S: Final = 1.0
ASLEEP_SAMPLES: Final = 15
"""A thread is hung after so many samples between which it has not run at all."""
RUNNING_WEIGHT: Final = 1 / 3
"""What a sample counts for if the thread has run. It may be slow, and not in an endless loop."""
FUSE_WAITS: Final = (b"request_wait_answer", b"fuse_")
"""Kernel functions. Unlike other file systems, FUSE waits in an interruptible sleep."""


class ThreadCounters(NamedTuple):
    """Counters of a thread."""

    runs: tuple[object, ...]
    """Changes whenever it has run."""
    transferred: tuple[bytes, ...]
    """Changes whenever it has read or written a file or a pipe."""
    is_runnable: bool = False


class HangRule:
    """Samples are counted instead of time, so that a pause of the whole host is no hang."""

    def __init__(self, pid: int, thread: int) -> None:
        """`thread` is the kernel's id."""
        self._pid = pid
        self._thread = thread
        self._last: ThreadCounters | None = None
        self._count = 0.0
        """The weighted samples since the last progress."""

    def note_progress(self) -> None:
        self._last, self._count = None, 0

    def sample(self, *, running_is_progress: bool = False) -> float:
        """Call it every SAMPLE_S without progress. The thread is hung once the result reaches 1."""
        try:
            last, self._last = self._last, self._activity()
            has_run = last is None or self._last.is_runnable or last.runs != self._last.runs
            has_copied = last is not None and last.transferred != self._last.transferred
            if has_copied or (has_run and running_is_progress):
                self._count = 0
            elif not _waits_for_disk(self._pid):
                self._count += RUNNING_WEIGHT if has_run else 1
        except OSError:  # As when no descriptor is free.
            return 0
        return self._count / scaled(ASLEEP_SAMPLES)

    def _activity(self) -> ThreadCounters:
        task = f"{self._pid}/task/{self._thread}"
        try:
            status, stat = Path("/proc", task, "status").read_bytes(), process_stat(task)
        except (FileNotFoundError, ProcessLookupError):  # The thread has died.
            return ThreadCounters((), ())
        io = b""
        with suppress(FileNotFoundError, PermissionError):
            io = Path("/proc", task, "io").read_bytes()
        switches = re.findall(rb"ctxt_switches:.*", status)
        transferred = tuple(re.findall(rb"[rw]char:.*", io))
        return ThreadCounters((*switches, stat.cpu_ticks), transferred, stat.state == "R")


def _waits_for_disk(pid: int | str, *, children: bool = True) -> bool:
    """Whether any thread or child of the process does, because the thread may wait for that one.
    Raises OSError."""
    for task in Path(f"/proc/{pid}/task").iterdir():
        with suppress(FileNotFoundError, ProcessLookupError, PermissionError):
            if process_stat(f"{pid}/task/{task.name}").state == "D":
                return True
            if (task / "wchan").read_bytes().startswith(FUSE_WAITS):
                return True
            for child in (task / "children").read_text().split() if children else ():
                if _waits_for_disk(child, children=False):
                    return True
    return False
