"""The unary Heartbeat: the same sessions for those who cannot hold a stream open.

One desk serves all such members of a node. To the node it is one more connection, which lets every
call go as soon as its own heartbeat is committed.
"""

import asyncio
from collections.abc import Sequence
from typing import Final

from coord.api.v1 import member_pb2
from coord.core.ids import NOBODY, LogIndex, SessionId, SlotIndex, Term
from coord.core.state import Session
from coord.errors import (
    InvalidArgument,
    OutcomeUnknown,
    Rejected,
    SessionLost,
    TooMuch,
    Unavailable,
    cause_text,
)
from coord.node.port import Coordinator
from coord.server.member import outbox
from coord.server.member.decode import decode_report, decode_taken
from coord.server.member.ownership import required_identity
from coord.server.member.registry import Lines
from coord.server.member.roles import RoleEncoder
from coord.server.member.sessions import Sessions
from coord.server.rpc.headers import Headers

DESK_SESSIONS_MAX: Final = 100_000
WAITING_MAX: Final = 20_000
"""Calls waiting for their ack; as many as gRPC itself lets wait (`serve.OPTIONS`)."""


class Desk:
    """A `MemberStream` whose readers are single calls."""

    def __init__(
        self,
        coordinator: Coordinator,
        headers: Headers,
        *,
        lines: Lines,
        sessions: Sessions,
        roles: RoleEncoder,
        heartbeat_ms: int,
    ) -> None:
        self._coordinator = coordinator
        self._headers = headers
        self._lines = lines
        self._sessions = sessions
        self._roles = roles
        self._heartbeat_ms = heartbeat_ms
        self._waiting: dict[SessionId, list[tuple[int, asyncio.Future[int]]]] = {}
        """Per session: calls, each with the sequence that it waits for (0: the session's begin)."""
        self._waiters = 0

    async def serve(
        self, request: member_pb2.HeartbeatRequest, timeout_ms: int
    ) -> member_pb2.HeartbeatResponse:
        """Opens, releases, closes and notes a heartbeat, in this order, whatever is asked for."""
        response = member_pb2.HeartbeatResponse()
        session = SessionId(request.beat.session_id)
        if request.HasField("beat") and not request.HasField("close") and not request.beat.sequence:
            raise InvalidArgument(
                "a heartbeat's sequence starts at 1 and grows with each heartbeat"
            )
        done = ""
        try:
            async with asyncio.timeout(timeout_ms / 1000):
                await self._check_owner(request)
                if request.HasField("open") and not session:
                    accepted = await self._sessions.open(request.open, timeout_ms)
                    done = "the session was accepted"
                    begun = await self._begun(accepted)
                    response.opened.CopyFrom(outbox.opened_to_proto(begun, self._heartbeat_ms))
                    session = begun.id
                if request.HasField("released"):
                    await self._sessions.release(request.released)
                    done = "the slots were released"
                if request.HasField("close"):
                    await self._sessions.close(SessionId(request.close.session_id))
                elif request.HasField("beat"):
                    sequence = await self._beat(session, request.beat)
                    response.ack.CopyFrom(member_pb2.Ack(session_id=session, sequence=sequence))
        except TimeoutError:
            raise OutcomeUnknown(
                f"no majority confirmed this within {timeout_ms} ms; send it again, here or to "
                f"another node",
                leader=self._coordinator.header().leader or "",
            ) from None
        except (Rejected, Unavailable) as error:
            # SessionLost stays true whatever was done before, and the member must act on it.
            if not done or isinstance(error, SessionLost):
                raise
            raise OutcomeUnknown(f"{done}, but the next step failed: {cause_text(error)}") from None
        self._tell_roles(session, response)
        response.header.CopyFrom(self._headers.now())
        return response

    async def _check_owner(self, request: member_pb2.HeartbeatRequest) -> None:
        """Before the first step, because the parts may name different sessions."""
        if required_identity():
            named = {request.beat.session_id, request.released.session_id, request.close.session_id}
            for session in named - {b""}:
                await self._sessions.find(SessionId(session))

    def _tell_roles(self, session: SessionId, response: member_pb2.HeartbeatResponse) -> None:
        state = self._coordinator.state
        known = state.sessions.get(state.handles.get(session, NOBODY))
        if known is not None:
            response.roles.CopyFrom(self._roles.encode(known))
            response.release_requested.extend(self._roles.pending_releases(known))

    async def _begun(self, begun: Session | SessionId) -> Session:
        if isinstance(begun, Session):
            return begun
        self._attach(begun)
        await self._news(begun, 0)
        state = self._coordinator.state
        session = state.sessions.get(state.handles.get(begun, NOBODY))
        if session is None:
            raise SessionLost("the session ended as soon as it had begun; open another")
        return session

    async def _beat(self, session: SessionId, beat: member_pb2.Beat) -> int:
        """The sequence that was committed: this heartbeat's, or a newer one's."""
        # All callers share this stream: being attached says nothing about the present one.
        self._attach(session)
        self._coordinator.heartbeat(session, beat.sequence, decode_report(beat), decode_taken(beat))
        return await self._news(session, beat.sequence)

    def _attach(self, session: SessionId) -> None:
        self._lines.attach(self, session, DESK_SESSIONS_MAX)

    async def _news(self, session: SessionId, sequence: int) -> int:
        if self._waiters >= WAITING_MAX:
            raise TooMuch(f"{WAITING_MAX} calls wait at this node; go on with another node")
        news: asyncio.Future[int] = asyncio.get_running_loop().create_future()
        waiter = (sequence, news)
        self._waiting.setdefault(session, []).append(waiter)
        self._waiters += 1
        try:
            return await news
        finally:
            self._waiters -= 1
            left = [other for other in self._waiting[session] if other is not waiter]
            if left:
                self._waiting[session] = left
            else:
                del self._waiting[session]

    # ---- from the node ----

    def opened(self, session: Session) -> None:
        self._tell(session.id, 0)

    def acked(self, acks: Sequence[tuple[SessionId, int]]) -> None:
        for session, sequence in acks:
            self._tell(session, sequence)

    def _tell(self, session: SessionId, sequence: int) -> None:
        """An ack speaks for all heartbeats before it."""
        for asked, news in self._waiting.get(session, ()):
            if asked <= sequence and not news.done():
                news.set_result(sequence)

    def closed(self, session: SessionId, cause: str, reason: str) -> None:
        self._lines.drop(self, session)
        why = f"{cause}: {reason}" if reason else cause
        for _, news in self._waiting.get(session, ()):
            if not news.done():
                news.set_exception(
                    SessionLost(f"the session is over ({why}); open a new one", cause=cause)
                )

    def roles_changed(self, session: Session, index: LogIndex) -> None:
        """The next answer reads them from the state."""

    def release_requested(
        self, session: Session, slot: SlotIndex, term: Term, timeout_ms: int, reason: str
    ) -> None:
        """The next answer reads it from the state."""

    def drill_requested(self, session: Session, kind: str, duration_ms: int, drill_id: str) -> None:
        """Cannot be told: a member without a stream does not take part in drills."""

    def redirected(self, endpoints: Sequence[str]) -> None:
        """Calls that come while the node is leaving are refused, with the other endpoints."""
