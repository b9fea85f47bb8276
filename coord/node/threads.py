"""The threads in which a node writes to its disk.

Every write waits for the journal's thread on each node. An executor would create a second future
for each call, whose locks and callbacks run in both threads, which then compete for the GIL.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from queue import SimpleQueue
from typing import Any, TypeVar

from coord.errors import Fatal
from coord.system.clock import monotonic_s
from coord.system.threads import NoThread, start_thread

T = TypeVar("T")

STOP_TIMEOUT_S = 10.0
"""Longer than the deadline in `daemon.stopping`, which ends the process and names the cause."""


class DiskHangs(TimeoutError):
    """A thread may still write, so the node's files must stay open and locked."""


class Worker:
    """Runs blocking calls in order. Each caller waits for its call, which bounds the queue."""

    def __init__(self, name: str) -> None:
        """Raises Fatal if the thread cannot be started."""
        self.calls: SimpleQueue[tuple[Callable[[], Any], asyncio.Future[Any]] | None]
        self.calls = SimpleQueue()
        try:
            self.thread = start_thread(self._run, name)
        except NoThread as error:
            raise Fatal(str(error)) from error

    def call(self, function: Callable[[], T]) -> asyncio.Future[T]:
        """Cancelling the future does not cancel the call."""
        done: asyncio.Future[T] = asyncio.get_running_loop().create_future()
        self.calls.put((function, done))
        return done

    def _run(self) -> None:
        while item := self.calls.get():
            _call(*item)
            del item  # It may refer to a copy of the state.


def stop_threads(*workers: Worker) -> None:
    """Waits for their calls. Raises DiskHangs."""
    deadline_s = monotonic_s() + STOP_TIMEOUT_S
    for worker in workers:
        worker.calls.put(None)
    for worker in workers:
        worker.thread.join(deadline_s - monotonic_s())
        if worker.thread.is_alive():
            raise DiskHangs(
                f"a write has not ended within {STOP_TIMEOUT_S:g} s, so the node's directory stays "
                f"locked; check the disk, and end this process"
            )


def _call(function: Callable[[], T], done: asyncio.Future[T]) -> None:
    outcome: Any
    try:
        resolve, outcome = done.set_result, function()
    except BaseException as error:
        resolve, outcome = done.set_exception, error  # type: ignore[assignment]
    with suppress(RuntimeError):  # The loop is closed.
        done.get_loop().call_soon_threadsafe(lambda: done.cancelled() or resolve(outcome))
