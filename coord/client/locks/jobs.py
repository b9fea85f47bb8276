"""The jobs that a block of `async with` was awaiting when it was cancelled.

Cancelling `await asyncio.to_thread(...)` ends the wait, but not the thread. Such a job is still the
block's work, unlike one that the block has started in the background.
"""

import asyncio
from concurrent.futures import Future
from typing import Any
from weakref import WeakSet

from coord.client.callbacks.scope import Item, Scope
from coord.client.callbacks.tracking import AnyioJob


class AwaitedJobs(Scope):
    """Records only jobs. None counts as running before `block_ended`."""

    def __init__(self, package: str) -> None:
        super().__init__(None, package, is_work=False)
        self._task_id = id(asyncio.current_task())
        """The block's. How that is awaited says nothing about its jobs."""
        self._shielded: WeakSet[Future[Any]] = WeakSet()
        """Awaited through `asyncio.shield` or `asyncio.wait`, which pass no cancellation on."""
        self._abandoned: set[object] = set()

    def add(self, item: Item) -> None:
        if (loop := asyncio._get_running_loop()) is not None:
            super().add(item)
            loop.call_soon(self._note_shield, item.started, asyncio.current_task())

    def block_ended(self, error: BaseException | None) -> None:
        self.package = ""
        jobs = [item.started for item in self._prune()]
        self._abandoned = {job for job in jobs if _is_abandoned(job)}
        if isinstance(error, asyncio.CancelledError | TimeoutError):
            self._abandoned.update(self._shielded)

    def _counts(self, item: Item) -> bool:
        return item.started in self._abandoned

    def _note_shield(self, job: Future[Any], task: asyncio.Task[Any] | None) -> None:
        """Both leave no mark except a callback, and remove that when they are cancelled."""
        for awaited in (None if id(task) == self._task_id else task, *_wrappers(job)):
            for callback, _ in getattr(awaited, "_callbacks", None) or ():
                if getattr(callback, "__qualname__", "").startswith(("shield.", "_wait.")):
                    self._shielded.add(job)


def _is_abandoned(job: Future[Any]) -> bool:
    if isinstance(job, AnyioJob):
        return not job.is_awaited
    return any(wrapper.cancelled() for wrapper in _wrappers(job))


def _wrappers(job: Future[Any]) -> list[asyncio.Future[Any]]:
    """What `asyncio.wrap_future` has returned for the job, as in every loop's `run_in_executor`."""
    return [
        cell.cell_contents
        for callback in getattr(job, "_done_callbacks", ())
        if getattr(callback, "__module__", "") == "asyncio.futures"
        for cell in callback.__closure__ or ()
        if asyncio.isfuture(cell.cell_contents)
    ]
