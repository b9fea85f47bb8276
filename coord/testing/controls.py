"""Changes the role of an in-memory member, and waits until the member has reacted."""

import asyncio
import warnings
from asyncio.tasks import sleep
from collections.abc import Callable
from contextlib import ExitStack, suppress
from dataclasses import replace

from coord.api.v1.member_pb2 import Open
from coord.client.callbacks.calls import Call
from coord.client.member.joining import closed_error
from coord.client.member.options import Connector, SessionOptions
from coord.client.member.runner import SessionRunner
from coord.client.member.session import MemberSession
from coord.client.records import Grant
from coord.client.transport.stream import StreamFactory
from coord.errors import InvalidArgument
from coord.interfaces import Clock, RandomSource
from coord.system.logqueue import sdk_queue
from coord.testing.coordinator import InMemoryCoordinator, InMemoryPool
from coord.testing.real_time import real_loop_timers

TIMEOUT_S = 15.0
"""Longer than the longest wait after a failed promotion."""
POLL_S = 0.001
TERM_MAX = 2**63 - 1
SETTLE_STEPS = 10
"""Enough steps of the event loop for `run_while_primary` to start its work."""


class _RealTimePool(InMemoryPool):
    """Keeps the member's timers running from its start until it is closed."""

    def __init__(self, coordinator: InMemoryCoordinator, clock: Clock, rng: RandomSource) -> None:
        super().__init__(coordinator, clock, rng)
        self._patches = ExitStack()
        if "time" not in getattr(asyncio.get_running_loop(), "__dict__", ()):  # Not the SDK's loop.
            self._patches.enter_context(real_loop_timers)

    async def close(self) -> None:
        with self._patches:
            await super().close()


class _InMemoryConnector(Connector):
    def __init__(self, coordinator: InMemoryCoordinator, replaced: Connector) -> None:
        super().__init__(replaced.endpoints, **replaced.pool_options)
        self._coordinator = coordinator

    def connect(self, send_heartbeat: Callable[[], None]) -> StreamFactory:
        return _RealTimePool(self._coordinator, self.clock, self.rng)


class Controls:
    """Runs in the member's event loop. `members.Member` documents the methods."""

    def __init__(self) -> None:
        self._coordinator = InMemoryCoordinator()

    def build(self, request: Open, connector: Connector, options: SessionOptions) -> MemberSession:
        """Builds the member that it controls."""
        in_memory = _InMemoryConnector(self._coordinator, connector)
        self._member = MemberSession(request, in_memory, replace(options, witness=""))
        return self._member

    async def promote(self, slot: int, term: int | None, wait: bool) -> Grant:
        runner, coordinator = await self._joined(), self._coordinator
        if slot < 0:
            raise InvalidArgument(f"slot must be 0 or more, not {slot}")
        current, last = self._member.term(slot), coordinator.last_terms.get(slot, 0)
        term = (current or last + 1) if term is None else term
        if term != current:
            if not last < term <= TERM_MAX:
                raise InvalidArgument(
                    f"terms only increase: pass one from {last + 1} to {TERM_MAX}, not {term}"
                )
            coordinator.grant(slot, term)
        grant = Grant(self._member.group, slot, term)

        def done() -> bool:
            if coordinator.owned.get(slot) != term:
                return True  # The member has given the slot up again.
            if wait:
                return runner.callbacks.ready_grant(slot) == grant
            return self._member.term(slot) == term

        await self._until(done, "on_promote has not returned; if it never does, pass wait=False")
        return grant

    async def demote(self, slot: int, why: str, wait: bool) -> None:
        await self._joined()
        owned = self._coordinator.owned
        if (term := owned.get(slot)) is None:
            return
        self._coordinator.request_release(slot, why)
        await self._until(
            lambda: (owned.get(slot) if wait else self._member.term(slot)) != term,
            "the work or on_demote has not ended; to go on regardless, pass wait=False",
        )

    async def expire_lease(self) -> None:
        await self._joined()
        self._coordinator.end_session("expired", "the lease ran out")
        await self._joined()

    async def warn_at_risk(self) -> None:
        callbacks = (await self._joined()).callbacks
        for slot, term in self._member.terms().items():
            why = "no recent heartbeat was acknowledged"
            callbacks.at_risk(Grant(self._member.group, slot, term, why))
        await self._until(
            lambda: all(call.done for call in callbacks._at_risk.values()),
            "on_at_risk has not returned",
        )

    async def _joined(self) -> SessionRunner:
        """Waits for a session. A member that has lost one rejoins when its work has stopped."""
        runner = self._member.require_runner()
        if runner.leaving:
            raise closed_error(f"{self._member.group}/{self._member.member}")
        await self._until(
            lambda: bool(self._coordinator.session), "the work or on_demote has not ended"
        )
        return runner

    async def _until(self, condition: Callable[[], bool], problem: str) -> None:
        runner = self._member.require_runner()
        activities = runner.callbacks._activities.values()
        calls = [one for activity in activities for one in activity.calls]
        try:
            async with asyncio.timeout(TIMEOUT_S):
                while not (condition() or runner.closed):
                    await sleep(POLL_S)
        except TimeoutError:
            lines = [f"after {TIMEOUT_S:g} s, {problem}", *_notices(calls)]
            raise TimeoutError("\n".join(lines)) from None
        for notice in _notices(calls):
            sdk_queue.flush()
            # pytest hides the log of a test that passes. Correct work may rely on the cancellation,
            # so `-W error` must not fail its test.
            with suppress(RuntimeWarning):
                warnings.warn(notice, RuntimeWarning, stacklevel=1)
        for _ in range(SETTLE_STEPS):
            await sleep(0)


def _notices(calls: list[Call]) -> list[str]:
    return [notice for one in calls for notice in one.notices.values()]
