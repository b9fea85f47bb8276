"""A member's gRPC streams: a main one, and spare ones on other paths in case the main one is slow.

A session is not bound to a stream. The node that receives its heartbeat serves it from then on. So
streams can be replaced here, and the only effect on the lease tracker is an early heartbeat.
"""

import asyncio
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass
from typing import TypeAlias

import grpc
import grpc.aio

from coord.api.v1 import member_pb2, member_pb2_grpc
from coord.client.failsafe.addresses import Addresses
from coord.client.failsafe.links import Answer, GrpcLinks, Links
from coord.client.transport import hedging
from coord.client.transport.pool import ChannelPool
from coord.errors import CoordError, Unavailable
from coord.logqueue import sdk_logger
from coord.ports import MemberMs

log = sdk_logger("coord.client.stream")

UNSENT_MAX = 256
"""Maximum messages queued for a node. A member sends a few per second, so a full queue means that
the node is unusable and the stream is dropped."""
SPARE_IDLE_MS = 10_000
"""Spare streams are checked after one to two times this long. Those that have been unused for this
long are closed, unless they are among the ones that a member keeps."""
SPARES_MAX = 8
"""A further spare stream replaces the oldest."""
SLOW_LEASES = 2
"""After a late answer, silence counts as slowness for this many leases, not as a dead path."""
OVERLOAD_SHARE = 20
"""If a timer is late by the lease divided by this, the member's own process is the slow part."""
TURN_SHARE = 10
"""A member whose process has too many unanswered attempts waits for the lease divided by this."""
LAST_CHANCE_SHARE = 6
"""With only the lease divided by this left, a member stops waiting for its turn at other nodes."""
NEVER_MS = -(1 << 62)
READ_S = 0.01
"""Time within which a reply that has arrived is read, unless this process is busy."""


SessionCall: TypeAlias = (
    "grpc.aio.StreamStreamCall[member_pb2.SessionRequest, member_pb2.SessionResponse]"
)
OnMessage: TypeAlias = "Callable[[SessionStream, member_pb2.SessionResponse], None]"
OnEnd: TypeAlias = "Callable[[SessionStream, CoordError | None], None]"


class StreamFactory(ChannelPool):
    """Channels that carry Session streams."""

    spares = 2
    """If all members of a failed node first had to open connections and streams, that could outlast
    their leases."""
    unanswered = hedging.Unanswered()
    """Shared by the whole process."""

    def stream(self, endpoint: str, on_message: "OnMessage", on_end: "OnEnd") -> "SessionStream":
        return SessionStream(self, endpoint, on_message, on_end)

    def spare_endpoints(self) -> list[str]:
        """Where idle streams may lead, best first."""
        directory = self.directory
        names = [one for one in self.endpoints if directory.is_configured(one)]
        usable = [one for one in names if one not in directory.removed]
        return sorted(usable, key=self.is_connected, reverse=True)

    def spare_check_ms(self) -> int:
        """Random, so that the members do not all connect to a restarted node at once."""
        return int(SPARE_IDLE_MS * (1 + self._rng.fraction()))

    def failsafe_links(
        self, group: str, member: str, addresses: Addresses, answer: Answer
    ) -> Links:
        """A member's connections to the other members of its group."""
        return GrpcLinks(group, member, addresses, self._rng, answer)


class SessionStream:
    """One MemberService.Session call, with a send queue, a writer task and a reader task."""

    def __init__(
        self,
        pool: StreamFactory,
        endpoint: str,
        on_message: OnMessage,
        on_end: OnEnd,
        unsent_max: int = UNSENT_MAX,
    ) -> None:
        self.endpoint = endpoint
        self._on_message = on_message
        self._on_end = on_end
        self._unsent: asyncio.Queue[member_pb2.SessionRequest] = asyncio.Queue(unsent_max)
        self._pool = pool
        channel = self._channel = pool.channel(endpoint)
        stub = member_pb2_grpc.MemberServiceStub(channel)
        call = stub.Session(metadata=pool.metadata(endpoint))
        self._call: SessionCall | None = call
        """None once it has ended: gRPC keeps the connection open as long as this object exists."""
        pool.keep_open(channel)
        self._writing = asyncio.create_task(self._write(call))
        self._reading = asyncio.create_task(self._read(call))

    def put(self, request: member_pb2.SessionRequest) -> None:
        try:
            self._unsent.put_nowait(request)
        except asyncio.QueueFull:
            self._cancel()

    def _cancel(self) -> None:
        if self._call is not None:
            self._call.cancel()

    @property
    def backlogged(self) -> bool:
        """Whether earlier messages are still waiting to be sent."""
        return not self._unsent.empty()

    def responsive_s(self) -> float:
        """How much longer the node counts as alive because it has just replied to other members on
        this connection."""
        return 0.0

    @property
    def connected(self) -> bool:
        return self._channel.get_state() is grpc.ChannelConnectivity.READY

    def discard_connection(self) -> None:
        """Makes the next stream to this endpoint use a new connection. This one continues."""
        self._pool.discard(self.endpoint, self._channel)

    def close(self) -> None:
        """Cancels the call without calling `on_end`."""
        self._on_end = _ignore_end
        self._cancel()

    async def wait_closed(self) -> None:
        await asyncio.wait({self._reading, self._writing})

    async def _write(self, call: SessionCall) -> None:
        try:
            while True:
                await call.write(await self._unsent.get())
        except (grpc.aio.BaseError, asyncio.InvalidStateError, asyncio.CancelledError):
            return  # The reader reports the error.

    async def _read(self, call: SessionCall) -> None:
        error: CoordError | None = None
        checked = None
        try:
            while isinstance(response := await call.read(), member_pb2.SessionResponse):
                header = response.header
                # The client may have moved to another cluster since the stream was opened.
                clusters = (header.cluster_id, header.cluster_uid, self._pool.cluster.identity)
                if clusters != checked or header.HasField("node_list"):
                    checked = clusters
                    self._pool.note_response(self.endpoint, header)
                self._on_message(self, response)
        except grpc.aio.AioRpcError as rpc_error:
            error = self._pool.note_failure(self.endpoint, rpc_error)
        except Unavailable as foreign:
            error = foreign
        except asyncio.CancelledError:
            pass  # gRPC's signal for a cancelled call; this task itself is never cancelled.
        except Exception:
            log.exception("a message from %s could not be handled", self.endpoint)
        finally:
            call.cancel()
            self._call = None
            self._writing.cancel()
            self._pool.release(self._channel)
            self._on_end(self, error)


def _ignore_end(stream: SessionStream, error: CoordError | None) -> None:
    pass


@dataclass(eq=False, slots=True)
class _Path:
    """A stream, and what was sent on it."""

    stream: SessionStream
    sequence: int = 0
    """Of the newest heartbeat."""
    sent_ms: MemberMs = MemberMs(0)
    silent_since_ms: MemberMs | None = None
    """When the first heartbeat was sent that no message has followed."""
    waiting: bool = False
    """The node has sent Waiting since its last acknowledgement."""
    answered: bool = False
    """Any message has arrived."""
    held: member_pb2.SessionRequest | None = None
    """A heartbeat to send as soon as a message arrives."""


class HedgedStreams:
    """Keeps a stream open to some node. While a heartbeat is unanswered, it searches for a better
    path: it sends further ones to each other node in turn, and then on new connections. The first
    path that answers becomes the main one. `hedging` has the timing.

    Hedging adds to the nodes' load, so the search is postponed where it is unlikely to help: while
    this process is running late and may have unread replies, while the node says that it is
    waiting, and while it is busy but still replies to other members. Without these exceptions,
    hedging slowed busy nodes so much that thousands of members lost their leases.
    """

    def __init__(
        self,
        pool: StreamFactory,
        *,
        on_message: Callable[[member_pb2.SessionResponse], None],
        on_connected: Callable[[], None],
        on_error: Callable[[CoordError], None],
        on_hedge: Callable[[], None],
        lease: Callable[[], hedging.Lease | None],
    ) -> None:
        """`on_connected` is called for each new main stream, to resend unanswered requests.
        `on_hedge` must send a heartbeat with `hedge`."""
        self._pool = pool
        self._on_message = on_message
        self._on_connected = on_connected
        self._on_error = on_error
        self._on_hedge = on_hedge
        self._lease = lease
        self._main: _Path | None = None
        self._spares: list[_Path] = []
        """Oldest first."""
        self._search: asyncio.TimerHandle | None = None
        """The next step of the search. Set while a heartbeat is unanswered."""
        self._attempts = 0
        self._postponed = False
        self._tried: set[str] = set()
        """The endpoints tried in this round of the search."""
        self._latest_start_ms = 0
        self._slow_until_ms = MemberMs(0)
        self._recovering_until_ms: int = NEVER_MS
        """After an outage, the nodes get one lease to catch up before the next search."""
        self._roles_mark = 0
        """Identifies the last Roles message received, so that a new node need not resend it."""
        self._lease_ms = 0
        self._returning: _Path | None = None
        """The spare stream to this member's preferred node."""
        self._check_spares_ms: int = NEVER_MS
        self._retry: asyncio.TimerHandle | None = None
        self._partition_until_ms = MemberMs(0)
        self._closed = False

    def connect(self) -> None:
        """Opens the main stream, now or as soon as a node's backoff has ended."""
        self._retry = None
        if self._closed or self._main is not None:
            return
        now, lease = self._now(), self._lease()
        endpoint, wait_ms = self._pick(now)
        if lease is not None and self._is_full(endpoint):
            slack_ms = lease.ends_ms - lease.length_ms // 2 - now
            wait_ms = max(wait_ms, min(lease.length_ms // TURN_SHARE, slack_ms))
        if wait_ms:
            self._retry = asyncio.get_running_loop().call_later(wait_ms / 1000, self.connect)
            return
        self._main = self._open(endpoint)
        self._count_attempt(self._main.stream, new=False)
        self._on_connected()

    def send(self, request: member_pb2.SessionRequest, *, hedge: bool = False) -> None:
        """Drops the request if there is no stream; `on_connected` resends it later."""
        now, main = self._now(), self._main
        if now < self._partition_until_ms or main is None:
            return
        if not request.HasField("beats"):
            main.stream.put(request)
            return
        if hedge:
            if path := self._next_path(main, now):
                endpoint = path.stream.endpoint
                new = endpoint == main.stream.endpoint or not self._pool.is_connected(endpoint)
                self._count_attempt(path.stream, new=new)
                self._send_heartbeat(path, request, now)
            return
        self._expect_ack(now)
        if self._should_hold(main, now):
            main.held = request
            return
        self._send_heartbeat(main, request, now)
        if not self._attempts:
            preferred = self._pool.endpoints.preferred_to_retry(main.stream.endpoint, now)
            if preferred is not None:
                self._returning = self._working_path(preferred) or self._open_spare(preferred)
                self._send_heartbeat(self._returning, request, now)

    def switch_node(self) -> None:
        """Marks the main stream's node as failed and continues with another."""
        if self._main is not None:
            stream, self._main = self._main.stream, None
            self._pool.endpoints.mark_failed(stream.endpoint, self._now())
            if len(self._pool.endpoints) == 1:
                stream.discard_connection()
            self._pool.unanswered.discard(stream)
            stream.close()
            self._replace_main()

    def simulate_partition(self, for_ms: int) -> None:
        """For drills: drops all messages in both directions for `for_ms`."""
        self._partition_until_ms = self._now() + for_ms
        asyncio.get_running_loop().call_later(for_ms / 1000, self._end_partition)

    def _end_partition(self) -> None:
        if self._main is not None:
            self._on_connected()

    async def close(self) -> None:
        self._closed = True
        self._end_search()
        if self._retry is not None:
            self._retry.cancel()
        streams = [path.stream for path in self._paths()]
        self._main, self._spares = None, []
        for stream in streams:
            self._pool.unanswered.discard(stream)
            stream.close()
        for stream in streams:
            await stream.wait_closed()

    # The search.

    def _expect_ack(self, sent_ms: MemberMs) -> None:
        if self._search is None and (lease := self._lease()) is not None:
            self._lease_ms = lease.length_ms  # A session that was handed over gets no Opened.
            first_ms = hedging.first_attempt_ms(lease, sent_ms, len(self._pool.endpoints))
            self._latest_start_ms = hedging.latest_start_ms(lease, first_ms)
            self._schedule(first_ms, lease)

    def _schedule(self, at_ms: int, lease: hedging.Lease) -> None:
        if self._search is not None:
            self._search.cancel()
        now = self._now()
        if now < lease.ends_ms <= at_ms:
            at_ms = hedging.next_attempt_ms(lease, lease.ends_ms, 0, len(self._pool.endpoints))
        wait_ms = max(0, at_ms - now)
        loop = asyncio.get_running_loop()
        self._search = loop.call_later(wait_ms / 1000, self._search_on, now + wait_ms)

    def _search_on(self, due_ms: int) -> None:
        now, lease = max(self._now(), due_ms), self._lease()
        if lease is None:
            self._end_search()
            return
        if wait_ms := self._patience_ms(lease, now, now - due_ms):
            self._postponed = True
            self._schedule(now + wait_ms, lease)
            return
        self._attempts += 1
        endpoints = len(self._pool.endpoints)
        self._schedule(hedging.next_attempt_ms(lease, now, self._attempts, endpoints), lease)
        self._on_hedge()

    def _patience_ms(self, lease: hedging.Lease, now: int, late_ms: int) -> int:
        """How much longer to wait before the next attempt."""
        if now < self._recovering_until_ms:
            return self._recovering_until_ms - now
        if self._main is None or now >= lease.ends_ms:
            return 0
        untried = self._untried(self._main)
        if not self._available(untried) and (
            (untried and not self._is_last_chance())
            or self._is_full(self._main.stream.endpoint, new=True)
        ):
            return lease.length_ms // TURN_SHARE
        if (self._attempts or self._postponed) and late_ms <= lease.length_ms // OVERLOAD_SHARE:
            late_ms = 0  # Replies have been read meanwhile, and a busy process is always late.
        if self._attempts:
            return late_ms
        left_ms = max(0, self._latest_start_ms - now)
        if self._main.waiting or now < self._slow_until_ms:
            return left_ms
        wait_ms = max(late_ms, int(self._main.stream.responsive_s() * 1000))
        return min(left_ms, wait_ms) if wait_ms > READ_S * 1000 else 0

    def _end_search(self) -> None:
        if self._search is not None:
            self._search.cancel()
        self._search, self._attempts, self._postponed = None, 0, False
        self._tried.clear()

    def _next_path(self, main: _Path, now: MemberMs) -> _Path | None:
        """Prefers streams that are open, and replaces a connection only if it has been silent."""
        endpoints, own = self._pool.endpoints, main.stream.endpoint
        if available := self._available(self._untried(main)):
            working = filter(self._working_path, available)
            endpoint = next(working, self._pick(now, set(endpoints) - set(available))[0])
            self._tried.add(endpoint)
        else:
            connecting = {one.stream.endpoint for one in self._spares if not one.stream.connected}
            if (self._tried and self._tried <= connecting) or self._is_full(own, new=True):
                return None  # No new connection is accepted, so a further one would only wait too.
            endpoint = own
            self._tried.clear()
        if len(endpoints) > 1 and (path := self._working_path(endpoint)):
            return path
        for path in self._paths():
            if path.stream.endpoint == endpoint:
                path.stream.discard_connection()
        return self._open_spare(endpoint)

    def _working_path(self, endpoint: str) -> _Path | None:
        paths = [path for path in self._paths() if path.stream.endpoint == endpoint]
        slow = paths and self._now() < self._slow_until_ms
        return next((path for path in paths if slow or path.silent_since_ms is None), None)

    def _untried(self, main: _Path) -> list[str]:
        tried = {main.stream.endpoint, *self._tried}
        return [name for name in self._pool.endpoints if name not in tried]

    def _available(self, endpoints: Sequence[str]) -> list[str]:
        """Those without too many unanswered attempts. A turn at a connected node comes sooner than
        a handshake with another, unless that node has failed too."""
        if not (free := [name for name in endpoints if not self._is_full(name)]):
            return []
        connected = [name for name in endpoints if self._needs_no_handshake(name)]
        if set(connected) - set(free) and not self._is_last_chance():
            return [name for name in free if name in connected]
        return [name for name in free if name in connected or not self._is_full(name, new=True)]

    def _needs_no_handshake(self, endpoint: str) -> bool:
        """A silent stream is replaced together with its connection."""
        has_stream = any(path.stream.endpoint == endpoint for path in self._paths())
        works = not has_stream or self._working_path(endpoint) is not None
        return works and self._pool.is_connected(endpoint)

    def _is_last_chance(self) -> bool:
        lease = self._lease()
        return lease is None or lease.ends_ms - self._now() <= lease.length_ms // LAST_CHANCE_SHARE

    def _is_full(self, endpoint: str, *, new: bool = False) -> bool:
        return self._pool.unanswered.is_full(endpoint, self._pool.clock.engine_s(), new=new)

    def _count_attempt(self, stream: SessionStream, *, new: bool) -> None:
        lease = self._lease()
        for_ms = lease.length_ms if lease else 0
        if len(self._pool.endpoints) == 1:
            for_ms //= TURN_SHARE  # The next connection may lead to another node.
        until_s = self._pool.clock.engine_s() + for_ms / 1000
        self._pool.unanswered.add(stream, stream.endpoint, new=new, until_s=until_s)

    # Streams.

    def _now(self) -> MemberMs:
        return self._pool.clock.member_ms()

    def _pick(self, now: MemberMs, avoid: Collection[str] = ()) -> tuple[str, int]:
        """As `Endpoints.pick`, but a node that is connected comes before one that is not."""
        endpoints = self._pool.endpoints
        skipped = {*avoid, *(name for name in endpoints if not self._pool.is_connected(name))}
        endpoint, wait_ms = endpoints.pick(now, skipped)
        return endpoints.pick(now, avoid) if wait_ms or endpoint in skipped else (endpoint, 0)

    def _lease_has_ended(self, now: int) -> bool:
        return (lease := self._lease()) is not None and now >= lease.ends_ms

    def _paths(self) -> list[_Path]:
        return [self._main, *self._spares] if self._main else list(self._spares)

    def _path_of(self, stream: SessionStream) -> _Path | None:
        return next((path for path in self._paths() if path.stream is stream), None)

    def _open(self, endpoint: str) -> _Path:
        for path in [path for path in self._spares if path.stream.endpoint == endpoint]:
            if self._is_dead(path):
                path.stream.discard_connection()
                self._close_spare(path)
        return _Path(self._pool.stream(endpoint, self._handle_response, self._handle_end))

    def _open_spare(self, endpoint: str) -> _Path:
        path = self._open(endpoint)
        self._spares.append(path)
        if len(self._spares) > SPARES_MAX:
            self._close_spare(self._spares[0])
        return path

    def _close_spare(self, path: _Path) -> None:
        self._spares.remove(path)
        self._pool.unanswered.discard(path.stream)
        if not path.stream.connected:
            path.stream.discard_connection()  # Otherwise gRPC would go on connecting.
        path.stream.close()

    def _is_dead(self, path: _Path) -> bool:
        now, since_ms = self._now(), path.silent_since_ms
        silent = since_ms is not None and now - since_ms > self._lease_ms // 2
        return silent and now >= self._slow_until_ms

    def _should_hold(self, path: _Path, now: MemberMs) -> bool:
        """Whether the next heartbeat waits for an answer to the last. A node that is busy with new
        streams or has stalled would have to read and acknowledge both. At most every second one
        is held, because a node may drop heartbeats when the leader changes."""
        if path.silent_since_ms is None or path.held is not None:
            return False
        lease = self._lease()
        return (
            lease is not None and not lease.failsafe and (not path.answered or now >= lease.ends_ms)
        )

    def _send_heartbeat(
        self, path: _Path, request: member_pb2.SessionRequest, now: MemberMs
    ) -> None:
        for heartbeat in request.beats.beats:
            heartbeat.roles_mark, path.sequence = self._roles_mark, heartbeat.sequence
        # Waiting costs as much as an acknowledgement, and tells a patient member nothing new.
        patient = path.waiting or now < self._slow_until_ms
        # In a long outage, only Waiting shows that a connection need not be replaced.
        long_outage = self._lease_has_ended(now - self._lease_ms)
        request.beats.accept_waiting = long_outage or not (patient or self._attempts)
        path.sent_ms, path.held = now, None
        if path.silent_since_ms is None:
            path.silent_since_ms = now
        path.stream.put(request)

    def _make_main(self, path: _Path) -> None:
        self._spares.remove(path)
        self._pool.unanswered.discard(path.stream)
        if self._main is not None:
            self._main.held = None
            self._spares.append(self._main)
        self._main, self._returning = path, None

    def _replace_main(self) -> None:
        if usable := [path for path in self._spares if not self._is_dead(path)]:
            self._make_main(min(usable, key=self._rank))
            self._on_connected()
        else:
            self.connect()

    def _rank(self, path: _Path) -> tuple[bool, bool, int]:
        """Lowest is best."""
        order = [*self._pool.endpoints, path.stream.endpoint].index(path.stream.endpoint)
        return path.silent_since_ms is not None, not path.stream.connected, order

    def _handle_response(self, stream: SessionStream, response: member_pb2.SessionResponse) -> None:
        now, path = self._now(), self._path_of(stream)
        if now < self._partition_until_ms or path is None:
            return
        since_ms, path.silent_since_ms = path.silent_since_ms, None
        if path is self._main and since_ms is not None and now - since_ms > self._lease_ms // 6:
            self._slow_until_ms = now + SLOW_LEASES * self._lease_ms
        kind = response.WhichOneof("kind")
        path.answered, path.waiting = True, path.waiting or kind == "waiting"
        if path.held is not None:
            self._send_heartbeat(path, path.held, now)
        if kind == "waiting":
            return
        if kind == "redirect":
            self._handle_redirect(path, response.redirect.endpoints)
            return
        if kind != "open_failed":  # A node that keeps refusing keeps its growing backoff.
            self._pool.endpoints.mark_healthy(stream.endpoint)
        if kind == "opened":
            self._lease_ms = response.opened.lease.ToMilliseconds()
        if kind in ("acks", "opened"):
            self._pool.endpoints.cluster.stay_until(now + self._lease_ms)
        was_main = path is self._main
        late = kind == "acks" and self._lease_has_ended(now)
        if late and now > self._recovering_until_ms + self._lease_ms:
            self._recovering_until_ms = now + self._lease_ms
        if kind in ("roles", "opened"):
            self._roles_mark = response.roles.mark
        elif kind in ("acks", "closed"):
            self._handle_answer(path, now)
        self._on_message(response)
        if late and path is self._main and not was_main:
            self._on_connected()  # The releases went to the old path.
        acks = response.acks.acks
        if acks and path is self._main and acks[-1].sequence < path.sequence:
            self._expect_ack(path.sent_ms)

    def _handle_answer(self, path: _Path, now: MemberMs) -> None:
        """A heartbeat has reached the leader on this path."""
        path.waiting = False
        self._pool.unanswered.discard(path.stream)
        main = self._main
        if main is not None and path is not main:
            returns = path is self._returning and now - path.sent_ms <= self._lease_ms // 6
            if not (self._attempts or returns):
                return  # A late answer.
            self._pool.endpoints.postpone(main.stream.endpoint)
            self._make_main(path)
        self._end_search()
        if now >= self._check_spares_ms and path is self._main:
            self._check_spares_ms = now + self._pool.spare_check_ms()
            # Handshakes that can wait must not compete with the attempts of any member.
            if now >= self._slow_until_ms and not self._pool.unanswered.any(
                self._pool.clock.engine_s()
            ):
                self._check_spares(path, now)

    def _check_spares(self, main: _Path, now: MemberMs) -> None:
        """Keeps one idle stream to each of the best other nodes."""
        others = [name for name in self._pool.spare_endpoints() if name != main.stream.endpoint]
        missing = others[: self._pool.spares]
        for spare in self._spares[::-1]:
            unused = now - spare.sent_ms > SPARE_IDLE_MS
            if unused and spare.silent_since_ms is not None:
                spare.stream.discard_connection()  # A new stream on it would seem to work.
                self._close_spare(spare)
            elif spare.stream.endpoint in missing:
                missing.remove(spare.stream.endpoint)
            elif unused:
                self._close_spare(spare)
        for endpoint in missing:
            self._open_spare(endpoint)

    def _handle_redirect(self, path: _Path, endpoints: Sequence[str]) -> None:
        """The node is shutting down. Its stream becomes a spare, because acks may still arrive."""
        now, leaving = self._now(), path.stream.endpoint
        self._pool.endpoints.mark_leaving(leaving, endpoints, now)
        if path is self._main:
            other, wait_ms = self._pick(now, (leaving,))
            if not wait_ms and other != leaving:
                self._make_main(self._working_path(other) or self._open_spare(other))
                self._on_connected()

    def _handle_end(self, stream: SessionStream, error: CoordError | None) -> None:
        now, path, main = self._now(), self._path_of(stream), self._main
        self._pool.endpoints.mark_failed(stream.endpoint, now)
        self._pool.unanswered.discard(stream)
        if path is None:
            return
        if path is main:
            self._main = None
            if not stream.connected and any(map(self._pool.is_connected, self._pool.endpoints)):
                stream.discard_connection()  # Otherwise gRPC would go on connecting.
            if error is not None:
                self._on_error(self._pool.endpoints.cluster.verdict(now) or error)
            self._replace_main()
            return
        self._close_spare(path)
        lease = self._lease()
        if self._attempts and main and lease and now < lease.ends_ms and self._untried(main):
            self._schedule(now, lease)  # This attempt has failed, so the next need not wait.
