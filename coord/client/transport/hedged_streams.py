"""Sends a member's messages on its main stream, and replaces that stream when another is better.

A session is not bound to a stream. The node that receives its heartbeat serves it from then on. So
streams can be replaced here, and the only effect on the lease tracker is an early heartbeat.
"""

import asyncio
from collections.abc import Callable, Sequence

from coord.api.v1 import member_pb2
from coord.client.lease.records import Lease
from coord.client.transport.path_search import NEVER_MS, PathSearch
from coord.client.transport.paths import Paths, StreamPath
from coord.client.transport.stream import SessionStream, StreamFactory
from coord.errors import CoordError
from coord.interfaces import MemberMs

SURVEY_POLL_MS = 200
SLOW_LEASES = 2
"""After a late answer, silence counts as slowness for this many leases, not as a dead path."""


class HedgedStreams:
    """Keeps a stream open to some node. While a heartbeat is unanswered, `PathSearch` chooses other
    paths for further ones. The first path that answers becomes the main one."""

    def __init__(
        self,
        pool: StreamFactory,
        *,
        on_message: Callable[[member_pb2.SessionResponse], None],
        on_connected: Callable[[], None],
        on_error: Callable[[CoordError], None],
        on_hedge: Callable[[], None],
        lease: Callable[[], Lease | None],
    ) -> None:
        """`on_connected` is called for each new main stream, to resend unanswered requests.
        `on_hedge` must send a heartbeat with `hedge`."""
        self._pool = pool
        self._on_message = on_message
        self._on_connected = on_connected
        self._on_error = on_error
        self._lease = lease
        self._paths = Paths(pool, self._handle_response, self._handle_end)
        self._search = PathSearch(pool, self._paths, lease, on_hedge)
        self._roles_mark = 0
        """Identifies the last Roles message received, so that a new node need not resend it."""
        self._check_spares_ms: int = NEVER_MS
        self._retry: asyncio.TimerHandle | None = None
        self._partition_until_ms = MemberMs(0)
        self._closed = False
        self._overloaded_until_ms = 0
        self.reserve_ms: int | None = None
        """The `election_reserve` of the last acknowledgement on the main stream."""
        self.nodes_failing = False
        """Since the last acknowledgement, a node has said that it waits for the others, or the main
        stream has failed."""

    @property
    def endpoint(self) -> str | None:
        """That of the main stream. Any thread may read it."""
        main = self._paths.main
        return None if main is None else main.stream.endpoint

    @property
    def overloaded(self) -> bool:
        """Whether the main stream's node has said so within a lease."""
        until_ms = self._overloaded_until_ms
        return until_ms > 0 and self._now() < until_ms

    def connect(self) -> None:
        """Opens the main stream, now or as soon as a node's backoff has ended."""
        self._retry = None
        if self._closed or self._paths.main is not None:
            return
        endpoint, wait_ms = self._search.pick_main(self._now())
        wait_ms = wait_ms or (SURVEY_POLL_MS if self._pool.is_asking else 0)
        if wait_ms:
            self._retry = asyncio.get_running_loop().call_later(wait_ms / 1000, self.connect)
            return
        main = self._paths.main = self._paths.open(endpoint)
        self._search.count_attempt(main.stream, new=False)
        self._on_connected()

    @property
    def connected(self) -> bool:
        """Whether a request can have reached a node, or is about to."""
        main = self._paths.main
        if main is not None and main.stream.connected:
            return True
        return main is not None and any(map(self._pool.is_connected, self._pool.endpoints))

    def switch_node(self) -> None:
        """Marks the main stream's node as failed and continues with another."""
        if self._paths.main is not None:
            stream, self._paths.main = self._paths.main.stream, None
            self._pool.endpoints.mark_failed(stream.endpoint, self._now())
            if len(self._pool.endpoints) == 1:
                stream.discard_connection()
            self._pool.unanswered.discard(stream)
            stream.close()
            self._replace_main()

    def _replace_main(self) -> None:
        if spare := self._paths.best_spare():
            self._paths.make_main(spare)
            self._on_connected()
        else:
            self.connect()

    def simulate_partition(self, for_ms: int) -> None:
        """For drills: drops all messages in both directions for `for_ms`."""
        self._partition_until_ms = self._now() + for_ms
        asyncio.get_running_loop().call_later(for_ms / 1000, self._end_partition)

    def _end_partition(self) -> None:
        if self._paths.main is not None:
            self._on_connected()

    async def close(self) -> None:
        self._closed = True
        self._search.end()
        if self._retry is not None:
            self._retry.cancel()
        await self._paths.close()

    # Sending.

    def send(self, request: member_pb2.SessionRequest, *, hedge: bool = False) -> None:
        """Drops the request if there is no stream; `on_connected` resends it later."""
        paths, search = self._paths, self._search
        now, main = self._now(), paths.main
        if now < self._partition_until_ms or main is None:
            return
        if not request.HasField("beats"):
            main.stream.put(request)
            return
        if hedge:
            if path := search.next_path(main, now):
                endpoint = path.stream.endpoint
                new = endpoint == main.stream.endpoint or not self._pool.is_connected(endpoint)
                search.count_attempt(path.stream, new=new)
                self._send_heartbeat(path, request, now)
            return
        search.expect_ack(now)
        if self._should_hold(main, now):
            main.held = request
            return
        self._send_heartbeat(main, request, now)
        if not search.attempts:
            preferred = self._pool.endpoints.preferred_to_retry(main.stream.endpoint, now)
            if preferred is not None:
                paths.returning = paths.working(preferred) or paths.open_spare(preferred)
                self._send_heartbeat(paths.returning, request, now)

    def _should_hold(self, path: StreamPath, now: MemberMs) -> bool:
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
        self, path: StreamPath, request: member_pb2.SessionRequest, now: MemberMs
    ) -> None:
        for heartbeat in request.beats.beats:
            heartbeat.roles_mark, path.sequence = self._roles_mark, heartbeat.sequence
        # Waiting costs as much as an acknowledgement, and tells a patient member nothing new.
        patient = path.waiting or self.overloaded or now < self._paths.slow_until_ms
        # In a long outage, only Waiting shows that a connection need not be replaced.
        long_outage = self._lease_has_ended(now - self._paths.lease_ms)
        request.beats.accept_waiting = long_outage or not (patient or self._search.attempts)
        path.sent_ms, path.held = now, None
        if path.silent_since_ms is None:
            path.silent_since_ms = now
        path.stream.put(request)

    # Receiving.

    def _handle_response(self, stream: SessionStream, response: member_pb2.SessionResponse) -> None:
        paths = self._paths
        now, path = self._now(), paths.of(stream)
        if now < self._partition_until_ms or path is None:
            return
        since_ms, path.silent_since_ms = path.silent_since_ms, None
        if path is paths.main and since_ms is not None and now - since_ms > paths.lease_ms // 6:
            paths.slow_until_ms = now + SLOW_LEASES * paths.lease_ms
        kind = response.WhichOneof("kind")
        path.answered, path.waiting = True, path.waiting or kind == "waiting"
        if path.held is not None:
            self._send_heartbeat(path, path.held, now)
        if kind == "waiting":
            self.nodes_failing = True
            return
        if kind == "redirect":
            self._handle_redirect(path, response.redirect.endpoints)
            return
        if kind != "open_failed":  # A node that keeps refusing keeps its growing backoff.
            self._pool.endpoints.mark_healthy(stream.endpoint)
        if kind == "opened":
            paths.lease_ms = response.opened.lease.ToMilliseconds()
        if kind in ("acks", "opened"):
            self._pool.endpoints.cluster.stay_until(now + paths.lease_ms)
        was_main = path is paths.main
        late = kind == "acks" and self._lease_has_ended(now)
        if late:
            self._search.outage_ended(now)
        if kind in ("roles", "opened"):
            self._roles_mark = response.roles.mark
        elif kind in ("acks", "closed"):
            if kind == "closed":  # The use of a lock ends here, and needs no spare streams.
                self._check_spares_ms = max(self._check_spares_ms, now + 1)
            self._handle_answer(path, now)
        if kind == "acks" and path is paths.main:
            self._overloaded_until_ms = now + paths.lease_ms if response.acks.overloaded else 0
            self.reserve_ms = None
            if response.acks.overloaded:
                self.reserve_ms = response.acks.election_reserve.ToMilliseconds() or None
            paths.most_nodes_busy = response.acks.most_nodes_busy
            paths.answer_ms = now - path.sent_ms
        self._on_message(response)
        if late and path is paths.main and not was_main:
            self._on_connected()  # The releases went to the old path.
        acks = response.acks.acks
        if acks and path is paths.main and acks[-1].sequence < path.sequence:
            self._search.expect_ack(path.sent_ms)

    def _handle_answer(self, path: StreamPath, now: MemberMs) -> None:
        """A heartbeat has reached the leader on this path."""
        path.waiting = self.nodes_failing = False
        self._pool.unanswered.discard(path.stream)
        paths = self._paths
        main = paths.main
        if main is not None and path is not main:
            returns = path is paths.returning and now - path.sent_ms <= paths.lease_ms // 6
            if not (self._search.attempts or returns):
                return  # A late answer.
            self._pool.endpoints.postpone(main.stream.endpoint)
            paths.make_main(path)
        self._search.end()
        if now >= self._check_spares_ms and path is paths.main:
            # Handshakes that can wait must not compete with the attempts of any member.
            slow = self.overloaded or now < paths.slow_until_ms
            has_room = not slow and not self._pool.unanswered.any(self._pool.clock.engine_s())
            if has_room:
                paths.check_spares(path, now)
            # Members must not all connect at once when an overload ends, unless they would have no
            # path if their node failed.
            if has_room or paths.spares:
                self._check_spares_ms = now + self._pool.spare_check_ms()

    def _handle_redirect(self, path: StreamPath, endpoints: Sequence[str]) -> None:
        """The node is shutting down. Its stream becomes a spare, because acks may still arrive."""
        now, paths, leaving = self._now(), self._paths, path.stream.endpoint
        self._pool.endpoints.mark_leaving(leaving, endpoints, now)
        if path is paths.main:
            other, wait_ms = self._search.pick(now, (leaving,))
            if not wait_ms and other != leaving:
                paths.make_main(paths.working(other) or paths.open_spare(other))
                self._on_connected()

    def _handle_end(self, stream: SessionStream, error: CoordError | None) -> None:
        now, path = self._now(), self._paths.of(stream)
        self._pool.endpoints.mark_failed(stream.endpoint, now)
        self._pool.unanswered.discard(stream)
        if path is None:
            return
        if path is self._paths.main:
            self._paths.main, self.nodes_failing = None, True
            if not stream.connected and any(map(self._pool.is_connected, self._pool.endpoints)):
                stream.discard_connection()  # Otherwise gRPC would go on connecting.
            if error is not None:
                self._on_error(self._pool.endpoints.cluster.verdict(now) or error)
            self._replace_main()
            return
        self._paths.close_spare(path)
        self._search.spare_failed(now)

    def _now(self) -> MemberMs:
        return self._pool.clock.member_ms()

    def _lease_has_ended(self, now: int) -> bool:
        return (lease := self._lease()) is not None and now >= lease.ends_ms
