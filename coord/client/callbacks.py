"""Runs the application's callbacks in order, one at a time per slot, and catches their errors."""

import asyncio
import inspect
from collections.abc import Awaitable, Callable
from typing import TypeAlias

from coord.client.records import Grant
from coord.logqueue import sdk_logger

log = sdk_logger(__name__)

Callback: TypeAlias = Callable[[Grant], Awaitable[object] | object]


class Callbacks:
    """Plain functions run immediately in the event loop; coroutines run as tasks."""

    def __init__(
        self,
        on_promote: Callback | None,
        on_demote: Callback | None,
        on_at_risk: Callback | None,
        *,
        on_failed: Callable[[Grant], None],
        on_stopped: Callable[[Grant], None],
    ) -> None:
        """`on_failed` is called when on_promote raises, `on_stopped` when on_demote returns or
        raises."""
        self._on_promote = on_promote
        self._on_demote = on_demote
        self._on_at_risk = on_at_risk
        self._on_failed = on_failed
        self._on_stopped = on_stopped
        self._promoted: dict[int, asyncio.Task[None] | None] = {}
        """Slots for which on_promote was called, each with its task if it is a coroutine."""
        self._tasks: set[asyncio.Task[None]] = set()

    def promote(self, grant: Grant) -> None:
        self._promoted[grant.slot] = None
        pending = self._call("on_promote", self._on_promote, grant, self._on_failed)
        if pending is not None:
            self._promoted[grant.slot] = self._spawn(pending)

    def at_risk(self, grant: Grant) -> None:
        pending = self._call("on_at_risk", self._on_at_risk, grant, _ignore)
        if pending is not None:
            self._spawn(pending)

    def demote(self, grant: Grant) -> None:
        """Cancels on_promote if it is still running, then calls on_demote. Skips on_demote if
        on_promote was never called for the slot."""
        if grant.slot not in self._promoted:
            self._on_stopped(grant)
            return
        promoting = self._promoted.pop(grant.slot)
        if promoting is not None and not promoting.done():
            self._spawn(self._demote_after(promoting, grant))
            return
        pending = self._call("on_demote", self._on_demote, grant, _ignore)
        if pending is None:
            self._on_stopped(grant)
        else:
            self._spawn(self._await_then_report(pending, grant))

    def cancel(self) -> None:
        for task in self._tasks:
            task.cancel()

    async def _demote_after(self, promoting: asyncio.Task[None], grant: Grant) -> None:
        # This task starts after on_promote's first step, so on_demote always follows an on_promote
        # that has really started.
        promoting.cancel()
        await asyncio.wait({promoting})
        pending = self._call("on_demote", self._on_demote, grant, _ignore)
        await self._await_then_report(pending, grant)

    async def _await_then_report(self, pending: Awaitable[None] | None, grant: Grant) -> None:
        if pending is not None:
            await pending
        self._on_stopped(grant)

    def _call(
        self,
        name: str,
        callback: Callback | None,
        grant: Grant,
        on_failed: Callable[[Grant], None],
    ) -> Awaitable[None] | None:
        """Calls the callback. Returns an awaitable if it has not finished yet."""
        if callback is None:
            return None
        try:
            result = callback(grant)
        except Exception:
            log.exception("%s failed for %s", name, grant)
            on_failed(grant)
            return None
        return (
            self._await_callback(name, result, grant, on_failed)
            if inspect.isawaitable(result)
            else None
        )

    async def _await_callback(
        self,
        name: str,
        pending: Awaitable[object],
        grant: Grant,
        on_failed: Callable[[Grant], None],
    ) -> None:
        try:
            await pending
        except Exception:
            log.exception("%s failed for %s", name, grant)
            on_failed(grant)

    def _spawn(self, pending: Awaitable[None]) -> asyncio.Task[None]:
        task = asyncio.ensure_future(pending)
        assert isinstance(task, asyncio.Task)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task


def _ignore(grant: Grant) -> None:
    pass
