"""The outgoing messages of a Session stream.

Only the newest ack and roles of each session are kept: an ack covers all earlier heartbeats, and
roles are read from the state when they are written. So a temporarily slow reader costs no extra
memory and gets current data. Messages that cannot be merged are queued up to a limit. Beyond it the
stream is closed, and its sessions continue on the client's next stream.

Acks are written first, because leases depend on them and one message carries them all. That matters
when a node fails: thousands of members then reconnect at once, and each may need its roles. A
stream has one write in progress at a time, so heartbeats are read in between.
"""

import asyncio
from collections import OrderedDict, deque
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from typing import Final

from coord.api.v1 import member_pb2, types_pb2
from coord.core.ids import LogIndex, SessionId, SlotIndex, Term
from coord.core.state import Session
from coord.errors import CoordError, TooMuch
from coord.server.member.roles import RoleEncoder, release_to_proto
from coord.server.rpc.headers import Headers
from coord.wire.api import TEXT_MAX, duration_to_proto

WAITING_MAX: Final = 10_000
"""The limit on queued messages (3 MB): twice what a full stream (`registry.SESSIONS_MAX`) needs
when all its sessions open at once."""

Response = member_pb2.SessionResponse


MOVED_RENEWALS: Final = 3
"""Fewer renewals in a row through other nodes may be attempts after which the member has stayed."""
WRITE_BATCH: Final = 100
"""Streams woken per iteration of the event loop: about 10 ms of writes."""


class WriteQueue:
    """Wakes the writers of many streams in batches, so that Raft messages are handled in between.

    After an election, one log entry acknowledges heartbeats on thousands of streams. Writing to all
    of them at once takes longer than the election timeout. The new leader would lose its leadership
    and leave an even larger backlog to the next one.

    The queue is FIFO and holds each stream at most once.
    """

    def __init__(self) -> None:
        self._queue: OrderedDict[Callable[[], None], None] = OrderedDict()
        self._scheduled = False

    def add(self, write: Callable[[], None]) -> None:
        self._queue[write] = None
        self._schedule()

    def _schedule(self) -> None:
        if self._queue and not self._scheduled:
            self._scheduled = True
            asyncio.get_running_loop().call_soon(self._run_batch)

    def _run_batch(self) -> None:
        try:
            for _ in range(min(WRITE_BATCH, len(self._queue))):
                write = self._queue.popitem(last=False)[0]
                write()
        finally:  # A callback that raises must not block the others.
            self._scheduled = False
            self._schedule()


class Outbox:
    """The outgoing half of one Session stream. Implements `MemberStream` for the node."""

    def __init__(
        self,
        headers: Headers,
        roles: RoleEncoder,
        *,
        heartbeat_ms: int = 0,
        waiting_max: int = WAITING_MAX,
        on_overflow: Callable[[], object] = lambda: None,
        on_closed: Callable[[SessionId], object] = lambda session: None,
        write_queue: WriteQueue | None = None,
        add_load: Callable[[member_pb2.Acks], object] = lambda acks: None,
    ) -> None:
        """`write_queue`: shared by all streams, to batch their acks. Roles bypass it."""
        self._write_queue = write_queue or WriteQueue()
        self._add_load = add_load
        self._headers = headers
        self._roles = roles
        self._heartbeat_ms = heartbeat_ms
        self._waiting_max = waiting_max
        self._on_overflow = on_overflow
        self._on_closed = on_closed
        self._ready: asyncio.Future[None] | None = None
        """What the writer waits for while nothing is queued. An Event costs twice as much."""
        self._writing = False
        self._finishing = False
        self._lifecycle: deque[Response] = deque()
        """Opened, Closed and OpenFailed messages."""
        self._pending_roles: dict[SessionId, Session] = {}
        self._acks: dict[SessionId, int] = {}
        self.unacked: dict[SessionId, int] = {}
        """Per session, the newest unacknowledged sequence received on this stream. Only the node
        that received a heartbeat acknowledges it; otherwise a session that has moved to another
        node would get each ack twice."""
        self._vouched: dict[SessionId, int] = {}
        """The newest sequence that was acknowledged before its commit, until the log passes it."""
        self._renewed_elsewhere: dict[SessionId, int] = {}
        """How often other nodes have renewed a session since its last heartbeat on this stream."""
        self._requests: deque[Response] = deque()
        """Release, drill and redirect requests. They are written after the roles, so that a member
        knows the term that a request refers to."""
        self._expected: set[SessionId] = set()
        self.aliases: dict[SessionId, SessionId] = {}
        """By original id: the sessions that this stream's member knows only under an alias."""
        self._redirected = False
        self._checks_until_waiting = 0
        """0: the client expects no Waiting."""
        self._send_waiting = False
        self.owes_reply = False
        """Nothing has been written since the last heartbeat arrived."""
        self._send_empty = False
        """A later heartbeat through another node has replaced that one. Without any reply, the
        member would take this stream for dead, and replace its connection."""
        self._sent_receipt = b""
        self._sent_nodes: types_pb2.NodeList | None = None
        self.overflowed = False

    # ---- MemberStream: called by the node ----

    def opened(self, session: Session) -> None:
        if session.id in self._expected:
            self.queue_opened(session)
        else:
            # The member already got Opened from a node that was further ahead.
            self.queue_roles(session)

    def acked(self, acks: Sequence[tuple[SessionId, int]]) -> None:
        unacked, vouched = self.unacked, self._vouched
        for session, sequence in acks:
            if vouched and session in vouched:
                if sequence <= vouched[session]:
                    continue
                if session not in self._acks:
                    del vouched[session]
            newest = unacked.get(session, -1)
            if newest >= sequence:
                self._acks[session] = sequence
                if newest == sequence:
                    del unacked[session]
            else:
                self._renewed_elsewhere[session] = self._renewed_elsewhere.get(session, 0) + 1
                self._send_empty |= newest >= 0 and self.owes_reply
        if self._acks or self._send_empty:
            self._write_queue.add(self._wake)

    def vouched(self, acks: Sequence[tuple[SessionId, int]]) -> None:
        for session, sequence in acks:
            sent = max(self._acks.get(session, -1), self._vouched.get(session, -1))
            if sent < sequence <= self.unacked.get(session, -1):
                self.acked([(session, sequence)])
                self._vouched[session] = sequence

    def roles_changed(self, session: Session, index: LogIndex) -> None:
        if not self._has_moved(session.id):
            self.queue_roles(session)

    def release_requested(
        self, session: Session, slot: SlotIndex, term: Term, timeout_ms: int, reason: str
    ) -> None:
        if not self._has_moved(session.id) and session.id not in self.aliases:
            self.queue_release(release_to_proto(session, slot, term, timeout_ms, reason))

    def _has_moved(self, session: SessionId) -> bool:
        """Its member keeps this stream as a spare, and need not hear everything from each node."""
        return self._renewed_elsewhere.get(session, 0) >= MOVED_RENEWALS

    def closed(self, session: SessionId, cause: str, reason: str) -> None:
        self._acks.pop(session, None)
        self.unacked.pop(session, None)
        self._vouched.pop(session, None)
        self._renewed_elsewhere.pop(session, None)
        self._pending_roles.pop(session, None)
        if not self.aliases.pop(session, None):
            message = member_pb2.Closed(session_id=session, cause=cause, reason=reason)
            self._put(self._lifecycle, Response(closed=message))
        self._on_closed(session)

    def drill_requested(self, session: Session, kind: str, duration_ms: int, drill_id: str) -> None:
        request = member_pb2.DrillRequested(
            session_id=session.id,
            kind=kind,
            duration=duration_to_proto(duration_ms),
            drill_id=drill_id,
        )
        self._put(self._requests, Response(drill_requested=request))

    def redirected(self, endpoints: Sequence[str]) -> None:
        """Called by both the node and the server. Only the first call sends a redirect."""
        if self._redirected:
            return
        self._redirected = True
        self._put(self._requests, Response(redirect=member_pb2.Redirect(endpoints=endpoints)))

    def clear_callbacks(self) -> None:
        """Called when the stream ends. Breaks the reference cycles through the callbacks."""
        self._on_overflow, self._on_closed = lambda: None, lambda session: None

    # ---- called by MemberService ----

    def resume(self, session: SessionId) -> bool:
        """The session is in use on this stream. Returns whether it may have missed messages."""
        had_alias = self.aliases.pop(session, None) is not None
        return self._renewed_elsewhere.pop(session, 0) >= MOVED_RENEWALS or had_alias

    def allow_waiting(self) -> None:
        """Heartbeats have arrived whose sender accepts a Waiting message."""
        self._checks_until_waiting = self._checks_until_waiting or 2

    def check_waiting(self) -> bool:
        """Called regularly while the node applies nothing. Sends Waiting if heartbeats have been
        unacknowledged since the last call. Returns whether it needs another call."""
        if not self.unacked:
            self._checks_until_waiting = 0
        elif self._checks_until_waiting:
            self._checks_until_waiting -= 1
            if not self._checks_until_waiting:
                self._send_waiting = True
                self._write_queue.add(self._wake)
        return self._checks_until_waiting > 0

    def expect_opened(self, session: SessionId) -> None:
        """Sends Opened later, when this session starts after the member's previous one ends."""
        self._expected.add(session)

    def queue_opened(self, session: Session) -> None:
        self._expected.discard(session.id)
        self._renewed_elsewhere.pop(session.id, None)
        if alias := self.aliases.get(session.id):
            session = replace(session, id=alias)
        self._put(self._lifecycle, Response(opened=opened_to_proto(session, self._heartbeat_ms)))
        if alias:  # Encoded now, because this handle owns nothing after the claim.
            self._put(self._lifecycle, Response(roles=self._roles.encode(session)))
        else:
            self.queue_roles(session)

    def queue_roles(self, session: Session) -> None:
        if session.id not in self.aliases:
            self._pending_roles[session.id] = session
            self._wake()

    def discard_roles(self, session: Session) -> None:
        """Drops the queued roles: the member has shown that it has the current ones."""
        self._pending_roles.pop(session.id, None)

    def queue_release(self, request: member_pb2.ReleaseRequested) -> None:
        self._put(self._requests, Response(release_requested=request))

    def queue_open_failed(self, request: member_pb2.Open, error: CoordError) -> None:
        message = member_pb2.OpenFailed(
            group=request.group[:TEXT_MAX],
            member=request.member[:TEXT_MAX],
            reason=error.reason,
            message=error.message,
            request_id=request.request_id[:TEXT_MAX],
            metadata={name: value[:TEXT_MAX] for name, value in error.facts.items()},
        )
        self._put(self._lifecycle, Response(open_failed=message))

    def _put(self, queue: deque[Response], response: Response) -> None:
        if self.overflowed:
            return
        if len(self._lifecycle) + len(self._requests) >= self._waiting_max:
            self.overflowed = True
            self._lifecycle.clear()
            self._requests.clear()
            self._on_overflow()
            return
        queue.append(response)
        self._wake()

    # ---- writing ----

    def _wake(self) -> None:
        if self._ready is not None and not self._ready.done():
            self._ready.set_result(None)

    async def write_all(self, write: Callable[[bytes], Awaitable[None]]) -> None:
        """Writes messages one at a time, until `finish` was called and none is left."""
        create_future = asyncio.get_running_loop().create_future
        while True:
            while (response := self.take()) is not None:
                self._writing = True
                await write(response.SerializeToString())
                self._writing = False
            if self._finishing:
                return
            self._ready = create_future()
            await self._ready

    def finish(self) -> None:
        self._finishing = True
        self._wake()

    @property
    def waiting(self) -> bool:
        """Whether any message is queued or being written."""
        return bool(
            self._writing or self._acks or self._pending_roles or self._lifecycle or self._requests
        )

    def take(self) -> Response | None:
        """Builds the most urgent message from the current state. None if nothing is queued."""
        has_vouched = bool(self._vouched) and not self._vouched.keys().isdisjoint(self._acks)
        if self._acks:
            response = Response()
            add = response.acks.acks.add
            for session_id, sequence in self._acks.items():
                add(session_id=session_id, sequence=sequence)
            self._acks.clear()
            self._add_load(response.acks)
            self._send_waiting, self._checks_until_waiting = False, 0
        elif self._lifecycle:
            response = self._lifecycle.popleft()
        elif self._pending_roles:
            session = self._pending_roles.pop(next(iter(self._pending_roles)))
            response = Response(roles=self._roles.encode(session))
        elif self._requests:
            response = self._requests.popleft()
        elif self._send_waiting:
            self._send_waiting = False
            response = Response(waiting=member_pb2.Waiting())
        elif self._send_empty:
            response = Response()
        else:
            return None
        self.owes_reply = self._send_empty = False
        response.header.CopyFrom(self._headers.now())
        if has_vouched:
            # This node may lag behind the member's roles, which a member takes for a rollback.
            response.header.applied_index = 0
        if (receipt := self._headers.receipt()) is not self._sent_receipt:
            response.header.receipt = self._sent_receipt = receipt
        # A node that has not applied the cluster's id yet sends the list once it has.
        if self._sent_nodes is not self._headers.node_list and response.header.cluster_id:
            self._sent_nodes = self._headers.node_list
            response.header.node_list.CopyFrom(self._sent_nodes)
        return response


def opened_to_proto(session: Session, heartbeat_ms: int) -> member_pb2.Opened:
    """`heartbeat_ms` is the configured interval. If it is 0 or above a third of the lease, a third
    of the lease is used, so that the lease outlasts one lost heartbeat."""
    third_ms = session.ttl_ms // 3
    return member_pb2.Opened(
        group=session.group,
        member=session.member,
        session_id=session.id,
        resume_token=session.id,
        lease=duration_to_proto(session.ttl_ms),
        heartbeat=duration_to_proto(min(heartbeat_ms or third_ms, third_ms)),
        max_clock_drift_ppm=session.drift_ppm,
        reports_serving=session.reports_serving,
        lock=session.lock,
        has_min_hold=bool(session.min_hold_ms),
    )


def overflow_error() -> TooMuch:
    return TooMuch(
        "this stream is read too slowly and its message queue is full; reconnect, the sessions "
        "are still valid"
    )
