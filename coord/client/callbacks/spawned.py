"""What one call of application code has started, and what may still be running after its end."""

import asyncio
import sys
from concurrent.futures import Future
from dataclasses import dataclass
from functools import partial
from threading import Thread
from typing import Any, TypeAlias

from coord.client.callbacks.processes import Process, descendants

PRUNE_ABOVE = 64
POLL_MS = 10
"""How often to check whether everything has ended. Threads and processes do not report that."""


@dataclass(frozen=True, slots=True)
class PoolJob:
    """A function that was passed to a pool of threads or processes."""

    name: str
    future: Future[Any]


Item: TypeAlias = PoolJob | asyncio.Task[Any] | Thread | Process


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
        self._outer = outer if outer is not None and outer.is_work else None
        self._items: dict[Item, None] = {}
        self._prune_above = PRUNE_ABOVE
        self._shielded: set[Item] = set()
        self._stopping = False

    def add(self, item: Item, *, shielded: bool = False) -> None:
        if self._outer is not None:
            self._outer.add(item, shielded=shielded)
        self._items[item] = None
        if shielded:
            self._shielded.add(item)
        # At once where that is possible, because these hold their results.
        if isinstance(item, PoolJob):
            item.future.add_done_callback(lambda _: self._forget(item))
        elif isinstance(item, asyncio.Task):
            item.add_done_callback(lambda _: self._forget(item))
        elif len(self._items) > self._prune_above:
            self._prune_above = PRUNE_ABOVE + 2 * len(self._prune())

    def accepts_jobs(self) -> bool:
        """After `stop`, a task that nothing waits for must not prolong the wait with new jobs."""
        if not self._stopping or asyncio._get_running_loop() is None:
            return True
        task = asyncio.current_task()
        return task is not None and task in self._items and self._counts(task)

    def has_current_task(self) -> bool:
        return asyncio._get_running_loop() is not None and asyncio.current_task() in self._items

    def running(self) -> list[Item]:
        return [item for item in self._prune() if self._counts(item)]

    def active(self) -> list[Item]:
        """What works at this instant, even if the event loop is blocked or closed."""
        return [
            item
            for item in self._prune()
            if not isinstance(item, asyncio.Task) or getattr(item.get_coro(), "cr_running", False)
        ]

    def processes(self) -> list[Process]:
        return [item for item in self._prune() if isinstance(item, Process)]

    def prepare_stop(self) -> None:
        """Call it before the code is asked to stop. Its reaction hides which tasks were shielded,
        and which children belonged to a shell that it terminates."""
        self._shielded.update(filter(_is_shielded, self._prune()))
        if parents := self.processes():
            for process in descendants(parent.pid for parent in parents):
                self.add(process)

    def stop(self, *, again: bool = False) -> None:
        """Cancels the work's tasks. Only `again` interrupts their cleanup, or a shielded one. Call
        it in the event loop."""
        if self._stopping and not again:
            return
        self._stopping = True
        for item in self.running():
            if isinstance(item, asyncio.Task) and (
                again or not (item.cancelling() or item in self._shielded)
            ):
                item.cancel()

    def _counts(self, item: Item) -> bool:
        return self.is_work or not isinstance(item, asyncio.Task) or item.cancelling() > 0

    def _forget(self, item: Item) -> None:
        self._items.pop(item, None)
        self._shielded.discard(item)

    def _prune(self) -> list[Item]:
        for item in self._items.copy():
            if _has_ended(item):
                self._forget(item)
        return list(self._items.copy())  # An item may have added another just before its end.


def package_of(function: object) -> str:
    """The top-level package that defines the function."""
    while isinstance(function, partial):
        function = function.func
    return top_level_package(str(getattr(function, "__module__", "")))


def top_level_package(module: str) -> str:
    if module == "__main__":  # As in `python -m package`.
        module = getattr(sys.modules.get(module), "__package__", None) or module
    return module.partition(".")[0]


def describe(item: Item) -> str:
    match item:
        case PoolJob():
            return f"the job {item.name}"
        case Process():
            return f"process {item.pid}"
        case Thread():
            return f"the thread {item.name}"
        case _:
            return f"the task {getattr(item.get_coro(), '__qualname__', item.get_name())}"


def _has_ended(item: Item) -> bool:
    match item:
        case PoolJob():
            return item.future.done()
        case Process():
            return not item.is_running()
        case Thread():
            return not item.is_alive()
        case _:
            return item.done()


def _is_shielded(item: Item) -> bool:
    """`asyncio.shield` leaves no mark on a task except its callback."""
    callbacks = getattr(item, "_callbacks", None) if isinstance(item, asyncio.Task) else None
    return any(
        getattr(callback, "__qualname__", "").startswith("shield.")
        for callback, _ in callbacks or ()
    )
