"""What a leader knows of each follower: what it was sent, what it answered.

Messages are sent without waiting for answers. So each carries a sequence number, and every answer
names the one it answers: it tells WHEN the follower was alive (the send time, not the arrival of a
late answer), and whether its complaint is older than the repair that is under way (D6, D20).
"""

from collections import deque
from dataclasses import dataclass, field
from typing import NamedTuple

from coord.engine.raft.snapshot_transfer import SnapshotSender

UNANSWERED_BYTES = 8 << 20
"""Entries on their way to one follower: enough for 10 Gbit/s over 6 ms, and little enough that the
link's queue never overflows because of a slow node."""
UNANSWERED_MESSAGES = 512
"""At one append per step and follower this is more than 100 ms of a busy leader."""


class _Sent(NamedTuple):
    sequence: int
    at_s: float
    size: int


@dataclass(slots=True)
class Progress:
    """One follower, during one leadership."""

    answered_s: float
    """When the newest message was sent that it has answered."""
    sequence: int = 0
    sending: SnapshotSender | None = None
    """The snapshot it is being sent, if its log ends before ours begins."""
    _unanswered: deque[_Sent] = field(default_factory=deque)
    _unanswered_bytes: int = 0
    _repaired_at: int = 0

    @property
    def full(self) -> bool:
        """It has enough to do: only heartbeats until it answers."""
        return (
            self._unanswered_bytes >= UNANSWERED_BYTES
            or len(self._unanswered) >= UNANSWERED_MESSAGES
        )

    def record_send(self, now_s: float, size: int = 0) -> int:
        """Notes a message with `size` bytes of entries and returns its sequence number."""
        self.sequence += 1
        if len(self._unanswered) >= 2 * UNANSWERED_MESSAGES:
            self._unanswered_bytes -= self._unanswered.popleft().size
        self._unanswered.append(_Sent(self.sequence, now_s, size))
        self._unanswered_bytes += size
        return self.sequence

    def record_reply(self, sequence: int) -> None:
        """Links keep the order, so what was sent before has arrived too, or never will."""
        while self._unanswered and self._unanswered[0].sequence <= sequence:
            sent = self._unanswered.popleft()
            self._unanswered_bytes -= sent.size
            if sent.sequence == sequence:
                self.answered_s = max(self.answered_s, sent.at_s)

    def may_rewind(self, sequence: int) -> bool:
        """True once for each repair: complaints about messages sent before it are void."""
        if sequence <= self._repaired_at:
            return False
        self.clear_in_flight()
        return True

    def clear_in_flight(self) -> None:
        """What is on its way counts for nothing: the follower cannot use it, or the link broke."""
        self._repaired_at = self.sequence
        self._unanswered.clear()
        self._unanswered_bytes = 0
