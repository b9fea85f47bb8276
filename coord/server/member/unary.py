"""The unary Heartbeat rpc, for members that cannot keep a stream open.

One handler serves all such members of a node. The node sees it as one more `MemberStream`. Each
call returns as soon as its own heartbeat is committed or vouched for.
"""

import asyncio
from collections.abc import Sequence
from dataclasses import replace
from typing import Final, NamedTuple

from coord.api.v1 import member_pb2
from coord.core.claims import claimable, is_unknown_alias, original_id
from coord.core.ids import NO_SESSION, LogIndex, SessionId, SlotIndex, Term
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
from coord.node.disk_warnings import describe_awaited
from coord.node.interface import Coordinator
from coord.server.member import outbox
from coord.server.member.decode import decode_report, decode_taken
from coord.server.member.losses import report_loss
from coord.server.member.ownership import required_identity
from coord.server.member.registry import StreamRegistry
from coord.server.member.roles import RoleEncoder
from coord.server.member.sessions import SessionCommands
from coord.server.rpc.headers import Headers

UNARY_SESSIONS_MAX: Final = 100_000
WAITING_MAX: Final = 20_000
"""Calls that may wait for their ack: the total of `CallAdmission.member_calls`."""


class _Ack(NamedTuple):
    sequence: int
    vouched: bool


class UnaryHandler:
    """A `MemberStream` that delivers its updates to waiting unary calls."""

    def __init__(
        self,
        coordinator: Coordinator,
        headers: Headers,
        *,
        registry: StreamRegistry,
        sessions: SessionCommands,
        roles: RoleEncoder,
        heartbeat_ms: int,
    ) -> None:
        self._coordinator = coordinator
        self._headers = headers
        self._registry = registry
        self._sessions = sessions
        self._roles = roles
        self._heartbeat_ms = heartbeat_ms
        self._waiting: dict[SessionId, list[tuple[int, asyncio.Future[_Ack]]]] = {}
        """Per session, the waiting calls and the sequence each waits for (0: the session's
        start)."""
        self._waiters = 0

    async def serve(
        self, request: member_pb2.HeartbeatRequest, timeout_ms: int
    ) -> member_pb2.HeartbeatResponse:
        """Handles the request's parts in this order: open, handover, release, close or heartbeat,
        then loss."""
        response = member_pb2.HeartbeatResponse()
        session = SessionId(request.beat.session_id)
        if request.HasField("beat") and not request.HasField("close") and not request.beat.sequence:
            raise InvalidArgument(
                "a heartbeat's sequence starts at 1 and grows with each heartbeat"
            )
        completed, vouched = "", False
        try:
            async with asyncio.timeout(timeout_ms / 1000):
                await self._check_owner(request)
                if request.HasField("open") and not session:
                    accepted = await self._sessions.open(request.open, timeout_ms)
                    completed = "the session was accepted"
                    started = await self._wait_until_open(accepted)
                    response.opened.CopyFrom(outbox.opened_to_proto(started, self._heartbeat_ms))
                    session = started.id
                if request.HasField("handover"):
                    await self._sessions.hand_over(request.handover)
                    completed = "the handover was requested"
                if request.HasField("released"):
                    await self._sessions.release(request.released)
                    completed = "the slots were released"
                if request.HasField("close"):
                    await self._sessions.close(SessionId(request.close.session_id))
                elif request.HasField("exited"):
                    await self._sessions.end_exited(SessionId(request.exited.session_id))
                elif request.HasField("beat"):
                    if is_unknown_alias(self._coordinator.state, session):
                        await self._sessions.claim([session], timeout_ms)
                    sequence, vouched = await self._submit_heartbeat(session, request.beat)
                    response.ack.CopyFrom(member_pb2.Ack(session_id=session, sequence=sequence))
                if request.HasField("loss"):
                    await report_loss(self._coordinator, request.loss, timeout_ms)
        except TimeoutError:
            cause = describe_awaited(self._coordinator.status().awaited_disks)
            cause = cause or f"no majority confirmed this within {timeout_ms} ms"
            raise OutcomeUnknown(
                f"{cause}; retry on this or another node",
                leader=self._coordinator.header().leader or "",
            ) from None
        except (Rejected, Unavailable) as error:
            # SessionLost stays true whatever was done before, and the member must act on it.
            if not completed or isinstance(error, SessionLost):
                raise
            raise OutcomeUnknown(
                f"{completed}, but the next step failed: {cause_text(error)}"
            ) from None
        self._add_roles(session, response)
        response.header.CopyFrom(self._headers.now())
        if vouched:
            response.header.applied_index = 0  # See `Outbox.take`.
        return response

    async def _check_owner(self, request: member_pb2.HeartbeatRequest) -> None:
        """Checks that the caller owns every session in the request, before any part runs."""
        if required_identity():
            parts = (
                request.beat,
                request.handover,
                request.released,
                request.close,
                request.exited,
            )
            for session in {part.session_id for part in parts} - {b""}:
                await self._sessions.find(SessionId(session))

    def _add_roles(self, session: SessionId, response: member_pb2.HeartbeatResponse) -> None:
        state = self._coordinator.state
        live = state.sessions.get(state.handles.get(session, NO_SESSION))
        if response.HasField("opened") and (unclaimed := claimable(state, session)):
            live = replace(unclaimed, id=session)
        if live is not None:
            response.roles.CopyFrom(self._roles.encode(live))
            response.release_requested.extend(self._roles.pending_releases(live))

    async def _wait_until_open(self, started: Session | SessionId) -> Session:
        if isinstance(started, Session):
            return started
        queued = original_id(started)
        self._attach(queued)
        await self._wait_for_ack(queued, 0)
        state = self._coordinator.state
        session = state.sessions.get(state.handles.get(queued, NO_SESSION))
        if session is None:
            raise SessionLost("the session ended right after it started; open a new one")
        return replace(session, id=started)

    async def _submit_heartbeat(self, session: SessionId, beat: member_pb2.Beat) -> _Ack:
        """Submits it; returns the acknowledged sequence, possibly newer."""
        # All callers share this stream, so the session's owner is checked for each call.
        self._attach(session)
        self._coordinator.heartbeat(
            session, beat.sequence, decode_report(beat), decode_taken(beat), with_roles=True
        )
        return await self._wait_for_ack(session, beat.sequence)

    def _attach(self, session: SessionId) -> None:
        self._registry.attach(self, session, UNARY_SESSIONS_MAX)

    async def _wait_for_ack(self, session: SessionId, sequence: int) -> _Ack:
        if self._waiters >= WAITING_MAX:
            raise TooMuch(f"{WAITING_MAX} calls are waiting on this node; use another node")
        future: asyncio.Future[_Ack] = asyncio.get_running_loop().create_future()
        waiter = (sequence, future)
        self._waiting.setdefault(session, []).append(waiter)
        self._waiters += 1
        try:
            return await future
        finally:
            self._waiters -= 1
            remaining = [other for other in self._waiting[session] if other is not waiter]
            if remaining:
                self._waiting[session] = remaining
            else:
                del self._waiting[session]

    # ---- MemberStream: called by the node ----

    def opened(self, session: Session) -> None:
        self._wake(session.id, 0)

    def acked(self, acks: Sequence[tuple[SessionId, int]]) -> None:
        for session, sequence in acks:
            self._wake(session, sequence)

    def vouched(self, acks: Sequence[tuple[SessionId, int]]) -> None:
        for session, sequence in acks:
            self._wake(session, sequence, vouched=True)

    def _wake(self, session: SessionId, sequence: int, *, vouched: bool = False) -> None:
        """An ack also covers all earlier heartbeats."""
        for awaited, future in self._waiting.get(session, ()):
            if awaited <= sequence and not future.done():
                future.set_result(_Ack(sequence, vouched))

    def closed(self, session: SessionId, cause: str, reason: str) -> None:
        self._registry.remove_session(self, session)
        detail = f"{cause}: {reason}" if reason else cause
        for _, future in self._waiting.get(session, ()):
            if not future.done():
                future.set_exception(
                    SessionLost(f"the session has ended ({detail}); open a new one", cause=cause)
                )

    def roles_changed(self, session: Session, index: LogIndex) -> None:
        """Nothing to do: the next response reads the roles from the state."""

    def release_requested(
        self, session: Session, slot: SlotIndex, term: Term, timeout_ms: int, reason: str
    ) -> None:
        """Nothing to do: the next response reads the request from the state."""

    def drill_requested(self, session: Session, kind: str, duration_ms: int, drill_id: str) -> None:
        """Not supported: crash and freeze drills need a stream."""

    def redirected(self, endpoints: Sequence[str]) -> None:
        """Nothing to do: a stopping node refuses calls and lists the other endpoints."""
