"""The owner's part in a planned move of a group with routers.

An owner that stops of its own accord asks the nodes for the move, and goes on working until they
ask for the slot. The wait never extends a lease or delays a demotion. In a group with data, the
nodes let the owner prepare before the routers drain, whoever asked for the move.
"""

import asyncio
from collections.abc import Awaitable, Callable

from coord.api.v1 import member_pb2
from coord.client.runtime.change_signal import ChangeSignal
from coord.client.session import LeaseTracker
from coord.core.state import ROUTED_SLOT
from coord.interfaces import Clock

REPEAT_MS = 250
"""The request is repeated at this interval, because a stream or the leader may have changed."""
MARGIN_MS = 1000
"""Added to the nodes' own limit, for the log entries that begin and end their wait."""


class Handover:
    def __init__(
        self,
        tracker: LeaseTracker,
        clock: Clock,
        changes: ChangeSignal,
        send: Callable[[member_pb2.SessionRequest], None],
    ) -> None:
        self._tracker = tracker
        self._clock = clock
        self._changes = changes
        self._send = send
        self.drain_timeout_ms = 0
        """As the roles last said. 0: the group has no routers."""
        self.prepare: Callable[[], Awaitable[None]] | None = None
        """Shortens the stop that follows. Cancelled if the nodes do not wait for it any longer."""
        self._preparing: asyncio.Task[None] | None = None
        self._prepare_limit = (0, 0)
        """The term in which the nodes last waited for a preparation, and their limit in ms."""
        self._waiting = 0
        self._finished_term = 0
        """No wait is needed for this term any more."""

    def follow_roles(self, roles: member_pb2.Roles) -> None:
        self.drain_timeout_ms = roles.drain_timeout.ToMilliseconds()
        term = next((one.term for one in roles.owned if one.slot == ROUTED_SLOT), None)
        if term is None or not roles.HasField("prepare_timeout"):
            self.stop_preparing()
        elif self._preparing is None or self._prepare_limit[0] != term:
            self.stop_preparing()
            self._prepare_limit = (term, roles.prepare_timeout.ToMilliseconds())
            self._preparing = asyncio.create_task(self._prepare(roles.session_id, term))

    def stop_preparing(self) -> None:
        if self._preparing is not None:
            self._preparing.cancel()
            self._preparing = None

    async def _prepare(self, session: bytes, term: int) -> None:
        if self.prepare is not None:
            await self.prepare()
        answer = member_pb2.Handover(session_id=session, term=term, prepared=True)
        while self._tracker.session == session:
            self._send(member_pb2.SessionRequest(handover=answer))
            await asyncio.sleep(REPEAT_MS / 1000)

    async def drain(self, *, leaving: bool) -> None:
        """Returns when the work may stop, which the caller must then bring about. That is at once
        without routers, if the member has failed, and if its lease is at risk."""
        term = self._tracker.authority.term(ROUTED_SLOT, self._clock.member_ms())
        if term is None or not self.drain_timeout_ms:
            return
        request = member_pb2.Handover(session_id=self._tracker.session, term=term, leaving=leaving)
        until_ms = self._clock.member_ms() + self.drain_timeout_ms + MARGIN_MS
        self._waiting += 1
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
            self._waiting -= 1
            self._finished_term = term

    def take_request(self, slot: int, term: int) -> bool:
        """Whether this ReleaseRequested ends a wait. The caller of `drain` then stops the work in
        its own way: a member that is leaving must not be granted the slot again."""
        held = self._tracker.authority.terms.get(ROUTED_SLOT)
        if not self._waiting or (slot, term) != (ROUTED_SLOT, held):
            return False
        self._finished_term = term
        self._changes.notify()
        return True

    def _is_over(self, term: int) -> bool:
        tracker, now = self._tracker, self._clock.member_ms()
        lease = tracker.lease()
        at_risk = lease is None or lease.ends_ms - now <= lease.length_ms // 3
        lost = tracker.authority.term(ROUTED_SLOT, now) != term
        failed = tracker.failed or bool(tracker.not_serving)
        return term == self._finished_term or at_risk or lost or failed
