"""The event loop behind the blocking API: one per process, in a background thread.

grpc.aio has one completion queue per process, and any loop may receive another loop's events. An
event for a loop that has been closed raises an error in the loop that receives it. So all blocking
members and clients share one loop, which is never closed.
"""

import asyncio
import os
from collections.abc import Coroutine
from concurrent.futures import CancelledError, Future
from contextlib import suppress
from functools import partial
from typing import Any, TypeVar

from coord.client.runtime.fork import require_usable_grpc
from coord.client.runtime.green_threads import new_native_loop
from coord.errors import Unavailable
from coord.system import monotonic_s
from coord.system.threads import NoThread, start_thread

Result = TypeVar("Result")

THREAD_NAME = "coord"

_loops: dict[int, Future[asyncio.AbstractEventLoop]] = {}
"""By process id. A forked child must not close its parent's loop, because they share its epoll
instance, so the entry stays."""


def shared_loop() -> asyncio.AbstractEventLoop:
    """Starts the loop on first use. Raises ConfigError where gRPC cannot work."""
    pid = os.getpid()
    if pid not in _loops:
        require_usable_grpc()
        # No lock: a signal handler or a fork could find it held.
        created: Future[asyncio.AbstractEventLoop] = Future()
        if _loops.setdefault(pid, created) is created:
            try:
                start_thread(partial(_run, created), THREAD_NAME)
            except NoThread as error:  # The next call tries again.
                _loops.pop(pid).set_exception(error)
        return _loops.get(pid, created).result()
    return _loops[pid].result()


def _run(created: Future[asyncio.AbstractEventLoop]) -> None:
    try:
        loop = new_native_loop()
    except Exception as error:
        _loops.pop(os.getpid()).set_exception(error)
        return
    if isinstance(loop, asyncio.BaseEventLoop):
        vars(loop)["time"] = monotonic_s  # A test that freezes time must not stop heartbeats.
    created.set_result(loop)
    while True:
        with suppress(MemoryError):
            loop.run_forever()


class LoopCalls:
    """The calls that one member or client makes in the shared loop."""

    def __init__(self, owner: str) -> None:
        """`owner` names the object in error messages."""
        self._owner = owner
        self._pid: int | None = None
        self._pending: set[Future[Any]] = set()
        self.cancellations = 0

    @property
    def used(self) -> bool:
        """Whether this process has made a call."""
        return self._pid == os.getpid()

    @property
    def inherited(self) -> bool:
        """True in a child that was forked after the first call."""
        return self._pid is not None and not self.used

    def submit(self, work: Coroutine[Any, Any, Result]) -> Future[Result]:
        """Starts `work` without waiting for it."""
        try:
            if self.inherited:
                raise Unavailable(
                    f"this {self._owner} belongs to the parent process: create one after the fork"
                )
            loop = shared_loop()
        except BaseException:
            work.close()
            raise
        self._pid = os.getpid()
        return asyncio.run_coroutine_threadsafe(work, loop)

    def run(self, work: Coroutine[Any, Any, Result]) -> Result:
        """Waits for `work`, and cancels it if the wait is interrupted. Raises Unavailable after
        `cancel`."""
        future = self.submit(work)
        self._pending.add(future)
        try:
            return future.result()
        except CancelledError:
            raise Unavailable(f"the {self._owner} was closed") from None
        finally:
            future.cancel()
            self._pending.discard(future)

    def cancel(self) -> None:
        """Ends the calls that other threads are waiting for."""
        self.cancellations += 1
        for future in self._pending.copy():
            future.cancel()
