"""The search for a better path while a heartbeat is unanswered: when to try one, and which.

It sends further heartbeats to each other node in turn, and then on new connections. `hedging` has
the schedule. Each attempt adds to the nodes' load, so the search is postponed where it is unlikely
to help: while this process is running late and may have unread replies, while the node says that it
is waiting, and while it is busy but still replies to other members. Without these exceptions,
hedging slowed busy nodes so much that thousands of members lost their leases.
"""

import asyncio
from collections.abc import Callable, Collection, Sequence

from coord.client.lease.records import Lease
from coord.client.transport import hedging
from coord.client.transport.paths import Paths, StreamPath
from coord.client.transport.stream import SessionStream, StreamFactory
from coord.interfaces import MemberMs

OVERLOAD_SHARE = 20
"""If a timer is late by the lease divided by this, the member's own process is the slow part."""
TURN_SHARE = 10
"""A member whose process has too many unanswered attempts waits for the lease divided by this."""
LAST_CHANCE_SHARE = 6
"""With only the lease divided by this left, a member stops waiting for its turn at other nodes."""
NEVER_MS = -(1 << 62)
READ_S = 0.01
"""Time within which a reply that has arrived is read, unless this process is busy."""


class PathSearch:
    """Runs from `expect_ack` to `end`, and calls `on_hedge` whenever an attempt is due."""

    def __init__(
        self,
        pool: StreamFactory,
        paths: Paths,
        lease: Callable[[], Lease | None],
        on_hedge: Callable[[], None],
    ) -> None:
        self._pool = pool
        self._paths = paths
        self._lease = lease
        self._on_hedge = on_hedge
        self.attempts = 0
        """How many have been made for the heartbeat that is unanswered."""
        self._timer: asyncio.TimerHandle | None = None
        """The next step. Set while a heartbeat is unanswered."""
        self._postponed = False
        self._tried: set[str] = set()
        """The endpoints tried in this round."""
        self._latest_start_ms = 0
        self._recovering_until_ms: int = NEVER_MS

    # When to try.

    def expect_ack(self, sent_ms: MemberMs) -> None:
        if self._timer is None and (lease := self._lease()) is not None:
            self._paths.lease_ms = lease.length_ms  # A session that was handed over gets no Opened.
            first_ms = hedging.first_attempt_ms(lease, sent_ms, len(self._pool.endpoints))
            self._latest_start_ms = hedging.latest_start_ms(lease, first_ms)
            self._schedule(first_ms, lease)

    def end(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer, self.attempts, self._postponed = None, 0, False
        self._tried.clear()

    def outage_ended(self, now: MemberMs) -> None:
        """After an outage, the nodes get one lease to catch up before the next attempt."""
        if now > self._recovering_until_ms + self._paths.lease_ms:
            self._recovering_until_ms = now + self._paths.lease_ms

    def spare_failed(self, now: MemberMs) -> None:
        """After an attempt has failed, the next need not wait."""
        main, lease = self._paths.main, self._lease()
        if self.attempts and main and lease and now < lease.ends_ms and self._untried(main):
            self._schedule(now, lease)

    def _schedule(self, at_ms: int, lease: Lease) -> None:
        if self._timer is not None:
            self._timer.cancel()
        now = self._now()
        if now < lease.ends_ms <= at_ms:
            at_ms = hedging.next_attempt_ms(lease, lease.ends_ms, 0, len(self._pool.endpoints))
        wait_ms = max(0, at_ms - now)
        loop = asyncio.get_running_loop()
        self._timer = loop.call_later(wait_ms / 1000, self._step, now + wait_ms)

    def _step(self, due_ms: int) -> None:
        now, lease = max(self._now(), due_ms), self._lease()
        if lease is None:
            self.end()
            return
        if wait_ms := self._patience_ms(lease, now, now - due_ms):
            self._postponed = True
            self._schedule(now + wait_ms, lease)
            return
        self.attempts += 1
        endpoints = len(self._pool.endpoints)
        self._schedule(hedging.next_attempt_ms(lease, now, self.attempts, endpoints), lease)
        self._on_hedge()

    def _patience_ms(self, lease: Lease, now: int, late_ms: int) -> int:
        """How much longer to wait before the next attempt."""
        if now < self._recovering_until_ms:
            return self._recovering_until_ms - now
        main = self._paths.main
        if main is None or now >= lease.ends_ms:
            return 0
        if wait_ms := self._overload_patience_ms(now):
            return wait_ms
        untried = self._untried(main)
        if not self._available(untried) and (
            (untried and not self._is_last_chance())
            or self._is_full(main.stream.endpoint, new=True)
        ):
            return lease.length_ms // TURN_SHARE
        if (self.attempts or self._postponed) and late_ms <= lease.length_ms // OVERLOAD_SHARE:
            late_ms = 0  # Replies have been read meanwhile, and a busy process is always late.
        if self.attempts:
            return late_ms
        left_ms = max(0, self._latest_start_ms - now)
        if main.waiting or now < self._paths.slow_until_ms:
            return left_ms
        wait_ms = max(late_ms, int(main.stream.responsive_s() * 1000))
        return min(left_ms, wait_ms) if wait_ms > READ_S * 1000 else 0

    def _overload_patience_ms(self, now: int) -> int:
        """If the other nodes are overloaded too, no path is faster. Then only a sign that this one
        is dead leads to an attempt."""
        paths = self._paths
        if not paths.most_nodes_busy:
            return 0
        return max(0, max(path.sent_ms for path in paths.all()) + 2 * paths.answer_ms - now)

    # Which path to try.

    def next_path(self, main: StreamPath, now: MemberMs) -> StreamPath | None:
        """Prefers streams that are open, and replaces a connection only if it has been silent."""
        paths, endpoints, own = self._paths, self._pool.endpoints, main.stream.endpoint
        if available := self._available(self._untried(main)):
            working = filter(paths.working, available)
            endpoint = next(working, self.pick(now, set(endpoints) - set(available))[0])
            self._tried.add(endpoint)
        else:
            connecting = {one.stream.endpoint for one in paths.spares if not one.stream.connected}
            if (self._tried and self._tried <= connecting) or self._is_full(own, new=True):
                return None  # No new connection is accepted, so a further one would only wait too.
            endpoint = own
            self._tried.clear()
        if len(endpoints) > 1 and (path := paths.working(endpoint)):
            return path
        for path in paths.all():
            if path.stream.endpoint == endpoint:
                path.stream.discard_connection()
        return paths.open_spare(endpoint)

    def pick(self, now: MemberMs, avoid: Collection[str] = ()) -> tuple[str, int]:
        """As `Endpoints.pick`, but a node that is connected comes before one that is not."""
        endpoints = self._pool.endpoints
        skipped = {*avoid, *(name for name in endpoints if not self._pool.is_connected(name))}
        endpoint, wait_ms = endpoints.pick(now, skipped)
        return endpoints.pick(now, avoid) if wait_ms or endpoint in skipped else (endpoint, 0)

    def pick_main(self, now: MemberMs) -> tuple[str, int]:
        """As `pick`, for a member without a stream. It also waits for its turn at that node, while
        more than half of its lease is left."""
        lease = self._lease()
        endpoint, wait_ms = self.pick(now)
        if lease is not None and self._is_full(endpoint):
            slack_ms = lease.ends_ms - lease.length_ms // 2 - now
            wait_ms = max(wait_ms, min(lease.length_ms // TURN_SHARE, slack_ms))
        return endpoint, wait_ms

    def count_attempt(self, stream: SessionStream, *, new: bool) -> None:
        """Counts it among the unanswered attempts of this process."""
        lease = self._lease()
        for_ms = lease.length_ms if lease else 0
        if len(self._pool.endpoints) == 1:
            for_ms //= TURN_SHARE  # The next connection may lead to another node.
        until_s = self._pool.clock.engine_s() + for_ms / 1000
        self._pool.unanswered.add(stream, stream.endpoint, new=new, until_s=until_s)

    def _untried(self, main: StreamPath) -> list[str]:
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
        has_stream = any(path.stream.endpoint == endpoint for path in self._paths.all())
        works = not has_stream or self._paths.working(endpoint) is not None
        return works and self._pool.is_connected(endpoint)

    def _is_last_chance(self) -> bool:
        lease = self._lease()
        return lease is None or lease.ends_ms - self._now() <= lease.length_ms // LAST_CHANCE_SHARE

    def _is_full(self, endpoint: str, *, new: bool = False) -> bool:
        now_s = self._pool.clock.engine_s()
        return self._pool.unanswered.is_full(endpoint, now_s, new=new)

    def _now(self) -> MemberMs:
        return self._pool.clock.member_ms()
