"""Flow control for bulk data: how much of it may be in flight on one link.

TCP alone fills every buffer on the path, and whatever follows waits behind that. A window instead
follows the delay of the replies, and keeps the queue at the narrowest point short. That also
protects the other connections that pass this point, and it works through proxies.
"""

from math import inf

MIN_BYTES, MAX_BYTES = 4 << 10, 1 << 20
"""The first is 33 ms at 1 Mbit/s. The second is enough for 80 Mbit/s over 100 ms."""
PIECE_BYTES = 16 << 10
"""The largest piece of bulk data in one message."""
QUEUE_S = 0.04
"""How long bulk data may delay other messages: a fifth of the default election timeout."""
ROUND_S = 0.025
"""The window changes at most once in this time, and once per round trip. A rate limiter lets a
first burst pass at full speed, and a window that grew faster would mistake that for capacity."""
SLOWEST_BYTES_PER_S = 32_000
"""For timeouts that depend on a size: a link of 1 Mbit/s that four followers share."""


class Window:
    """The sender's side of one link."""

    def __init__(self) -> None:
        self.size = MIN_BYTES
        self.in_flight = 0
        self._base_s = inf
        """The round trip without a queue."""
        self._round_s = -inf
        self._queue_s = inf
        """The shortest delay in this round. A queue delays every message, a busy node only some."""
        self._filled = False

    @property
    def room(self) -> int:
        return max(0, self.size - self.in_flight)

    @property
    def piece(self) -> int:
        """The size of the next piece. At least two fit, so that the link does not fall idle."""
        return min(PIECE_BYTES, self.size // 2)

    def record_send(self, size: int) -> None:
        self.in_flight += size
        self._filled |= 2 * self.in_flight >= self.size

    def record_reply(self, sent_s: float, now_s: float, disk_s: float = 0.0) -> None:
        """Adapts the size. `disk_s` of the round trip were not spent in the network. The caller
        subtracts what has arrived from `in_flight`."""
        trip_s = now_s - sent_s
        # The base can rise, as after a change of route, but not because of this window's queue.
        self._base_s = min(trip_s, self._base_s + (0 if self._filled else 0.001))
        if sent_s < self._round_s:
            return
        self._queue_s = min(self._queue_s, max(0.0, trip_s - self._base_s - disk_s))
        if now_s - self._round_s < ROUND_S:
            return
        # An unused window shrinks, because nothing shows that the link is still as fast.
        factor = max(0.5, 1.5 - self._queue_s / QUEUE_S / 2) if self._filled else 0.75
        self.size = min(MAX_BYTES, max(MIN_BYTES, int(self.size * factor)))
        self._round_s, self._queue_s = now_s, inf
        self._filled = 2 * self.in_flight >= self.size
