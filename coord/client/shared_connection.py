"""Multiplexes the members of one process over one stream per node.

A node's cost is per message, not per heartbeat: a message with a hundred heartbeats costs about as
much as a message with one. So heartbeats that are due at about the same time are batched, and the
members' schedules are realigned when they drift apart. Each member still has its own session, lease
and choice of node.
"""

import asyncio
from collections.abc import Callable, Sequence
from typing import Any, Final, Unpack

from coord.api.v1 import member_pb2
from coord.client.aio import Member
from coord.client.callbacks.sequencer import Callback
from coord.client.member.options import Connector
from coord.client.member.session import MemberSession
from coord.client.runtime.loop_binding import LoopBinding
from coord.client.sync import MemberOptions
from coord.client.transport.blocking import BlockingCaller
from coord.client.transport.channel import Tls, Token
from coord.client.transport.directory import NodeDirectory
from coord.client.transport.hedging import Unanswered
from coord.client.transport.stream import GrpcStream, OnEnd, OnMessage, SessionStream, StreamFactory
from coord.errors import CoordError, Rejected, TooMuch, Unauthenticated, Unavailable
from coord.interfaces import Clock, RandomSource

UNSENT_MAX: Final = 20_000
"""Maximum queued messages per stream. All members may join, or release many slots, at once."""
BACKLOG_POLL_S: Final = 0.01
"""Minimum delay before a backlogged stream is checked again."""
RESPONSIVE_WINDOWS: Final = 3
"""A node that acknowledges nothing for this many batch windows is not merely busy."""
WINDOWS_PER_INTERVAL: Final = 10
"""The batch window is the shortest heartbeat interval divided by this. A lease counts from when its
heartbeat was due, so batching costs at most one window of it."""
ALIGN_EVERY_WINDOWS: Final = 90
"""Batch windows (nine heartbeat intervals) between checks that the members are aligned."""
BATCHES_PER_INTERVAL_MAX: Final = 3
"""More batches than this per stream and heartbeat interval trigger a realignment."""


class SharedConnection:
    """Creates members that share their connections. Those that are started at the same time must
    run in one event loop: in any other, `start` raises Conflict.

    shared = coord.SharedConnection(endpoints=["10.0.0.1:7101", "10.0.0.2:7101"])
    async with shared.member("payments", "gateway-1"), shared.member("orders", "worker-1"):
        ...
    """

    def __init__(
        self,
        *,
        endpoints: str | Sequence[str] | None = None,
        tls: Tls | None = None,
        token: Token | None = None,
        discover: bool | NodeDirectory = True,
        clock: Clock | None = None,
        rng: RandomSource | None = None,
        cluster: str = "",
        host_clock: str = "",
    ) -> None:
        """The arguments are those of `Member`."""
        self._shared = Multiplexer(endpoints, tls, token, discover, clock, rng, cluster, host_clock)

    def member(
        self,
        group: str,
        member: str,
        *,
        on_promote: Callback | None = None,
        on_demote: Callback | None = None,
        on_at_risk: Callback | None = None,
        **options: Unpack[MemberOptions],
    ) -> Member:
        """Creates a `Member` on these connections. `options` are its other keyword arguments."""
        shared = self._shared
        own: dict[str, Any] = {**options}
        return Member(
            group,
            member,
            endpoints=shared.endpoints,
            on_promote=on_promote,
            on_demote=on_demote,
            on_at_risk=on_at_risk,
            _build=lambda request, _, checked: MemberSession(request, shared, checked),
            **shared.pool_options,
            **own,
        )


class Multiplexer(Connector):
    """Connects its members through one pool, which is open while any of them is."""

    _is_kept = False
    """Whether streams stay open without members, as those of locks do."""

    def __init__(self, *arguments: Any, **keywords: Any) -> None:
        super().__init__(*arguments, **keywords)
        self._streams: dict[str, _MultiplexedStream] = {}
        self._batch_window_s = 0.0
        """How long a heartbeat waits for others; 0 until a session has reported its interval."""
        self._batches_sent = 0
        """Heartbeat batches sent since the last alignment check."""
        self._align_timer: asyncio.TimerHandle | None = None
        self._multiplex = True
        self._pool: StreamFactory | None = None
        self._members: dict[Callable[[], None], None] = {}
        """The `send_heartbeat` of each."""
        self._loop = LoopBinding("shared connection")

    def connect(self, send_heartbeat: Callable[[], None]) -> StreamFactory:
        self._loop.claim()
        if self._pool is None:
            self._pool = super().connect(send_heartbeat)
        self._members[send_heartbeat] = None
        return _MemberPool(self, send_heartbeat, self._pool)

    async def _detach(self, member: Callable[[], None]) -> None:
        """Detaches a member that has closed its streams. The last one closes the connections."""
        self._members.pop(member, None)
        if not self._members and not self._is_kept:
            await self._close_pool()

    async def _close_pool(self) -> None:
        if self._pool is not None:
            if self._align_timer is not None:
                self._align_timer.cancel()
                self._align_timer = None
            pool, self._pool = self._pool, None
            self._loop.release()
            await pool.close()

    def _note_heartbeat_interval(self, interval_s: float) -> None:
        """Fits the batch window to the heartbeat interval of a new session."""
        self._batch_window_s = min(
            self._batch_window_s or interval_s, interval_s / WINDOWS_PER_INTERVAL
        )
        if self._align_timer is None and self._pool is not None:
            self._schedule_alignment()

    def _schedule_alignment(self) -> None:
        loop = asyncio.get_running_loop()
        self._align_timer = loop.call_later(
            ALIGN_EVERY_WINDOWS * self._batch_window_s, self._align_heartbeats
        )

    def _align_heartbeats(self) -> None:
        batches, self._batches_sent = self._batches_sent, 0
        intervals = ALIGN_EVERY_WINDOWS // WINDOWS_PER_INTERVAL
        if batches > BATCHES_PER_INTERVAL_MAX * len(self._streams) * intervals:
            for send_heartbeat in self._members:
                send_heartbeat()
        self._schedule_alignment()

    def _stream(self, endpoint: str, on_message: OnMessage, on_end: OnEnd) -> SessionStream:
        assert self._pool is not None
        if not self._multiplex:
            return GrpcStream(self._pool, endpoint, on_message, on_end)
        shared = self._streams.get(endpoint)
        if shared is None:
            shared = self._streams[endpoint] = _MultiplexedStream(self, self._pool, endpoint)
        return _MemberStream(shared, on_message, on_end)

    def _keeps(self, shared: "_MultiplexedStream") -> bool:
        return self._is_kept and self._multiplex and self._streams.get(shared.endpoint) is shared

    def _forget(self, shared: "_MultiplexedStream") -> None:
        """Members that connect to its endpoint from now on get a new stream."""
        if self._streams.get(shared.endpoint) is shared:
            del self._streams[shared.endpoint]

    def _stream_ended(self, shared: "_MultiplexedStream", error: CoordError | None) -> None:
        self._forget(shared)
        if isinstance(error, Rejected) and not isinstance(error, TooMuch | Unauthenticated):
            # The node rejected one member's message. Give each member its own stream, so that this
            # one cannot keep breaking the others'. Other errors are unrelated to the messages sent.
            self._multiplex = False


class _MemberPool(StreamFactory):
    """One member's view of the shared pool. It tracks the health of the nodes by itself."""

    def __init__(
        self, connection: Multiplexer, member: Callable[[], None], shared: StreamFactory
    ) -> None:
        super().__init__(connection.endpoints, **connection.pool_options)
        self._connection, self._member, self._shared = connection, member, shared
        self.makes_calls = shared.makes_calls
        self.unanswered = Unanswered()  # One stream serves all members, so none has to wait.

    async def load_credentials(self, timeout_ms: int) -> None:
        await self._shared.load_credentials(timeout_ms)

    def _start_survey(self) -> asyncio.Task[None]:
        return self._shared._start_survey()

    async def call(self, *args: Any, **options: Any) -> Any:
        return await self._shared.call(*args, **options)

    def blocking_caller(self, first: str | None) -> BlockingCaller:
        return self._shared.blocking_caller(first)

    def is_connected(self, endpoint: str) -> bool:
        return self._shared.is_connected(endpoint)

    def stream(self, endpoint: str, on_message: OnMessage, on_end: OnEnd) -> SessionStream:
        return self._connection._stream(endpoint, on_message, on_end)

    async def close(self) -> None:
        await super().close()
        await self._connection._detach(self._member)


class _MultiplexedStream:
    """One stream to one node. Batches the members' heartbeats and routes replies to them."""

    def __init__(self, connection: Multiplexer, pool: StreamFactory, endpoint: str) -> None:
        self.endpoint = endpoint
        self.member_streams: dict[_MemberStream, None] = {}
        self._connection = connection
        self._by_member: dict[tuple[str, str], _MemberStream] = {}
        self._by_request_id: dict[str, _MemberStream] = {}
        """OpenFailed identifies its member only by the request id."""
        self._by_session: dict[bytes, _MemberStream] = {}
        self._heartbeats: dict[bytes, member_pb2.Beat] = {}
        """The newest unsent heartbeat of each session. They wait here instead of in the stream's
        queue: on a slow connection, old heartbeats ahead of new ones would make all of them
        late."""
        self._timer: asyncio.TimerHandle | None = None
        self._window_s = 0.0
        """0 for the first batch: members that lost another stream arrive together, and are already
        late."""
        self.last_ack_s = 0.0
        """When the last acknowledgement arrived, on the event loop's clock."""
        self.stream = GrpcStream(
            pool, endpoint, self._handle_response, self._handle_end, UNSENT_MAX
        )

    def put(self, member_stream: "_MemberStream", request: member_pb2.SessionRequest) -> None:
        kind = request.WhichOneof("kind")
        if kind == "beats":
            urgent = False
            for heartbeat in request.beats.beats:
                self._by_session[heartbeat.session_id] = member_stream
                self._heartbeats[heartbeat.session_id] = heartbeat
                changed = heartbeat.not_serving != member_stream.not_serving
                member_stream.not_serving = heartbeat.not_serving
                urgent = urgent or changed or bool(heartbeat.taken)
            if urgent or not self._connection._batch_window_s or len(self.member_streams) == 1:
                self._flush_unless_backlogged()
            elif self._timer is None:
                self._schedule_flush(self._window_s)
                self._window_s = self._connection._batch_window_s
            return
        if kind == "open":
            open_request = request.open
            self._by_request_id.pop(member_stream.request_id, None)
            self._by_member[open_request.group, open_request.member] = member_stream
            self._by_request_id[open_request.request_id] = member_stream
            member_stream.request_id = open_request.request_id
        elif kind == "close":
            self._by_session[request.close.session_id] = member_stream
        self._flush()
        self.stream.put(request)

    def _schedule_flush(self, wait_s: float) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = asyncio.get_running_loop().call_later(wait_s, self._flush_unless_backlogged)

    def _flush_unless_backlogged(self) -> None:
        if self.stream.backlogged:
            self._schedule_flush(max(self._connection._batch_window_s, BACKLOG_POLL_S))
        else:
            self._flush()

    def _flush(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        if self._heartbeats:
            self._connection._batches_sent += 1
            beats = member_pb2.Beats(beats=self._heartbeats.values(), accept_waiting=True)
            self._heartbeats = {}
            self.stream.put(member_pb2.SessionRequest(beats=beats))

    def responsive_s(self) -> float:
        until_s = self.last_ack_s + RESPONSIVE_WINDOWS * self._connection._batch_window_s
        return max(0.0, until_s - asyncio.get_running_loop().time())

    def discard_connection(self) -> None:
        self._connection._forget(self)
        self.stream.discard_connection()

    def leave(self, member_stream: "_MemberStream") -> None:
        self._flush()
        self.member_streams.pop(member_stream, None)
        tables: list[dict[Any, _MemberStream]]
        tables = [self._by_session, self._by_member, self._by_request_id]
        for table in tables:
            for key in [key for key, owner in table.items() if owner is member_stream]:
                del table[key]
        if self.unused:
            self.stream.close()
            self._connection._stream_ended(self, None)

    @property
    def unused(self) -> bool:
        return not self.member_streams and not self._connection._keeps(self)

    def _handle_end(self, stream: SessionStream, error: CoordError | None) -> None:
        self._connection._stream_ended(self, error)
        if self._timer is not None:
            self._timer.cancel()
        member_streams, self.member_streams = self.member_streams, {}
        # With several members, the one that caused a rejection is unknown. Each finds out on its
        # next stream.
        concerns_all = isinstance(error, Unavailable | Unauthenticated)
        reported = error if len(member_streams) == 1 or concerns_all else None
        for member_stream in member_streams:
            member_stream.on_end(member_stream, reported)

    def _handle_response(self, stream: SessionStream, response: member_pb2.SessionResponse) -> None:
        kind = response.WhichOneof("kind")
        match kind:
            case "acks":
                self.last_ack_s = asyncio.get_running_loop().time()
                acks_by_member: dict[_MemberStream, list[member_pb2.Ack]] = {}
                for ack in response.acks.acks:
                    if (member_stream := self._by_session.get(ack.session_id)) is not None:
                        acks_by_member.setdefault(member_stream, []).append(ack)
                for member_stream, acks in acks_by_member.items():
                    own = member_pb2.SessionResponse(acks=member_pb2.Acks(acks=acks))
                    own.acks.most_nodes_busy = response.acks.most_nodes_busy
                    own.acks.heartbeat_steps = response.acks.heartbeat_steps
                    # Several members would send more messages if each had its own pace.
                    own.acks.overloaded = response.acks.overloaded and len(self.member_streams) == 1
                    if own.acks.overloaded:
                        own.acks.election_reserve.CopyFrom(response.acks.election_reserve)
                    own.header.CopyFrom(response.header)
                    member_stream.on_message(member_stream, own)
                return
            case "redirect" | "waiting":
                for member_stream in list(self.member_streams):
                    member_stream.on_message(member_stream, response)
                return
            case "open_failed":
                target = self._by_request_id.get(response.open_failed.request_id)
            case "opened":
                opened = response.opened
                target = self._by_member.get((opened.group, opened.member))
                if target is not None:
                    self._by_session[opened.session_id] = target
                self._connection._note_heartbeat_interval(opened.heartbeat.ToMilliseconds() / 1000)
            case None:
                return
            case _:
                session = getattr(response, kind).session_id
                target = self._by_session.get(session)
                if kind == "closed":
                    self._by_session.pop(session, None)
        if target is not None:
            target.on_message(target, response)


class _MemberStream:
    """One member's share of a multiplexed stream, as a `SessionStream` of its own."""

    def __init__(self, shared: _MultiplexedStream, on_message: OnMessage, on_end: OnEnd) -> None:
        self.endpoint = shared.endpoint
        self.on_message, self.on_end = on_message, on_end
        self.request_id = ""
        """The id of the member's latest Open request."""
        self.not_serving = ""
        """As in the member's latest heartbeat."""
        self._shared = shared
        self._sent_s = 0.0
        shared.member_streams[self] = None

    def put(self, request: member_pb2.SessionRequest) -> None:
        self._sent_s = asyncio.get_running_loop().time()
        self._shared.put(self, request)

    @property
    def connected(self) -> bool:
        return self._shared.stream.connected

    def discard_connection(self) -> None:
        if self._shared.last_ack_s <= self._sent_s:  # Otherwise it works for other members.
            self._shared.discard_connection()

    def responsive_s(self) -> float:
        return self._shared.responsive_s()

    def close(self) -> None:
        self._shared.leave(self)

    async def wait_closed(self) -> None:
        if self._shared.unused:
            await self._shared.stream.wait_closed()
