"""Ends the process if application code would otherwise work beside the member's successor.

The code may block the event loop, so a thread does the checks. `overdue.py` has the rules.
"""

import asyncio
import atexit
import os
import sys
import threading
from collections.abc import Callable
from contextlib import suppress
from contextvars import Context
from dataclasses import dataclass
from typing import NoReturn, Protocol

from coord.client.callbacks.exiting import replace_process
from coord.client.callbacks.processes import Process, descendants, kill_trees
from coord.system import monotonic_s
from coord.system.logqueue import sdk_logger, sdk_queue, stderr
from coord.system.threads import LastingThread

log = sdk_logger("coord.client.callbacks")

CHECK_MS = 20
"""The shortest time between two checks."""
ELAPSED_MAX_MS = 100
"""At most this much of the time between two checks is counted, so that a pause of the whole process
does not use up the time that the code has to react."""
ALIGN_S = 0.25
"""Longer waits end early, at a multiple of this, so that many members share one wake-up."""
EXIT_STATUS = 70
"""EX_SOFTWARE in sysexits.h."""


class Watched(Protocol):
    def check(self, elapsed_ms: int) -> int | None:
        """Called in the watchdog's thread. Returns the time until the next check, or None if there
        is nothing to watch any more."""

    def processes(self) -> list[Process]:
        """The running processes that the work has started."""


def hurry() -> None:
    """Call it once the process is to end. Beside busy threads, each of the remaining steps would
    otherwise wait 5 ms per thread for the GIL."""
    sys.setswitchinterval(0.0001)


def end_process(reason: str, log_ms: int, report: Callable[[], threading.Event]) -> NoReturn:
    """Waits at most `log_ms` in all for the log, and for the report that `report` begins."""
    try:
        hurry()
        deadline_s = monotonic_s() + log_ms / 1000
        log.critical(
            "%s; ending the process with status %d, because it may still be working as primary "
            "(to wait instead, pass end_stuck_callbacks=False)",
            reason,
            EXIT_STATUS,
        )
        try:
            reported = report()
        finally:
            for queue in (sdk_queue, stderr.queue):
                queue.flush(log_ms / 2000)
        reported.wait(max(0, deadline_s - monotonic_s()))
    finally:
        exit_with_children(EXIT_STATUS)


def exit_with_children(status: int) -> NoReturn:
    """Exits without cleanup, which would wait for the code that is stuck. Any child process may be
    working for that code, so all are killed."""

    def kill_children() -> set[Process]:
        return kill_trees(descendants([os.getpid()]) + watchdog.processes())

    def exit_now() -> NoReturn:
        try:
            kill_children()
        finally:
            os._exit(status)

    with suppress(BaseException):
        atexit.register(exit_now)  # Once its children are dead, the program may end first.
        replace_process(status, kill_children)
    exit_now()


@dataclass(slots=True)
class _Times:
    checked_s: float
    due_s: float = 0


class CallbackWatchdog:
    """Use the instance `watchdog`. Its thread starts with the first call."""

    def __init__(self) -> None:
        self._thread = LastingThread(self._run)
        self._reset()
        if hasattr(os, "register_at_fork"):
            os.register_at_fork(after_in_child=self._reset)

    def _reset(self) -> None:
        self._watched: dict[Watched, _Times] = {}
        self._requested: set[Watched] = set()
        self._due: dict[float, set[Watched]] = {}
        """By the time of their next check, so that a frequent one does not visit all others."""
        self._changed = threading.Event()
        self._check_everything = False
        self._has_run = False

    def watch(self, watched: Watched) -> None:
        """Checks it now, and from then on as it asks."""
        self._watched.setdefault(watched, _Times(monotonic_s()))
        self._requested.add(watched)
        self._changed.set()
        if not (self._has_run and self._thread.alive):
            self._start()

    def _start(self) -> None:
        """Keeps trying, because no further call of `watch` may come."""
        self._thread.keep_alive()
        if not self._has_run and (loop := asyncio._get_running_loop()):
            loop.call_later(ALIGN_S, self._start, context=Context())

    def forget(self, watched: Watched) -> None:
        if times := self._watched.pop(watched, None):
            self._due.get(times.due_s, set()).discard(watched)

    def processes(self) -> list[Process]:
        return [process for watched in self._watched.copy() for process in watched.processes()]

    def _run(self) -> None:
        pause = threading.Lock()  # gevent may have replaced `sleep`.
        pause.acquire()
        self._has_run = True
        while True:
            try:
                self._changed.clear()
                due_s = self._check_all()
                pause.acquire(timeout=CHECK_MS / 1000)
                self._changed.wait(None if due_s is None else due_s - monotonic_s())
            except Exception:  # For lack of memory. Some checks may not have been scheduled.
                pause.acquire(timeout=ALIGN_S)
                self._check_everything = True

    def _check_all(self) -> float | None:
        """Returns when the next check is due."""
        if self._check_everything:
            self._requested.update(self._watched.copy())
            self._check_everything = False
        now_s, due = monotonic_s(), self._requested.copy()
        self._requested -= due
        for at_s in [at_s for at_s, waiting in self._due.items() if at_s <= now_s or not waiting]:
            due |= self._due.pop(at_s)
        for watched in due:
            if (times := self._watched.get(watched)) is None:
                continue
            self._due.get(times.due_s, set()).discard(watched)
            elapsed_ms = min(round((now_s - times.checked_s) * 1000), ELAPSED_MAX_MS)
            times.checked_s = now_s
            try:
                wait_ms = watched.check(elapsed_ms)
            except Exception:  # The thread has to survive, for example a lack of memory.
                log.exception("the check for code that does not stop failed")
                wait_ms = ELAPSED_MAX_MS
            if wait_ms is None:
                self.forget(watched)
            else:
                times.due_s = now_s + wait_ms / 1000
                if wait_ms > 1000 * ALIGN_S:
                    times.due_s -= times.due_s % ALIGN_S
                self._due.setdefault(times.due_s, set()).add(watched)
        return min(self._due, default=None)


watchdog = CallbackWatchdog()
# A program that exits without closing its members leaves nobody to stop these.
atexit.register(lambda: kill_trees(watchdog.processes()))
