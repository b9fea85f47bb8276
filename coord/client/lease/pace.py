"""How much later a member renews while its node or its process is overloaded. Does no I/O.

A standby renews after two thirds of its lease. A primary renews after half at the latest, and only
spends what `core.lease_budget` leaves to it. This only delays heartbeats, so safety does not depend
on it.
"""

from coord.client.lease.cadence import overload_wait_ms
from coord.interfaces import MemberMs


class OverloadPace:
    """For one session."""

    def __init__(self) -> None:
        self.overloaded = False
        self.reserve_ms: int | None = None
        """The time that an election may take. None unless the node has said so."""
        self.step_ms = 0
        """See `cadence.requested_step_ms`."""
        self._renewed_at = MemberMs(0)
        """When the newest acknowledged heartbeat was sent."""
        self._answer_ms = 0
        """How long its answer took."""
        self._unanswered_at: MemberMs | None = None
        """When the last heartbeat was sent, unless an answer has come since. One to an earlier
        heartbeat counts, because the last may have gone to a node that has failed."""

    def sent(self, now: MemberMs) -> None:
        self._unanswered_at = now

    def answered(self, now: MemberMs, sent_at: MemberMs) -> None:
        self._renewed_at, self._answer_ms, self._unanswered_at = sent_at, now - sent_at, None

    def due_at(
        self, lease_ms: int, stops_at: MemberMs | None, wall_offset_ms: int | None
    ) -> MemberMs:
        """The earliest time for a regular heartbeat in overload. `stops_at` is when a primary has
        to stop its work unless the lease is renewed, and None for a standby."""
        if self._unanswered_at is not None:
            # It would only queue behind the last one. `PathSearch` tries the other nodes.
            return self._unanswered_at + lease_ms
        since = self._renewed_at
        wait_ms = (
            self._standby_ms(lease_ms) if stops_at is None else self._primary_ms(stops_at - since)
        )
        if wall_offset_ms is not None:
            wait_ms = overload_wait_ms(int(since) + wall_offset_ms, wait_ms, lease_ms, self.step_ms)
        return since + wait_ms

    def _standby_ms(self, lease_ms: int) -> int:
        return lease_ms * 2 // 3

    def _primary_ms(self, usable_ms: int) -> int:
        """The leader may fail just before it would have answered."""
        if self.reserve_ms is None:
            return 0
        return min(usable_ms // 2, usable_ms - self.reserve_ms - self._answer_ms)
