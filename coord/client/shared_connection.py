"""Many members of one process, over one connection.

A node's work is in messages, not in heartbeats: a hundred in one cost it about as much as one. So
what members of a company have to say in the same moment travels together, and they are brought into
step when they say it one by one. Each still has its own session, its own lease and its own choice
of a node.
"""

import asyncio
from collections.abc import Sequence
from typing import Any, Final

from coord.api.v1 import member_pb2
from coord.client.aio import Member
from coord.client.channel import Tls, endpoints_or_default
from coord.client.stream import ChannelPool, OnEnd, OnMessage, SessionStream
from coord.errors import CoordError, Rejected, TooMuch
from coord.ports import Clock, RandomSource
from coord.system import SystemClock, SystemRandomSource

UNSENT_MAX: Final = 20_000
"""Messages: all members may join, or let go of many slots, at once."""
BEHIND_S: Final = 0.01
"""At least, until it is looked again whether a slow connection has taken what it was given."""
ANSWERING: Final = 3
"""Gathering times: a node that answers nobody for so long is not just busy."""
GATHER_SHARE: Final = 10
"""Heartbeats wait for others for this part of the shortest interval between two. Their leases run
from when they were due: that much of a lease is lost, and no more."""


STEP_EVERY: Final = 90
"""Gathering times, nine heartbeats, from one look at whether members are in step to the next."""
SCATTERED: Final = 3
"""So many messages for one heartbeat of all who share a connection are too many."""


class SharedConnection:
    """Makes members that share a connection. They must live in one event loop.

    company = coord.SharedConnection(endpoints=["10.0.0.1:7101", "10.0.0.2:7101"])
    async with company.member("payments", "gateway-1"), company.member("orders", "worker-1"):
        ...
    """

    def __init__(
        self,
        *,
        endpoints: Sequence[str] | None = None,
        tls: Tls | None = None,
        token: str | None = None,
        clock: Clock | None = None,
        rng: RandomSource | None = None,
    ) -> None:
        """As for a `Member`."""
        self._said: dict[str, Any] = {
            "tls": tls,
            "token": token,
            "clock": clock or SystemClock(),
            "rng": rng or SystemRandomSource(),
        }
        self._endpoints = endpoints_or_default(endpoints)
        self._lines: dict[str, _Line] = {}
        self.gather_s = 0.0
        """How long heartbeats wait for others; 0: no session has told an interval yet."""
        self.said = 0
        """Messages with heartbeats, since it was looked last."""
        self._look: asyncio.TimerHandle | None = None
        self._together = True
        self._nodes: ChannelPool | None = None
        self._members: dict[Member, None] = {}

    def member(self, group: str, member: str, **options: Any) -> Member:
        """A `Member` with the company's connections. `options` are all of a Member's others."""
        made = Member(group, member, endpoints=self._endpoints, **self._said, **options)
        made.pool_factory = lambda: self._join(made)
        return made

    def _join(self, member: Member) -> ChannelPool:
        if self._nodes is None:
            self._nodes = ChannelPool(self._endpoints, **self._said)
        self._members[member] = None
        return _Shared(self, member, self._endpoints, **self._said)

    async def leave(self, member: Member) -> None:
        """It has closed its streams."""
        self._members.pop(member, None)
        if not self._members and self._nodes is not None:
            if self._look is not None:
                self._look.cancel()
                self._look = None
            nodes, self._nodes = self._nodes, None
            await nodes.close()

    def gather(self, interval_s: float) -> None:
        """A member has been told how often to send heartbeats."""
        self.gather_s = min(self.gather_s or interval_s, interval_s / GATHER_SHARE)
        if self._look is None and self._nodes is not None:
            self._look_later()

    def _look_later(self) -> None:
        loop = asyncio.get_running_loop()
        self._look = loop.call_later(STEP_EVERY * self.gather_s, self._keep_step)

    def _keep_step(self) -> None:
        said, self.said = self.said, 0
        if said > SCATTERED * len(self._lines) * STEP_EVERY // GATHER_SHARE:
            for member in self._members:
                member.send_heartbeat()
        self._look_later()

    def stream(self, endpoint: str, on_message: OnMessage, on_end: OnEnd) -> SessionStream:
        assert self._nodes is not None
        if not self._together:
            return SessionStream(self._nodes, endpoint, on_message, on_end)
        line = self._lines.get(endpoint)
        if line is None:
            line = self._lines[endpoint] = _Line(self, self._nodes, endpoint)
        return _Seat(line, on_message, on_end)

    def ended(self, line: "_Line", error: CoordError | None) -> None:
        if self._lines.get(line.endpoint) is line:
            del self._lines[line.endpoint]
        if isinstance(error, Rejected) and not isinstance(error, TooMuch):
            # One of them says what no node takes. It shall not cost the others their connection
            # again and again. Whatever else ends a stream says nothing of what was on it.
            self._together = False


class _Shared(ChannelPool):
    """The nodes as one member sees them: which are well is its own opinion."""

    def __init__(
        self, company: SharedConnection, member: Member, endpoints: Sequence[str], **said: Any
    ) -> None:
        super().__init__(endpoints, **said)
        self._company, self._member = company, member

    def stream(self, endpoint: str, on_message: OnMessage, on_end: OnEnd) -> SessionStream:
        return self._company.stream(endpoint, on_message, on_end)

    async def close(self) -> None:
        await self._company.leave(self._member)


class _Line:
    """One stream to one node, and who sits at it."""

    def __init__(self, company: SharedConnection, nodes: ChannelPool, endpoint: str) -> None:
        self.endpoint = endpoint
        self.seats: dict[_Seat, None] = {}
        self._company = company
        self._joining: dict[tuple[str, str], _Seat] = {}
        self._wishes: dict[str, _Seat] = {}
        """By their request ids, which only a refusal names."""
        self._sessions: dict[bytes, _Seat] = {}
        self._beats: dict[bytes, member_pb2.Beat] = {}
        """Each session's newest. They wait here, not in the stream: where a connection is slow, old
        heartbeats in front of new ones would have them all arrive too late."""
        self._timer: asyncio.TimerHandle | None = None
        self._gather_s = 0.0
        """At first: members that have lost another line come here in one go, and have waited."""
        self.answered_s = 0.0
        """When the last heartbeats were acknowledged, by the loop's clock."""
        self.stream = SessionStream(nodes, endpoint, self._heard, self._ended, UNSENT_MAX)

    def put(self, seat: "_Seat", request: member_pb2.SessionRequest) -> None:
        kind = request.WhichOneof("kind")
        if kind == "beats":
            urgent = False
            for beat in request.beats.beats:
                self._sessions[beat.session_id] = seat
                self._beats[beat.session_id] = beat
                urgent = urgent or bool(beat.taken)
            if urgent or not self._company.gather_s or len(self.seats) == 1:
                self._flush_if_read()
            elif self._timer is None:
                self._flush_in(self._gather_s)
                self._gather_s = self._company.gather_s
            return
        if kind == "open":
            wish = request.open
            self._wishes.pop(seat.wish, None)
            self._joining[wish.group, wish.member] = self._wishes[wish.request_id] = seat
            seat.wish = wish.request_id
        self._flush()
        self.stream.put(request)

    def _flush_in(self, wait_s: float) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = asyncio.get_running_loop().call_later(wait_s, self._flush_if_read)

    def _flush_if_read(self) -> None:
        if self.stream.backlogged:
            self._flush_in(max(self._company.gather_s, BEHIND_S))
        else:
            self._flush()

    def _flush(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        if self._beats:
            self._company.said += 1
            beats, self._beats = member_pb2.Beats(beats=self._beats.values()), {}
            self.stream.put(member_pb2.SessionRequest(beats=beats))

    def responsive_s(self) -> float:
        supposed_s = self.answered_s + ANSWERING * self._company.gather_s
        return max(0.0, supposed_s - asyncio.get_running_loop().time())

    def leave(self, seat: "_Seat") -> None:
        self._flush()
        self.seats.pop(seat, None)
        self._sessions = {one: who for one, who in self._sessions.items() if who is not seat}
        self._joining = {one: who for one, who in self._joining.items() if who is not seat}
        self._wishes = {one: who for one, who in self._wishes.items() if who is not seat}
        if not self.seats:
            self.stream.close()
            self._company.ended(self, None)

    def _ended(self, stream: SessionStream, error: CoordError | None) -> None:
        self._company.ended(self, error)
        if self._timer is not None:
            self._timer.cancel()
        seats, self.seats = self.seats, {}
        # Who was at fault cannot be told from here: each finds out by itself.
        told = error if len(seats) == 1 else None
        for seat in seats:
            seat.on_end(seat, told)

    def _heard(self, stream: SessionStream, response: member_pb2.SessionResponse) -> None:
        kind = response.WhichOneof("kind")
        match kind:
            case "acks":
                self.answered_s = asyncio.get_running_loop().time()
                told: dict[_Seat, list[member_pb2.Ack]] = {}
                for ack in response.acks.acks:
                    if (seat := self._sessions.get(ack.session_id)) is not None:
                        told.setdefault(seat, []).append(ack)
                for seat, acks in told.items():
                    own = member_pb2.SessionResponse(acks=member_pb2.Acks(acks=acks))
                    seat.on_message(seat, own)
                return
            case "redirect":
                for seat in list(self.seats):
                    seat.on_message(seat, response)
                return
            case "open_failed":
                found = self._wishes.get(response.open_failed.request_id)
            case "opened":
                begun = response.opened
                found = self._joining.get((begun.group, begun.member))
                if found is not None:
                    self._sessions[begun.session_id] = found
                self._company.gather(begun.heartbeat.ToMilliseconds() / 1000)
            case None:
                return
            case _:
                session = getattr(response, kind).session_id
                found = self._sessions.get(session)
                if kind == "closed":
                    self._sessions.pop(session, None)
        if found is not None:
            found.on_message(found, response)


class _Seat(SessionStream):
    """What a member takes for a stream of its own."""

    def __init__(self, line: _Line, on_message: OnMessage, on_end: OnEnd) -> None:
        self.endpoint = line.endpoint
        self.on_message, self.on_end = on_message, on_end
        self.wish = ""
        """The newest request id."""
        self._line = line
        line.seats[self] = None

    def put(self, request: member_pb2.SessionRequest) -> None:
        self._line.put(self, request)

    def responsive_s(self) -> float:
        return self._line.responsive_s()

    def close(self) -> None:
        self._line.leave(self)

    async def wait_closed(self) -> None:
        if not self._line.seats:
            await self._line.stream.wait_closed()
