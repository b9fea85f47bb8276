"""The jobs and commands that a block of `async with` was awaiting when it was cancelled.

Cancelling `await asyncio.to_thread(...)` or `await process.wait()` ends the wait, but not the
thread or process. That is still the block's work, unlike what it has started in the background.
"""

import asyncio
from asyncio.subprocess import Process as Command
from collections.abc import Iterator
from concurrent.futures import Future
from contextlib import contextmanager
from typing import Any
from weakref import WeakSet

from coord.client.callbacks.processes import Process
from coord.client.callbacks.scope import Item, Scope
from coord.client.callbacks.tracking import AnyioJob


class AwaitedJobs(Scope):
    """Records only jobs and awaited commands. None counts as running before `block_ended`."""

    watches_pipes = True

    def __init__(self, package: str) -> None:
        super().__init__(None, package, is_work=False)
        task = asyncio.current_task()
        self._task_id = id(task)
        """The block's. How that is awaited says nothing about its jobs."""
        self._cancellations = task.cancelling() if task else 0
        self._shielded: WeakSet[Future[Any]] = WeakSet()
        """Awaited through `asyncio.shield` or `asyncio.wait`, which pass no cancellation on."""
        self._waits: dict[asyncio.Task[Any] | None, Command] = {}
        """The tasks that await a command now."""
        self._shielded_waits: WeakSet[asyncio.Task[Any]] = WeakSet()
        self._abandoned: set[object] = set()
        self._counts_processes = False
        self.has_pipes = False
        """A recorded command has pipes to the event loop, and may never end without that."""

    def add(self, item: Item) -> None:
        if isinstance(item.started, Process):
            super().add(item)
        elif (loop := asyncio._get_running_loop()) is not None:
            super().add(item)
            loop.call_soon(self._note_shield, item.started, asyncio.current_task())

    @contextmanager
    def awaiting(self, command: Command) -> Iterator[None]:
        task = asyncio.current_task()
        self._waits[task] = command
        asyncio.get_running_loop().call_soon(self._note_shielded_wait, task)
        try:
            yield
        except asyncio.CancelledError:
            if self.package:
                self._add_command(command)
            raise
        finally:
            self._waits.pop(task, None)

    def prepare_stop(self) -> None:
        for task in self._waits.copy():
            self._note_shielded_wait(task)
        super().prepare_stop()

    def block_ended(self, error: BaseException | None) -> None:
        """A command, unlike a job, may be a server that never ends. So it does not count if the
        block has handled a timeout of its wait, and has then ended normally."""
        own = asyncio.current_task() if asyncio._get_running_loop() else None
        is_cancelled = own is not None and own.cancelling() > self._cancellations
        is_cancelled |= isinstance(error, asyncio.CancelledError | TimeoutError)
        jobs = [item.started for item in self._prune()]
        self._abandoned = {job for job in jobs if _is_abandoned(job)}
        if is_cancelled:
            self._abandoned.update(self._shielded)
        for task, command in self._waits.copy().items():
            # `gather` passes a cancellation on to its caller before all of its tasks have ended.
            if task and (task.cancelling() or (is_cancelled and task in self._shielded_waits)):
                self._add_command(command)
        self._counts_processes = is_cancelled or error is not None
        self.package = ""

    def processes(self) -> list[Process]:
        return super().processes() if self._counts_processes else []

    def _counts(self, item: Item) -> bool:
        if isinstance(item.started, Process):
            return self._counts_processes
        return item.started in self._abandoned

    def _add_command(self, command: Command) -> None:
        self.has_pipes |= any((command.stdin, command.stdout, command.stderr))
        super()._add_command(command)

    def _note_shield(self, job: Future[Any], task: asyncio.Task[Any] | None) -> None:
        if any(map(self._is_shielded, (task, *_wrappers(job)))):
            self._shielded.add(job)

    def _note_shielded_wait(self, task: asyncio.Task[Any] | None) -> None:
        if task is not None and self._is_shielded(task):
            self._shielded_waits.add(task)

    def _is_shielded(self, awaited: asyncio.Future[Any] | None) -> bool:
        """Both leave no mark except a callback, and remove that when they are cancelled."""
        return id(awaited) != self._task_id and any(
            getattr(callback, "__qualname__", "").startswith(("shield.", "_wait."))
            for callback, _ in getattr(awaited, "_callbacks", None) or ()
        )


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
