"""`coord.lock`: the lock for asyncio, which cancels its block when the lease is ending."""

import asyncio
from collections.abc import Callable, Coroutine
from contextlib import suppress
from functools import wraps
from types import TracebackType
from typing import Any, ParamSpec, TypeVar, Unpack

from coord.client.callbacks.scope import Scope
from coord.client.locks.blocks import (
    Lock,
    LockGrant,
    LockOptions,
    calling_module,
    check_decorated,
    report_loss,
)
from coord.client.locks.use import LockUse
from coord.errors import LockLost

P = ParamSpec("P")
T = TypeVar("T")


def lock(
    group: str, *, timeout_ms: int | None = None, **options: Unpack[LockOptions]
) -> "AsyncLock":
    """Holds one of the group's slots for the duration of an `async with` block, or of each call
    of the coroutine function that it decorates. That gets its grant from `coord.current_grant`.

    >>> async def report():
    ...     async with coord.lock("payments", timeout_ms=30_000) as grant:
    ...         return grant.term > 0, grant.is_held()
    >>> asyncio.run(report())
    (True, True)

    Each use is a member of its own, so tasks, threads and processes all compete. `timeout_ms` is
    how long to wait while others hold the lock: by default without a limit, and with 0 not at all.
    Then it raises LockTimeout, which is also a TimeoutError. It raises Unavailable if no node
    answers, and NotFound if there is no such group.

    With `create=True` the name needs no group: the nodes keep a temporary one while it is in use.
    It can then be any string of up to 512 bytes, from which `grant.group` is derived. `lease_ms` is
    its lease, by default 15 s or the cluster's `lease_default` if that is longer.
    With `min_hold_ms`, nobody gets the lock until that long after this use did, even if the block
    or the process ends sooner.

    If the lease is about to end or is lost, the block is cancelled and `async with` raises
    LockLost. A block that still runs when the lease ends makes the process exit with status 70.
    docs/how-to/lock.md says when else the block must end, and how `track_work` changes what the
    release waits for.

    The other options are those of `Member`: `endpoints`, `tls`, `token`, `discover`, `cluster`,
    `host_clock`, `open_timeout_ms` and `end_stuck_callbacks`. Their defaults are read from the
    environment each time that the lock is entered. If `timeout_ms` is above 0, it is also the
    default of `open_timeout_ms`, but at least 5 s.
    """
    return AsyncLock(group, timeout_ms, options, calling_module())


class _Interrupter:
    """Stops the block of an `async with`, in its own event loop."""

    def __init__(self) -> None:
        self.stop = asyncio.Event()
        self._loop = asyncio.get_running_loop()
        self._task: asyncio.Task[object] | None = None
        self._scope: Scope | None = None
        self._cancellations = 0
        """Those that were pending when the block began."""
        self._urgent = self._cancelled = False

    def request(self, urgent: bool) -> None:
        """For any thread."""
        with suppress(RuntimeError):  # The loop is closed.
            self._loop.call_soon_threadsafe(self._interrupt, urgent)

    def begin(self, scope: Scope | None) -> None:
        self._scope = scope
        self._task = asyncio.current_task()
        self._cancellations = self._task.cancelling() if self._task else 0
        if self._urgent:
            self._interrupt(urgent=True)

    def end(self) -> bool:
        """Returns whether this has cancelled the block, and nothing else has."""
        task, self._task = self._task, None
        return task is not None and self._cancelled and task.uncancel() <= self._cancellations

    def _interrupt(self, urgent: bool) -> None:
        self.stop.set()
        if urgent:
            self._urgent = True
            self._loop.call_soon(self._cancel)  # A block that waits for `stop` wakes first.

    def _cancel(self) -> None:
        if self._task is not None and not self._cancelled:
            if self._scope is not None:
                self._scope.prepare_stop()
                self._scope.cancel_requested = True
            self._cancelled = self._task.cancel()


class AsyncLock(Lock[asyncio.Event]):
    def __init__(
        self, group: str, timeout_ms: int | None, options: LockOptions, module: str
    ) -> None:
        super().__init__(group, timeout_ms, options, module)
        self._interrupters: dict[LockUse, _Interrupter] = {}

    def __call__(
        self, function: Callable[P, Coroutine[Any, Any, T]]
    ) -> Callable[P, Coroutine[Any, Any, T]]:
        check_decorated(function, is_async=True)

        @wraps(function)
        async def locked(*args: P.args, **keywords: P.kwargs) -> T:
            async with AsyncLock(*self._arguments, self._module):
                return await function(*args, **keywords)

        return locked

    async def __aenter__(self) -> LockGrant[asyncio.Event]:
        interrupter = _Interrupter()
        use = LockUse(self._next_request(), interrupter.request)
        try:
            use.start()
            grant = self._enter(use, await asyncio.wrap_future(use.acquired), interrupter.stop)
        except BaseException as error:
            self._abandon(use)
            if not isinstance(error, GeneratorExit):
                await _until_finished(use, error)
            raise
        self._interrupters[use] = interrupter
        interrupter.begin(use.scope)
        return grant

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        use = self._leave(error)
        interrupted = self._interrupters.pop(use).end()
        if use.inherited or asyncio._get_running_loop() is None:  # The coroutine was discarded.
            return
        await _until_finished(use, error)
        if interrupted and isinstance(error, asyncio.CancelledError):
            group, why = use.request.group, use.why_lost or use.why_stop
            raise LockLost(
                f"the lock '{group}' was lost, and its block was cancelled: {why}", group=group
            ) from error
        report_loss(use, error)


async def _until_finished(use: LockUse, error: BaseException | None) -> None:
    if isinstance(error, asyncio.CancelledError):
        use.hurry()
    try:
        await asyncio.wrap_future(use.finished)
    except asyncio.CancelledError:
        use.hurry()
        raise
