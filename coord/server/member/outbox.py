"""What one connection is still to be told.

Acks and roles are kept per session, the newest only: an ack says as much as all before it, and
roles are read from the state when they are written. So a reader that is slow for a while costs no
memory, and gets the present instead of the past. What cannot be merged is queued, up to a bound;
then the connection is closed, and its sessions go on on the next one.

Acks go first: leases run out, and one message has them all. When a node fails, thousands of members
come to the others in one moment, and each is told its roles. A stream has one write in
progress at a time, so heartbeats are read between them.
"""

import asyncio
from collections import OrderedDict, deque
from collections.abc import Awaitable, Callable, Sequence
from typing import Final

from coord.api.v1 import member_pb2
from coord.core.ids import LogIndex, SessionId, SlotIndex, Term
from coord.core.state import Session
from coord.errors import CoordError, TooMuch
from coord.server.member.roles import RoleEncoder, release_to_proto
from coord.server.rpc.headers import Headers
from coord.wire.api import TEXT_MAX, duration_to_proto

WAITING_MAX: Final = 10_000
"""Messages that cannot be merged. Twice what a full stream (`lines.SESSIONS_MAX`) is told when all
its sessions open at once; 3 MB."""

Response = member_pb2.SessionResponse


AT_ONCE: Final = 100
"""Connections in one turn of the loop: about 10 ms."""


class Turns:
    """First come, first served. Nobody stands in line twice: it is as long as there are streams."""

    def __init__(self) -> None:
        self._line: OrderedDict[Callable[[], None], None] = OrderedDict()
        self._due = False

    def add(self, write: Callable[[], None]) -> None:
        self._line[write] = None
        self._go_on()

    def _go_on(self) -> None:
        if self._line and not self._due:
            self._due = True
            asyncio.get_running_loop().call_soon(self._serve)

    def _serve(self) -> None:
        try:
            for _ in range(min(AT_ONCE, len(self._line))):
                write = self._line.popitem(last=False)[0]
                write()
        finally:  # One that fails keeps nobody waiting.
            self._due = False
            self._go_on()


class Outbox:
    """The outgoing half of one Session stream; a `MemberStream` for the node."""

    def __init__(
        self,
        headers: Headers,
        roles: RoleEncoder,
        *,
        heartbeat_ms: int = 0,
        waiting_max: int = WAITING_MAX,
        on_overflow: Callable[[], object] = lambda: None,
        on_closed: Callable[[SessionId], object] = lambda session: None,
        turns: Turns | None = None,
    ) -> None:
        """`turns`: where its acks wait with those of other connections. Roles never do."""
        self._turns = turns or Turns()
        self._headers = headers
        self._roles = roles
        self._heartbeat_ms = heartbeat_ms
        self._waiting_max = waiting_max
        self._on_overflow = on_overflow
        self._on_closed = on_closed
        self._ready = asyncio.Event()
        self._writing = False
        self._finishing = False
        self._lives: deque[Response] = deque()
        """Sessions that began, ended, or could not begin."""
        self._roles_due: dict[SessionId, Session] = {}
        self._acks: dict[SessionId, int] = {}
        self.heard: dict[SessionId, int] = {}
        """The newest heartbeats that came here and are not acknowledged. Each is, by the node that
        heard it; a session that goes on elsewhere would hear of each twice."""
        self._asks: deque[Response] = deque()
        """What members are asked to do; after the roles that tell them of the term it is about."""
        self._expected: set[SessionId] = set()
        self._redirected = False
        self.overflowed = False

    # ---- from the node ----

    def opened(self, session: Session) -> None:
        if session.id in self._expected:
            self.begin(session)
        else:
            self.roles_due(session)  # Its member knows it from another node, which was ahead.

    def acked(self, acks: Sequence[tuple[SessionId, int]]) -> None:
        heard = self.heard
        for session, sequence in acks:
            newest = heard.get(session, -1)
            if newest >= sequence:
                self._acks[session] = sequence
                if newest == sequence:
                    del heard[session]
        if self._acks:
            self._turns.add(self._wake)

    def roles_changed(self, session: Session, index: LogIndex) -> None:
        self.roles_due(session)

    def release_requested(
        self, session: Session, slot: SlotIndex, term: Term, timeout_ms: int, reason: str
    ) -> None:
        self.ask(release_to_proto(session, slot, term, timeout_ms, reason))

    def closed(self, session: SessionId, cause: str, reason: str) -> None:
        self._acks.pop(session, None)
        self.heard.pop(session, None)
        self._roles_due.pop(session, None)
        told = member_pb2.Closed(session_id=session, cause=cause, reason=reason)
        self._put(self._lives, Response(closed=told))
        self._on_closed(session)

    def drill_requested(self, session: Session, kind: str, duration_ms: int, drill_id: str) -> None:
        asked = member_pb2.DrillRequested(
            session_id=session.id,
            kind=kind,
            duration=duration_to_proto(duration_ms),
            drill_id=drill_id,
        )
        self._put(self._asks, Response(drill_requested=asked))

    def redirected(self, endpoints: Sequence[str]) -> None:
        """Both the node and its server say so; once is enough."""
        if self._redirected:
            return
        self._redirected = True
        self._put(self._asks, Response(redirect=member_pb2.Redirect(endpoints=endpoints)))

    def hung_up(self) -> None:
        """The stream is over. Lets go of whom it would tell, who knows this outbox, too."""
        self._on_overflow, self._on_closed = lambda: None, lambda session: None

    # ---- from the service ----

    def expect(self, session: SessionId) -> None:
        """This session begins when its member's last one has ended; then say so."""
        self._expected.add(session)

    def begin(self, session: Session) -> None:
        self._expected.discard(session.id)
        self._put(self._lives, Response(opened=opened_to_proto(session, self._heartbeat_ms)))
        self.roles_due(session)

    def roles_due(self, session: Session) -> None:
        self._roles_due[session.id] = session
        self._wake()

    def roles_known(self, session: Session) -> None:
        """Its member has just shown that it knows how things are now."""
        self._roles_due.pop(session.id, None)

    def ask(self, asked: member_pb2.ReleaseRequested) -> None:
        self._put(self._asks, Response(release_requested=asked))

    def refused(self, wish: member_pb2.Open, error: CoordError) -> None:
        told = member_pb2.OpenFailed(
            group=wish.group[:TEXT_MAX],
            member=wish.member[:TEXT_MAX],
            reason=error.reason,
            message=error.message,
            request_id=wish.request_id[:TEXT_MAX],
        )
        self._put(self._lives, Response(open_failed=told))

    def _put(self, queue: deque[Response], response: Response) -> None:
        if self.overflowed:
            return
        if len(self._lives) + len(self._asks) >= self._waiting_max:
            self.overflowed = True
            self._lives.clear()
            self._asks.clear()
            self._on_overflow()
            return
        queue.append(response)
        self._wake()

    # ---- to the client ----

    def _wake(self) -> None:
        self._ready.set()

    async def write_all(self, write: Callable[[bytes], Awaitable[None]]) -> None:
        """Writes messages one at a time, until `finish` was called and none is left."""
        while True:
            self._ready.clear()
            while (response := self.take()) is not None:
                self._writing = True
                await write(response.SerializeToString())
                self._writing = False
            if self._finishing:
                return
            await self._ready.wait()

    def finish(self) -> None:
        self._finishing = True
        self._wake()

    @property
    def waiting(self) -> bool:
        """Something was not written yet."""
        return bool(self._writing or self._acks or self._roles_due or self._lives or self._asks)

    def take(self) -> Response | None:
        """The next message, most urgent first, as true as at this moment. None: nothing is left."""
        if self._acks:
            response = Response()
            add = response.acks.acks.add
            for session_id, sequence in self._acks.items():
                add(session_id=session_id, sequence=sequence)
            self._acks.clear()
        elif self._lives:
            response = self._lives.popleft()
        elif self._roles_due:
            session = self._roles_due.pop(next(iter(self._roles_due)))
            response = Response(roles=self._roles.encode(session))
        elif self._asks:
            response = self._asks.popleft()
        else:
            return None
        response.header.CopyFrom(self._headers.now())
        return response


def opened_to_proto(session: Session, heartbeat_ms: int) -> member_pb2.Opened:
    """`heartbeat_ms` as configured; 0, or more than a third of the lease: a third of the lease, so
    that two heartbeats in a row may be lost."""
    third_ms = session.ttl_ms // 3
    return member_pb2.Opened(
        group=session.group,
        member=session.member,
        session_id=session.id,
        resume_token=session.id,
        lease=duration_to_proto(session.ttl_ms),
        heartbeat=duration_to_proto(min(heartbeat_ms or third_ms, third_ms)),
        max_clock_drift_ppm=session.drift_ppm,
    )


def overflow() -> TooMuch:
    return TooMuch(
        "this connection is read too slowly: more news waited than a node keeps; connect again, "
        "the sessions go on"
    )
