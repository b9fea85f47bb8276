"""The jobs and commands that a block of `async with` was awaiting when it was cancelled.

Cancelling `await asyncio.to_thread(...)` or `await process.wait()` ends the wait, but not the
thread or process. That is still the block's work, unlike what it has started in the background.
"""

import asyncio
from asyncio.subprocess import Process as Command
from concurrent.futures import Future
from contextlib import AbstractContextManager
from typing import Any
from weakref import WeakSet

from coord.client.callbacks.processes import Process
from coord.client.callbacks.scope import Item, Scope
from coord.client.callbacks.tracking import AnyioJob
from coord.client.locks.waits import Waits, is_shielded


class AwaitedJobs(Scope):
    """Records only jobs and awaited commands. None counts as running before `block_ended`."""

    watches_pipes = True

    def __init__(self, package: str) -> None:
        super().__init__(None, package, is_work=False)
        self._task_id = id(asyncio.current_task())
        """The block's. How that is awaited says nothing about its jobs."""
        self._shielded: WeakSet[Future[Any]] = WeakSet()
        """Awaited through `asyncio.shield` or `asyncio.wait`, which pass no cancellation on."""
        self._waits = Waits()
        self._abandoned: set[object] = set()
        self.has_pipes = False
        """Whether a recorded command has pipes to the event loop, and needs that to end."""

    def add(self, item: Item) -> None:
        if isinstance(item.started, Process):
            super().add(item)
        elif (loop := asyncio._get_running_loop()) is not None:
            super().add(item)
            loop.call_soon(self._note_shield, item.started, asyncio.current_task())

    def awaiting(self, command: Command, is_pipe: bool) -> AbstractContextManager[None]:
        """A pipe counts only if coord cancels the block: a helper's late answer is no reason."""
        return self._waits.record(command, lambda: not is_pipe or self.cancel_requested)

    def prepare_stop(self) -> None:
        self._waits.prepare_stop()
        super().prepare_stop()

    def block_ended(self, error: BaseException | None) -> None:
        """Decides which jobs and commands count, and ends the recording."""
        jobs = [item.started for item in self._prune()]
        self._abandoned = {job for job in jobs if _is_abandoned(job)}
        if self._waits.is_cancelled() or isinstance(error, asyncio.CancelledError | TimeoutError):
            self._abandoned.update(self._shielded)
        for wait in self._waits.end(error):
            self.has_pipes |= any((wait.command.stdin, wait.command.stdout, wait.command.stderr))
            self._add_awaited(wait.processes)
        self.package = ""

    def _counts(self, item: Item) -> bool:
        return isinstance(item.started, Process) or item.started in self._abandoned

    def _note_shield(self, job: Future[Any], task: asyncio.Task[Any] | None) -> None:
        awaited = (one for one in (task, *_wrappers(job)) if id(one) != self._task_id)
        if any(map(is_shielded, awaited)):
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
