"""The node's end of a session stream: a model of `server.member`.

Requests are parsed and responses are built by the server's own functions.
"""

from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from typing import cast

from coord.api.v1 import failsafe_pb2, member_pb2
from coord.core.claims import is_unknown_alias
from coord.core.commands import Claim, Ending, Open, Release, Transfer
from coord.core.ids import NO_SESSION, SESSION_ID_BYTES, SessionId, SlotIndex, Term
from coord.core.state import Cause, Outcome, Session
from coord.errors import (
    AlreadyExists,
    BrokenInvariant,
    Conflict,
    CoordError,
    SessionLost,
    error_from_name,
)
from coord.node.interface import Coordinator, MemberStream
from coord.server.member import load
from coord.server.member.decode import decode_report, decode_taken
from coord.server.member.failsafe import report_from_proto, stop_report
from coord.server.member.outbox import opened_to_proto
from coord.server.member.releases import decode_unrenewed
from coord.server.member.repeated_opens import (
    check_same_process,
    id_for_copy,
    request_prefix,
    session_of_request,
)
from coord.server.member.roles import RoleEncoder, release_to_proto
from coord.server.member.sessions import handover_command, with_holder, with_lease
from coord.wire.api import opening_from_proto
from tools.sim.cluster.cpu import RESPONSE_COST, LimitedNode
from tools.sim.cluster.node import SimNode
from tools.sim.env.rng import SimRandomSource

Response = member_pb2.SessionResponse


class SessionHandler(MemberStream):
    def __init__(
        self,
        node: SimNode,
        rng: SimRandomSource,
        on_ack: Callable[[SessionId, int], None],
        send: Callable[[Response], None],
        *,
        confirms_close: bool,
    ) -> None:
        """Without `confirms_close`, only a session's own stream learns of its end. That suffices
        for members that do not repeat their Close."""
        self._confirms_close = confirms_close
        self._node = node
        self._rng = rng
        self._on_ack = on_ack
        self._deliver = send
        # It reads only `state`.
        self._roles = RoleEncoder(cast(Coordinator, node.replica))
        self._expected: set[SessionId] = set()
        self._answered: dict[SessionId, SessionId] = {}
        """By original id: the id with which this stream answers the request for a session."""
        self._received: dict[SessionId, int] = {}
        """The newest heartbeat that came over this stream. Later ones are not acknowledged here."""
        self._taken: dict[tuple[SessionId, int], list[tuple[SlotIndex, Term]]] = {}
        """The `taken` of the heartbeats that came over this stream."""
        self.late = self.has_acknowledged = False

    # ---- requests ----

    def handle(self, request: member_pb2.SessionRequest) -> None:
        handles = self._node.replica.state.handles
        match request.WhichOneof("kind"):
            case "beats":
                if isinstance(self._node, LimitedNode):
                    self._node.load.count(self)
                for heartbeat in request.beats.beats:
                    self._after_claim(heartbeat.session_id, partial(self._heartbeat, heartbeat))
            case "open" if isinstance(self._node, LimitedNode):
                self._node.loop.spawn(self._open_in_turn(self._node, request.open))
            case "open":
                self._open(request.open)
            case "released" if handle := handles.get(SessionId(request.released.session_id)):
                releases = tuple(
                    Release(
                        handle=handle,
                        slot=SlotIndex(one.slot),
                        term=Term(one.term),
                        unrenewed_ms=decode_unrenewed(request.released),
                    )
                    for one in request.released.slot_terms
                )
                self._submit(Transfer(releases=releases))
            case "close" if self._confirms_close:
                session = SessionId(request.close.session_id)
                self._after_claim(session, partial(self._close, session))
            case "close" if handle := handles.get(SessionId(request.close.session_id)):
                self._submit(Transfer(endings=(Ending(handle=handle, cause=Cause.CLOSED),)))
            case "failsafe" if handle := handles.get(SessionId(request.failsafe.session_id)):
                self._report_failsafe(self._node.replica.state.sessions[handle], request.failsafe)
            case "handover" if handle := handles.get(SessionId(request.handover.session_id)):
                self._hand_over(self._node.replica.state.sessions[handle], request.handover)

    def _after_claim(self, session: bytes, use: Callable[[], None]) -> None:
        """A claim without effect stands for the read barrier."""
        replica = self._node.replica
        if not is_unknown_alias(replica.state, session):
            use()
            return
        command = Claim(
            request_id=f"member/{self._rng.token(12).hex()}",
            alias=SessionId(session),
            at_ms=replica.cluster_clock.now_ms(),
        )
        self._node.submit(command, lambda result: use() if isinstance(result, Outcome) else None)

    def _close(self, session: SessionId) -> None:
        """If this node does not know the session, an empty command stands for the read barrier."""
        handle = self._node.replica.state.handles.get(session)
        endings = (Ending(handle=handle, cause=Cause.CLOSED),) if handle else ()

        def answer(result: Outcome | CoordError) -> None:
            if isinstance(result, CoordError):
                return
            if session in self._node.replica.state.handles:
                self._close(session)
            else:
                self.closed(session, "closed" if handle else "unknown", "")

        request_id = f"member/{self._rng.token(12).hex()}"
        self._node.submit(Transfer(request_id=request_id, endings=endings), answer)

    def _hand_over(self, session: Session, request: member_pb2.Handover) -> None:
        replica, request_id = self._node.replica, f"member/{self._rng.token(12).hex()}"
        now_ms = replica.cluster_clock.now_ms()
        if command := handover_command(replica.state, session, request, request_id, now_ms):
            self._node.submit(command, timeout_ms=session.ttl_ms)

    def _report_failsafe(self, session: Session, report: failsafe_pb2.FailsafeReport) -> None:
        request_id = f"member/{self._rng.token(12).hex()}"
        command = report_from_proto(self._node.replica.state, session, report, request_id)
        if command is not None:
            self._node.submit(command, timeout_ms=session.ttl_ms)

    def _heartbeat(self, heartbeat: member_pb2.Beat) -> None:
        session, state = SessionId(heartbeat.session_id), self._node.replica.state
        self._node.waiters.attach(state, session, self)
        if session not in self._received and session in state.handles:
            for release_request in self._roles.pending_releases(
                state.sessions[state.handles[session]]
            ):
                self._send(Response(release_requested=release_request))
        self.late = True
        self._received[session] = max(heartbeat.sequence, self._received.get(session, 0))
        if heartbeat.taken:
            self._taken[session, heartbeat.sequence] = list(decode_taken(heartbeat))
        self._node.heartbeat(
            session, heartbeat.sequence, decode_report(heartbeat), decode_taken(heartbeat)
        )

    def _submit(self, command: Transfer) -> None:
        request_id = f"member/{self._rng.token(12).hex()}"
        self._node.submit(replace(command, request_id=request_id))

    async def _open_in_turn(self, node: LimitedNode, request: member_pb2.Open) -> None:
        await load.admit(request, node.load, lambda: node.replica.state)
        self._open(request)

    def _open(self, request: member_pb2.Open) -> None:
        opening = opening_from_proto(request, SessionId(self._rng.token(SESSION_ID_BYTES)))
        command = Open(request_id=request_prefix(opening) + request.request_id, opening=opening)

        def answer(result: Outcome | CoordError) -> None:
            error = self._attach(command, result) if isinstance(result, Outcome) else result
            if isinstance(error, AlreadyExists):
                error = with_lease(error, self._node.replica.state, opening)
            elif isinstance(error, Conflict):
                error = with_holder(error, self._node.replica.state, opening)
            if error is not None:
                failed = member_pb2.OpenFailed(
                    reason=error.reason,
                    message=error.message,
                    request_id=request.request_id,
                    metadata=error.facts,
                )
                self._send(Response(open_failed=failed))

        def submit(_: object = None) -> None:
            self._node.submit(command, answer)

        state, stopped = self._node.replica.state, request.stopped_certificates
        report_id = f"stopped/{opening.id.hex()}"
        report = stop_report(state, opening.group, opening.member, report_id, certificates=stopped)
        if report is None:
            submit()
        else:
            self._node.submit(report, submit)

    def _attach(self, command: Open, outcome: Outcome) -> CoordError | None:
        if outcome.error:
            return error_from_name(outcome.error, outcome.message)
        state = self._node.replica.state
        try:
            session = session_of_request(state, command, outcome)
            check_same_process(state, session, command.opening, is_retry=True)
        except (AlreadyExists, SessionLost) as refusal:
            return refusal
        self._answered.setdefault(session.id, id_for_copy(session, command.opening))
        self._expected.add(session.id)
        if isinstance(session, Session):
            self.opened(session)
        self._node.waiters.attach(state, session.id, self)
        return None

    # ---- responses ----

    def _send(self, response: Response) -> None:
        if response.HasField("acks"):
            response.acks.heartbeat_steps = load.heartbeat_steps(self._node.replica.state)
        if not isinstance(node := self._node, LimitedNode):
            self._deliver(response)
            return
        if response.HasField("acks") and node.load.busy:
            reports = list(node.reports.values())
            load.add_load(response.acks, node.load, node.name, reports, node.reserve_ms)
        node.loop.spend(RESPONSE_COST, partial(self._deliver, response))

    def opened(self, session: Session) -> None:
        if session.id in self._expected:
            self._expected.remove(session.id)
            session = replace(session, id=self._answered[session.id])
            self._send(Response(opened=opened_to_proto(session, 0)))
        self._send(Response(roles=self._roles.encode(session)))

    def acked(self, acks: Sequence[tuple[SessionId, int]]) -> None:
        for session, sequence in acks:
            self._on_ack(session, sequence)
            self._check_taken(session, sequence)
        self._send_acks(acks, self._node.replica.state.applied)

    def vouched(self, acks: Sequence[tuple[SessionId, int]]) -> None:
        self._send_acks(acks, 0)

    def _send_acks(self, acks: Sequence[tuple[SessionId, int]], index: int) -> None:
        for session, sequence in acks:
            if sequence <= self._received.get(session, -1):
                self.late, self.has_acknowledged = sequence < self._received[session], True
                response = Response()
                response.header.applied_index = index
                response.acks.acks.add(session_id=session, sequence=sequence)
                self._send(response)

    def _check_taken(self, session: SessionId, sequence: int) -> None:
        """The member will not repeat what it has reported in an acknowledged heartbeat."""
        state = self._node.replica.state
        for index, term in self._taken.pop((session, sequence), ()):
            live = state.sessions.get(state.handles.get(session, NO_SESSION))
            slots = state.groups[live.group].slots[index : index + 1] if live else ()
            if any(slot.starting and slot.term == term for slot in slots):
                raise BrokenInvariant(f"term {term} is acknowledged as taken, but still starting")

    def roles_changed(self, session: Session, index: int) -> None:
        self._send(Response(roles=self._roles.encode(session)))

    def release_requested(
        self, session: Session, slot: SlotIndex, term: Term, timeout_ms: int, reason: str
    ) -> None:
        self._send(
            Response(release_requested=release_to_proto(session, slot, term, timeout_ms, reason))
        )

    def closed(self, session: SessionId, cause: str, reason: str) -> None:
        closed = member_pb2.Closed(session_id=session, cause=cause, reason=reason)
        self._send(Response(closed=closed))

    def drill_requested(self, session: Session, kind: str, duration_ms: int, drill_id: str) -> None:
        raise AssertionError("simulated members are not drillable")

    def redirected(self, endpoints: Sequence[str]) -> None:
        self._send(Response(redirect=member_pb2.Redirect(endpoints=endpoints)))
