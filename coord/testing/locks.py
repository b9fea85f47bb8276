"""Locks for unit tests: the real ones, connected to a table in memory."""

import contextvars
from asyncio.tasks import sleep
from collections.abc import Coroutine, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from typing import Any, Self

from coord.client import environment
from coord.client.locks import blocks
from coord.client.locks.use import LockRequest
from coord.client.runtime.loop_thread import LoopCalls, shared_loop
from coord.errors import InvalidArgument
from coord.testing.controls import SETTLE_STEPS
from coord.testing.coordinator import ENDPOINT
from coord.testing.lock_table import LockConnection, LockTable

_IN_MEMORY = blocks.LockOptions(endpoints=ENDPOINT, host_clock="off", end_stuck_callbacks=False)


class Locks:
    """Within its `with` block, `coord.lock` and `coord.sync.lock` need no cluster and no variable.

        with coord.testing.Locks() as locks:
            send_reports()
            assert locks.taken == ["reports"]

    That applies to all threads and tasks of this process, and also to functions that were decorated
    earlier. Uses exclude each other as usual. The differences:

    - Every name is a group with one slot, whose terms begin at 1. The lease lasts a day.
    - The options for the connection are ignored, and `from_environment` needs no endpoints.
    - A block that does not stop never ends the process.
    - A minimum hold follows the wall clock, so freezegun or time-machine can end it.

    The methods serve sync and async tests alike, in any thread.
    """

    def __init__(self) -> None:
        self._table = LockTable()
        self._undo: ExitStack | None = None

    @property
    def taken(self) -> list[str]:
        """The lock's name for each use that has got it so far, in order."""
        return list(self._table.taken)

    def is_held(self, name: str) -> bool:
        """Whether the code under test holds this lock now."""
        lock = self._table.locks.get(name)
        return lock is not None and lock.holder is not None

    @contextmanager
    def held_by_another(self, name: str) -> Iterator[None]:
        """Within this `with` block, another process seems to hold the lock. A use with any
        `timeout_ms` raises LockTimeout at once, and one without waits for the block's end."""
        if self._undo is None:
            raise InvalidArgument("these locks are not active: use them inside `with`")
        _run(self._set_other_holder(name, True))
        try:
            yield
        finally:
            _run(self._set_other_holder(name, False))

    def lose(self, name: str) -> None:
        """Takes the lock from its holder: `grant.stop` is set, and leaving the block raises
        LockLost. An asyncio block sees `stop`, and is cancelled, when it next waits for something.

        Call it while the block runs, for example as the `side_effect` of a mock.
        """
        _run(self._lose(name))

    def __enter__(self) -> Self:
        if self._undo is not None:
            raise InvalidArgument("these locks are already active: create another Locks()")
        shared_loop()  # Before the test can mock what starts it.
        undo = self._undo = ExitStack()
        undo.callback(setattr, blocks, "request_in_tests", blocks.request_in_tests)
        undo.callback(setattr, environment, "fallback_endpoints", environment.fallback_endpoints)
        blocks.request_in_tests, environment.fallback_endpoints = self._request, [ENDPOINT]
        return self

    def __exit__(self, *exception: object) -> None:
        undo, self._undo = self._undo, None
        if undo is not None:
            undo.close()

    def _request(
        self, name: str, timeout_ms: int | None, options: blocks.LockOptions
    ) -> LockRequest:
        if timeout_ms and (lock := self._table.locks.get(name)) and lock.is_held_by_another:
            timeout_ms = 0
        request = blocks.lock_request(name, timeout_ms, options | _IN_MEMORY)
        target = replace(request.target, tls=None, token=None, cluster="")
        return replace(request, connection=LockConnection(target, self._table, name))

    async def _set_other_holder(self, name: str, holds: bool) -> None:
        lock = self._table.locks[name]
        if holds and lock.holder_id:
            raise InvalidArgument(
                f"the lock '{name}' is already held by {lock.holder_id}: let that block end first, "
                f"or call lose()"
            )
        lock.is_held_by_another = holds
        lock.grant_to_waiter()

    async def _lose(self, name: str) -> None:
        if (holder := self._table.locks[name].holder) is None:
            raise InvalidArgument(
                f"the code under test does not hold the lock '{name}': call lose() while its block "
                f"runs, for example as the side_effect of a mock"
            )
        await _settle()  # The grant may still be on its way.
        holder.end_session("asserted", "the test took the lock away")
        await _settle()


def _run(work: Coroutine[Any, Any, None]) -> None:
    """With the caller's context, it would count as a part of the caller's block."""
    contextvars.Context().run(LoopCalls("lock").run, work)


async def _settle() -> None:
    for _ in range(SETTLE_STEPS):
        await sleep(0)
