"""A member's open streams, a main one and spare ones, and what is known about each of them."""

from dataclasses import dataclass

from coord.api.v1 import member_pb2
from coord.client.transport import hedging
from coord.client.transport.stream import OnEnd, OnMessage, SessionStream, StreamFactory
from coord.interfaces import MemberMs

SPARES_MAX = 8
"""A further spare stream replaces the oldest."""


@dataclass(eq=False, slots=True)
class StreamPath:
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


class Paths:
    """Opens and closes the streams, and judges from their silence which ones still work."""

    def __init__(self, pool: StreamFactory, on_message: OnMessage, on_end: OnEnd) -> None:
        self._pool = pool
        self._on_message = on_message
        self._on_end = on_end
        self.main: StreamPath | None = None
        self.spares: list[StreamPath] = []
        """Oldest first."""
        self.returning: StreamPath | None = None
        """The spare stream to this member's preferred node."""
        self.lease_ms = 0
        """Silence is measured against the length of the lease."""
        self.slow_until_ms = MemberMs(0)
        """Until then, silence counts as slowness, not as a dead path."""
        self.answer_ms = 0
        """How long the last answer on the main stream took."""
        self.most_nodes_busy = False
        """As that answer said."""

    def all(self) -> list[StreamPath]:
        return [self.main, *self.spares] if self.main else list(self.spares)

    def of(self, stream: SessionStream) -> StreamPath | None:
        return next((path for path in self.all() if path.stream is stream), None)

    def working(self, endpoint: str) -> StreamPath | None:
        paths = [path for path in self.all() if path.stream.endpoint == endpoint]
        slow = paths and self._pool.clock.member_ms() < self.slow_until_ms
        return next((path for path in paths if slow or path.silent_since_ms is None), None)

    def best_spare(self) -> StreamPath | None:
        usable = [path for path in self.spares if not self._is_dead(path)]
        return min(usable, key=self._rank, default=None)

    def open(self, endpoint: str) -> StreamPath:
        for path in [path for path in self.spares if path.stream.endpoint == endpoint]:
            if self._is_dead(path):
                path.stream.discard_connection()
                self.close_spare(path)
        return StreamPath(self._pool.stream(endpoint, self._on_message, self._on_end))

    def open_spare(self, endpoint: str) -> StreamPath:
        path = self.open(endpoint)
        self.spares.append(path)
        if len(self.spares) > SPARES_MAX:
            self.close_spare(self.spares[0])
        return path

    def close_spare(self, path: StreamPath) -> None:
        self.spares.remove(path)
        self._pool.unanswered.discard(path.stream)
        if not path.stream.connected:
            path.stream.discard_connection()  # Otherwise gRPC would go on connecting.
        path.stream.close()

    def make_main(self, path: StreamPath) -> None:
        self.spares.remove(path)
        self._pool.unanswered.discard(path.stream)
        if self.main is not None:
            self.main.held = None
            self.spares.append(self.main)
        self.main, self.returning = path, None

    def check_spares(self, main: StreamPath, now: MemberMs) -> None:
        """Keeps one idle stream to each of the best other nodes."""
        others = [name for name in self._pool.spare_endpoints() if name != main.stream.endpoint]
        missing = others[: self._pool.spares]
        for spare in self.spares[::-1]:
            unused = now - spare.sent_ms > hedging.SPARE_IDLE_MS
            if unused and spare.silent_since_ms is not None:
                spare.stream.discard_connection()  # A new stream on it would seem to work.
                self.close_spare(spare)
            elif spare.stream.endpoint in missing:
                missing.remove(spare.stream.endpoint)
            elif unused:
                self.close_spare(spare)
        for endpoint in missing:
            self.open_spare(endpoint)

    async def close(self) -> None:
        streams = [path.stream for path in self.all()]
        self.main, self.spares = None, []
        for stream in streams:
            self._pool.unanswered.discard(stream)
            stream.close()
        for stream in streams:
            await stream.wait_closed()

    def _is_dead(self, path: StreamPath) -> bool:
        now, since_ms = self._pool.clock.member_ms(), path.silent_since_ms
        silent = since_ms is not None and now - since_ms > self.lease_ms // 2
        return silent and now >= self.slow_until_ms

    def _rank(self, path: StreamPath) -> tuple[bool, bool, int]:
        """Lowest is best."""
        order = [*self._pool.endpoints, path.stream.endpoint].index(path.stream.endpoint)
        return path.silent_since_ms is not None, not path.stream.connected, order
