"""Calling the user's functions: one at a time for each slot, in order, whatever they do."""

import asyncio
import inspect
from collections.abc import Awaitable, Callable
from typing import TypeAlias

from coord.client.records import Grant
from coord.logqueue import sdk_logger

log = sdk_logger(__name__)

Callback: TypeAlias = Callable[[Grant], Awaitable[object] | object]


class Callbacks:
    """Plain functions run in the event loop, at once; coroutines as tasks."""

    def __init__(
        self,
        on_promote: Callback | None,
        on_demote: Callback | None,
        on_at_risk: Callback | None,
        *,
        failed: Callable[[Grant], None],
        stopped: Callable[[Grant], None],
    ) -> None:
        """`failed`: on_promote raised. `stopped`: on_demote has ended, one way or the other."""
        self._on_promote = on_promote
        self._on_demote = on_demote
        self._on_at_risk = on_at_risk
        self._failed = failed
        self._stopped = stopped
        self._begun: dict[int, asyncio.Task[None] | None] = {}
        """Slots whose promotion was told, with what is still running of it."""
        self._tasks: set[asyncio.Task[None]] = set()

    def promote(self, tenure: Grant) -> None:
        self._begun[tenure.slot] = None
        running = self._call("on_promote", self._on_promote, tenure, self._failed)
        if running is not None:
            self._begun[tenure.slot] = self._keep(running)

    def at_risk(self, tenure: Grant) -> None:
        running = self._call("on_at_risk", self._on_at_risk, tenure, _ignored)
        if running is not None:
            self._keep(running)

    def demote(self, tenure: Grant) -> None:
        """Cuts on_promote short if it still runs. Not called for a promotion that was never
        told."""
        if tenure.slot not in self._begun:
            self._stopped(tenure)
            return
        promoting = self._begun.pop(tenure.slot)
        if promoting is not None and not promoting.done():
            self._keep(self._demote_after(promoting, tenure))
            return
        running = self._call("on_demote", self._on_demote, tenure, _ignored)
        if running is None:
            self._stopped(tenure)
        else:
            self._keep(self._then_stopped(running, tenure))

    def cancel(self) -> None:
        for task in self._tasks:
            task.cancel()

    async def _demote_after(self, promoting: asyncio.Task[None], tenure: Grant) -> None:
        # As a task of its own this runs later than on_promote's first step: what was begun is
        # ended, and nothing is ended that was not begun.
        promoting.cancel()
        await asyncio.wait({promoting})
        running = self._call("on_demote", self._on_demote, tenure, _ignored)
        await self._then_stopped(running, tenure)

    async def _then_stopped(self, running: Awaitable[None] | None, tenure: Grant) -> None:
        if running is not None:
            await running
        self._stopped(tenure)

    def _call(
        self,
        name: str,
        callback: Callback | None,
        tenure: Grant,
        failed: Callable[[Grant], None],
    ) -> Awaitable[None] | None:
        """Runs it; returns what is left to wait for."""
        if callback is None:
            return None
        try:
            result = callback(tenure)
        except Exception:
            log.exception("%s failed for %s", name, tenure)
            failed(tenure)
            return None
        return self._finish(name, result, tenure, failed) if inspect.isawaitable(result) else None

    async def _finish(
        self,
        name: str,
        running: Awaitable[object],
        tenure: Grant,
        failed: Callable[[Grant], None],
    ) -> None:
        try:
            await running
        except Exception:
            log.exception("%s failed for %s", name, tenure)
            failed(tenure)

    def _keep(self, running: Awaitable[None]) -> asyncio.Task[None]:
        task = asyncio.ensure_future(running)
        assert isinstance(task, asyncio.Task)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task


def _ignored(tenure: Grant) -> None:
    pass
