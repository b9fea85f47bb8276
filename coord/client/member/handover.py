"""The owner's part in a planned move of a group with routers.

An owner that stops of its own accord asks the nodes for the move, and goes on working until they
ask for the slot. The wait never extends a lease or delays a demotion. In a group with data, the
nodes let the owner prepare before the routers drain, whoever asked for the move. The last step
before any planned stop, also of a standby, is the member's `withdrawal`.
"""

import asyncio
from asyncio.tasks import create_task, sleep
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, nullcontext

from coord.api.v1 import member_pb2
from coord.client.lease.tracker import LeaseTracker
from coord.client.member.withdrawal import WithdrawalRunner, cannot_wait
from coord.client.runtime.change_signal import ChangeSignal
from coord.core.state import ROUTED_SLOT
from coord.interfaces import Clock

REPEAT_MS = 250
"""The request is repeated at this interval, because a stream or the leader may have changed."""
MARGIN_MS = 1000
"""Added to the nodes' own limit, for the log entries that begin and end their wait."""


class HandoverRunner:
    def __init__(
        self,
        tracker: LeaseTracker,
        clock: Clock,
        changes: ChangeSignal,
        send: Callable[[member_pb2.SessionRequest], None],
        withdrawal: WithdrawalRunner,
        prepare_move: Callable[[], Awaitable[None]] | None,
    ) -> None:
        """`prepare_move` shortens the stop. It is cancelled if the nodes wait for it no longer."""
        self.withdrawal = withdrawal
        self._tracker = tracker
        self._clock = clock
        self._changes = changes
        self._send = send
        self.drain_timeout_ms = 0
        """As the roles last said. 0: the group has no routers."""
        self._prepare_move = prepare_move
        self._preparing: asyncio.Task[None] | None = None
        self._prepare_limit = (0, 0)
        """The term in which the nodes last waited for a preparation, and their limit in ms."""
        self._waiting = 0
        self._finished_term = 0
        """No wait is needed for this term any more."""
        self._slot_count = 0
        self._has_left = False
        self._deferred: dict[tuple[int, int], asyncio.Task[None]] = {}
        """By slot and term, the release requests that wait for the withdrawal."""

    def follow_roles(self, roles: member_pb2.Roles) -> None:
        self.drain_timeout_ms = roles.drain_timeout.ToMilliseconds()
        self.withdrawal.request_timeout_ms = roles.request_timeout.ToMilliseconds()
        self._slot_count = roles.slot_count
        term = next((one.term for one in roles.owned if one.slot == ROUTED_SLOT), None)
        if term is None or not roles.HasField("prepare_timeout"):
            self.stop_preparing()
        elif self._preparing is None or self._prepare_limit[0] != term:
            self.stop_preparing()
            self._prepare_limit = (term, roles.prepare_timeout.ToMilliseconds())
            self._preparing = create_task(self._prepare(roles.session_id, term))

    def close(self) -> None:
        self.stop_preparing()
        self.withdrawal.close()
        for task in self._deferred.values():
            task.cancel()

    def stop_preparing(self) -> None:
        if self._preparing is not None:
            self._preparing.cancel()
            self._preparing = None

    async def _prepare(self, session: bytes, term: int) -> None:
        if self._prepare_move is not None:
            await self._prepare_move()
        answer = member_pb2.Handover(session_id=session, term=term, prepared=True)
        while self._tracker.session == session:
            self._send(member_pb2.SessionRequest(handover=answer))
            await sleep(REPEAT_MS / 1000)

    async def before_leaving(self) -> None:
        """Returns when the work may stop, which the caller must then bring about. That is at once
        without routers, if the member has failed, and if its lease is at risk."""
        if self._has_left:
            return
        with self._taking_requests():
            await self._drain(leaving=True)
            await self.withdrawal.run(lambda: True)
            await self._drain(leaving=True)  # It may have been promoted meanwhile.
        self._has_left = True

    async def before_step_down(self, slot: int) -> None:
        """As `before_leaving`, for one slot."""
        term = self._tracker.authority.terms.get(slot, 0)
        with self._taking_requests() if slot == ROUTED_SLOT else nullcontext():
            if slot == ROUTED_SLOT:
                await self._drain(leaving=False)
            if self._must_withdraw(slot, term):
                await self._withdraw(slot, term)

    def handle_request(self, slot: int, term: int, release: Callable[[], None]) -> None:
        """Handles a ReleaseRequested. `release` is not called if the request ends a wait. The one
        that waits then stops the work in its own way: a member that is leaving must not be granted
        the slot again."""

        async def release_later() -> None:
            await self._withdraw(slot, term)
            del self._deferred[slot, term]
            if not self._take_request(slot, term):
                release()

        if self._take_request(slot, term) or (slot, term) in self._deferred:
            return
        if self._must_withdraw(slot, term):
            self._deferred[slot, term] = create_task(release_later())
        else:
            release()

    def _must_withdraw(self, slot: int, term: int) -> bool:
        """A member gets callers until it gives up its last slot. If that is the group's only one,
        the nodes have already waited for the routers."""
        useful = self._slot_count > 1 or self.withdrawal.close_sessions is not None
        terms = self._tracker.authority.terms
        is_last = len(terms) == 1 and terms.get(slot) == term
        return useful and is_last and not self._has_left and self.withdrawal.may_begin()

    async def _withdraw(self, slot: int, term: int) -> None:
        tracker = self._tracker
        await self.withdrawal.run(
            lambda: tracker.authority.terms.get(slot) == term or slot in tracker.stopping, term
        )

    @contextmanager
    def _taking_requests(self) -> Iterator[None]:
        self._waiting += 1
        try:
            yield
        finally:
            self._waiting -= 1

    async def _drain(self, *, leaving: bool) -> None:
        term = self._tracker.authority.term(ROUTED_SLOT, self._clock.member_ms())
        if term is None or not self.drain_timeout_ms or (ROUTED_SLOT, term) in self._deferred:
            return
        request = member_pb2.Handover(session_id=self._tracker.session, term=term, leaving=leaving)
        until_ms = self._clock.member_ms() + self.drain_timeout_ms + MARGIN_MS
        try:
            while not self._is_over(term):
                prepared_term, prepare_ms = self._prepare_limit
                if self._clock.member_ms() >= until_ms + (
                    prepare_ms if prepared_term == term else 0
                ):
                    break
                self._send(member_pb2.SessionRequest(handover=request))
                await self._changes.until(lambda: self._is_over(term), REPEAT_MS)
        finally:
            self._finished_term = term

    def _take_request(self, slot: int, term: int) -> bool:
        held = self._tracker.authority.terms.get(ROUTED_SLOT)
        if not self._waiting or (slot, term) != (ROUTED_SLOT, held):
            return False
        self._finished_term = term
        self._changes.notify()
        return True

    def _is_over(self, term: int) -> bool:
        tracker, now = self._tracker, self._clock.member_ms()
        lost = tracker.authority.term(ROUTED_SLOT, now) != term
        return term == self._finished_term or lost or bool(cannot_wait(tracker, now))
