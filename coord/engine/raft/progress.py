"""The leader's record of the messages that are in flight to each follower.

Messages are pipelined. Each carries a sequence number, which its reply echoes. That shows when the
follower was alive (the send time, not the arrival of a late reply), and whether a rejection
predates the log repair that is already in progress (D6, D20).
"""

from collections import deque
from dataclasses import dataclass, field
from typing import NamedTuple

from coord.engine.raft.snapshot_transfer import EntrySender, TransferPosition
from coord.engine.window import SLOWEST_BYTES_PER_S, Window

IN_FLIGHT_BYTES = 8 << 20
"""The limit on all entries in flight to one follower, of which the window limits only bulk data. It
is small enough that a slow node never overflows the link's queue."""
IN_FLIGHT_MESSAGES = 512
"""At one append per step and follower this is more than 100 ms of a busy leader."""


class Sent(NamedTuple):
    sequence: int
    at_s: float
    size: int
    bulk: int
    """How much of `size` counts against the window."""
    queued_s: float
    """How long the bulk data up to this message can take on a slow link."""
    transfer: TransferPosition | None
    end: int
    """The bytes of `transfer` that the follower has after this message."""


@dataclass(slots=True)
class FollowerProgress:
    """One follower's progress during one leader's term."""

    last_contact_s: float
    """The send time of the newest message that the follower has replied to, plus the time that it
    may have waited behind bulk data."""
    sequence: int = 0
    accepted: int = 0
    """The sequence number of the last message that the follower has accepted. Other replies do not
    count, because one of them is sent before its message has arrived."""
    window: Window = field(default_factory=Window)
    large_entry: EntrySender | None = None
    """The entry that is being sent in parts."""
    prefers_log_to: int = 0
    """The index of a snapshot that is known to be no shortcut for this follower."""
    deferred_bytes: int = 0
    """Of the entries that were held back in a series. They do not count as bulk data."""
    _in_flight: deque[Sent] = field(default_factory=deque)
    _in_flight_bytes: int = 0
    _parts: deque[Sent] = field(default_factory=lambda: deque(maxlen=2 * IN_FLIGHT_MESSAGES))
    """The parts of entries that the follower has not said that it has read."""
    _repaired_at: int = 0

    @property
    def full(self) -> bool:
        """The in-flight limit is reached: send only heartbeats until the follower replies."""
        return (
            self._in_flight_bytes >= IN_FLIGHT_BYTES or len(self._in_flight) >= IN_FLIGHT_MESSAGES
        )

    def may_send(self, transfer: TransferPosition) -> bool:
        return transfer.offset < transfer.size and self.window.room > 0 and not self.full

    def record_send(
        self,
        now_s: float,
        size: int = 0,
        *,
        bulk: int = 0,
        transfer: TransferPosition | None = None,
    ) -> int:
        """Records a message with `size` bytes of data and returns its sequence number."""
        self.sequence += 1
        if len(self._in_flight) >= 2 * IN_FLIGHT_MESSAGES:
            self._forget_oldest()
        self._in_flight_bytes += size
        self.window.record_send(bulk)
        queued_s = self.window.in_flight / SLOWEST_BYTES_PER_S
        end = transfer.offset if transfer else 0
        self._in_flight.append(Sent(self.sequence, now_s, size, bulk, queued_s, transfer, end))
        if isinstance(transfer, EntrySender):
            self._parts.append(self._in_flight[-1])
        return self.sequence

    def record_piece(self, now_s: float, transfer: TransferPosition, size: int) -> int:
        return self.record_send(now_s, size, bulk=size, transfer=transfer)

    def record_reply(self, sequence: int, now_s: float, disk_s: float = 0.0) -> Sent | None:
        """Returns the answered message. `disk_s`: the time that syncs add to an append.

        Links preserve order, so earlier messages have either arrived too or are lost.
        """
        sent = None
        while self._in_flight and self._in_flight[0].sequence <= sequence:
            sent = self._forget_oldest()
        if sent is None or sent.sequence != sequence:
            return None
        self.last_contact_s = max(self.last_contact_s, min(now_s, sent.at_s + sent.queued_s))
        self.window.record_reply(sent.at_s, now_s, disk_s if sent.size and not sent.end else 0.0)
        return sent

    def take_part(self, sequence: int) -> Sent | None:
        """The part that an accepted append carried. It may be in flight no longer, because a
        follower replies once during its sync, and again when it has read the append."""
        sent = None
        while self._parts and self._parts[0].sequence <= sequence:
            sent = self._parts.popleft()
        return sent if sent and sent.sequence == sequence else None

    def _forget_oldest(self) -> Sent:
        sent = self._in_flight.popleft()
        self._in_flight_bytes -= sent.size
        self.window.in_flight -= sent.bulk
        return sent

    def may_resume(self, sequence: int) -> bool:
        """True once per repair: replies to messages that were sent before it are ignored."""
        if sequence <= self._repaired_at:
            return False
        self._repaired_at = self.sequence
        return True

    def may_rewind(self, sequence: int) -> bool:
        """As `may_resume`, for a rejection. The useless messages still occupy the link."""
        if not self.may_resume(sequence):
            return False
        self.large_entry, self.prefers_log_to = None, 0
        return True

    def reconnected(self) -> "FollowerProgress":
        """The progress on a new link: all in flight is lost, and the path may differ."""
        return FollowerProgress(self.last_contact_s, self.sequence, _repaired_at=self.sequence)
