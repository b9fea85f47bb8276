"""What one call of application code has started, and what may still be running after its end."""

import asyncio
from collections.abc import Callable
from concurrent.futures import Future
from dataclasses import dataclass
from functools import lru_cache
from typing import Any

from coord.client.callbacks import origins
from coord.client.callbacks.processes import Process, descendants
from coord.system.logqueue import sdk_logger

log = sdk_logger("coord.client.callbacks")
warn_once = lru_cache(1024)(log.warning)

PRUNE_ABOVE = 64
LINES_MAX = 20
NOTICE_S = 0.1
POLL_MS = 10
"""How often to check whether everything has ended. Threads and processes do not report that."""
REMEDY = (
    "If it must outlive the term, start it with contextvars.Context().run(function, *args), "
    "where the function for a coroutine is asyncio.create_task, or pass track_work=False"
)
GUESSED = (
    "coord takes %s for a library, so a release does not wait for the tasks, threads and processes "
    "that it starts. If they do your work, stop them before the work or the lock's block ends"
)


@dataclass(slots=True)
class Item:
    name: str
    origin: str
    has_ended: Callable[[], bool]
    task: asyncio.Task[Any] | None = None
    shielded: bool = False


class Spawned:
    """`tracking.py` adds to it. Any thread may add and read.

    For the work, every item counts as running until it ends. on_promote may start things that are
    meant to outlive the term, and on_demote decides which to stop. There, only jobs and cancelled
    tasks count.
    """

    def __init__(self, function: object, *, is_work: bool, outer: "Spawned | None" = None) -> None:
        """`outer` belongs to the code that runs this work. If that is work too, as when it needs
        the slots of two groups, everything counts for both."""
        self.package = package_of(function)
        self.is_work: bool = is_work
        self.notices: dict[str, str] = {}
        """What `stop` has logged, by origin."""
        self._outer = outer if outer is not None and outer.is_work else None
        self._items: dict[object, Item] = {}
        self._prune_above = PRUNE_ABOVE
        self._stopping = False

    def origin(self, functions: str | None) -> str:
        """The application's line that is calling one of the functions; empty if a library is.
        Without functions, its nearest line."""
        for frame in origins.starters(functions or "")[: 1 if functions else None]:
            module, file = origins.module_of(frame), frame.f_code.co_filename
            if module.startswith("asyncio.") and (item := self._current()):
                return item.origin  # As in `gather(create_subprocess_exec(...))`.
            if not origins.is_library(module, file, self.package):
                return f"{file}:{frame.f_lineno}"
            if functions and self.is_work and not origins.is_usual_library(module, file):
                warn_once(GUESSED, file)  # It may be a second project of the same authors.
        return ""

    def add(self, started: Any, item: Item) -> None:
        if self._outer is not None:
            self._outer.add(started, item)
        self._items[started] = item
        if item.task or isinstance(started, Future):  # At once, because these hold their results.
            started.add_done_callback(lambda done: self._items.pop(done, None))
        elif len(self._items) > self._prune_above:
            self._prune_above = PRUNE_ABOVE + 2 * len(self._prune())

    def add_process(self, process: Process, origin: str) -> None:
        self.add(process, Item(f"process {process.pid}", origin, lambda: not process.is_running()))

    def accepts_jobs(self) -> bool:
        """After `stop`, a task that nothing waits for must not prolong the wait with new jobs."""
        if not self._stopping or asyncio._get_running_loop() is None:
            return True
        return (item := self._current()) is not None and self._counts(item)

    def running(self) -> list[Item]:
        return [item for item in self._prune().values() if self._counts(item)]

    def active(self) -> list[Item]:
        """What works at this instant, even if the event loop is blocked or closed."""
        coroutines = ((one, one.task and one.task.get_coro()) for one in self._prune().values())
        return [one for one, coro in coroutines if getattr(coro, "cr_running", not one.task)]

    def processes(self) -> list[Process]:
        return [started for started in self._prune() if isinstance(started, Process)]

    def prepare_stop(self) -> None:
        """Call it before the code is asked to stop. Its reaction hides which tasks were shielded,
        and which children belonged to a shell that it terminates."""
        for started, item in self._prune().items():
            # `asyncio.shield` leaves no mark on a task except its callback.
            for callback, _ in getattr(item.task, "_callbacks", None) or ():
                item.shielded |= getattr(callback, "__qualname__", "").startswith("shield.")
            for process in descendants([started.pid]) if isinstance(started, Process) else ():
                self.add_process(process, item.origin)

    def stop(self, *, again: bool = False) -> None:
        """Cancels the work's tasks. Only `again` interrupts their cleanup, or a shielded one. Call
        it in the event loop."""
        if self._stopping and not again:
            return
        self._stopping = True
        for item in self.running():
            if item.task and item.task.cancelling() and not again:
                continue  # The application has stopped it.
            if item.task and (again or not item.shielded):
                item.task.cancel()
                self._log("cancels", item)
            else:  # Not for what is ending just now.
                asyncio.get_running_loop().call_later(NOTICE_S, self._log, "waits for", item)

    def _log(self, verb: str, item: Item) -> None:
        if len(self.notices) < LINES_MAX and not (item.origin in self.notices or item.has_ended()):
            self.notices[item.origin] = f"to stop the work, coord {verb} {describe(item)}. {REMEDY}"
            log.warning("%s", self.notices[item.origin])

    def _current(self) -> Item | None:
        return self._items.get(asyncio._get_running_loop() and asyncio.current_task())

    def _counts(self, item: Item) -> bool:
        return self.is_work or not item.task or item.task.cancelling() > 0

    def _prune(self) -> dict[object, Item]:
        for started, item in self._items.copy().items():
            if item.has_ended():
                self._items.pop(started, None)
        return self._items.copy()  # An item may have added another just before its end.


def package_of(function: object) -> str:
    """The top-level package that defines the function."""
    return origins.top_level_package(str(getattr(origins.unwrap(function), "__module__", "")))


def describe(item: Item) -> str:
    return f"{item.name} (started {f'at {item.origin}' if item.origin else 'by a library'})"
