"""The leader's record of the messages that are in flight to each follower.

Messages are pipelined. Each carries a sequence number, which its reply echoes. That shows when the
follower was alive (the send time, not the arrival of a late reply), and whether a rejection
predates the log repair that is already in progress (D6, D20).
"""

from collections import deque
from dataclasses import dataclass, field
from typing import NamedTuple

from coord.engine.raft.snapshot_transfer import SnapshotSender

IN_FLIGHT_BYTES = 8 << 20
"""The limit on entries in flight to one follower: enough for 10 Gbit/s over 6 ms, and small enough
that a slow node never overflows the link's queue."""
IN_FLIGHT_MESSAGES = 512
"""At one append per step and follower this is more than 100 ms of a busy leader."""


class _Sent(NamedTuple):
    sequence: int
    at_s: float
    size: int


@dataclass(slots=True)
class Progress:
    """One follower's progress during one leader's term."""

    last_contact_s: float
    """The send time of the newest message that the follower has replied to."""
    sequence: int = 0
    sending: SnapshotSender | None = None
    """The snapshot being sent, if the follower's log ends before the leader's begins."""
    _in_flight: deque[_Sent] = field(default_factory=deque)
    _in_flight_bytes: int = 0
    _repaired_at: int = 0

    @property
    def full(self) -> bool:
        """The in-flight limit is reached: send only heartbeats until the follower replies."""
        return (
            self._in_flight_bytes >= IN_FLIGHT_BYTES or len(self._in_flight) >= IN_FLIGHT_MESSAGES
        )

    def record_send(self, now_s: float, size: int = 0) -> int:
        """Records a message with `size` bytes of entries and returns its sequence number."""
        self.sequence += 1
        if len(self._in_flight) >= 2 * IN_FLIGHT_MESSAGES:
            self._in_flight_bytes -= self._in_flight.popleft().size
        self._in_flight.append(_Sent(self.sequence, now_s, size))
        self._in_flight_bytes += size
        return self.sequence

    def record_reply(self, sequence: int) -> None:
        """Links preserve order, so earlier messages have either arrived too or are lost."""
        while self._in_flight and self._in_flight[0].sequence <= sequence:
            sent = self._in_flight.popleft()
            self._in_flight_bytes -= sent.size
            if sent.sequence == sequence:
                self.last_contact_s = max(self.last_contact_s, sent.at_s)

    def may_rewind(self, sequence: int) -> bool:
        """True once per repair: rejections of messages that were sent before it are ignored."""
        if sequence <= self._repaired_at:
            return False
        self.clear_in_flight()
        return True

    def clear_in_flight(self) -> None:
        """Discards everything in flight: the follower cannot use it, or the link broke."""
        self._repaired_at = self.sequence
        self._in_flight.clear()
        self._in_flight_bytes = 0
