"""Decides when a member sends its next heartbeat. Safety does not depend on that time."""

from collections.abc import Callable
from typing import NamedTuple
from zlib import crc32

from coord.client.lease.cadence import heartbeat_wait_ms, requested_step_ms
from coord.client.lease.pace import OverloadPace
from coord.interfaces import MemberMs

URGENT_MS = 50
"""Minimum gap before an expedited heartbeat. Limits members whose health flaps."""
AFTER_HEDGE_MS = 100
"""The nodes' longest batch of heartbeats. Of those in one batch, only the last is acknowledged, and
only by its node. So a regular heartbeat to a slow node must not follow a hedge within this time."""


class WorkFacts(NamedTuple):
    """What limits the delay of a heartbeat in overload."""

    lease_ms: int
    stops_at: MemberMs | None
    """When the member has to stop its work unless the lease is renewed. None for a standby."""
    starts_or_stops: bool
    """Some work is about to start or is stopping, which leaves no time to spare."""


class HeartbeatSchedule:
    """One heartbeat per interval: sooner if there is news for the nodes, later in overload."""

    def __init__(self) -> None:
        self._due_at = MemberMs(0)
        """When the next heartbeat is due if there is no overload."""
        self._is_regular = False
        """Only the interval has set `_due_at`. Overload delays no other heartbeat."""
        self._last_at = MemberMs(0)
        """When the current interval began."""
        self._taken_at = MemberMs(-URGENT_MS)
        """When a heartbeat last reported terms as taken."""
        self._wall_offset_ms: int | None = None
        """How far the wall clock is ahead of the member's, once known. See `cadence.py`."""
        self.steps = 0
        """The latest `Acks.heartbeat_steps`."""
        self._turn = 0
        """Chooses this member's step among those."""
        self._pace = OverloadPace()

    def next_at(self, work: Callable[[], WorkFacts]) -> MemberMs:
        """`work` is called only in overload, because its cost grows with the number of slots."""
        if not (self._pace.overloaded and self._is_regular):
            return self._due_at
        facts = work()
        stops_at = self._last_at if facts.starts_or_stops else facts.stops_at
        return max(self._due_at, self._pace.due_at(facts.lease_ms, stops_at, self._wall_offset_ms))

    def set_wall_clock(self, now: MemberMs, wall_ms: int) -> None:
        self._wall_offset_ms = wall_ms - int(now)

    def set_overloaded(self, overloaded: bool, reserve_ms: int | None) -> None:
        self._pace.overloaded, self._pace.reserve_ms = overloaded, reserve_ms

    def begin_session(self, first_at: MemberMs, session: bytes = b"") -> None:
        self._pace, self._turn = OverloadPace(), crc32(session)
        self.send_at(first_at)

    def send_at(self, at_ms: MemberMs) -> None:
        """Moves the next heartbeat to this time, also in overload."""
        self._due_at, self._is_regular = at_ms, False

    def expedite(self, now: MemberMs) -> None:
        """Makes the next heartbeat early, but at least URGENT_MS after the previous one."""
        self.send_at(min(self._due_at, max(now, self._last_at + URGENT_MS)))

    def expedite_taken(self, now: MemberMs) -> None:
        """Makes it early for new terms. The first goes at once, because a failover waits for it.
        Slots that then begin to serve within URGENT_MS share a heartbeat."""
        self.send_at(min(self._due_at, max(now, self._taken_at + URGENT_MS)))

    def sent(
        self, now: MemberMs, interval_ms: int, *, has_taken: bool, hedge: bool
    ) -> MemberMs | None:
        """Begins the next interval, and returns its end. A hedge begins one only in overload."""
        if has_taken:
            self._taken_at = now
        self._pace.sent(now)
        if hedge and not self._pace.overloaded:
            if self._is_regular:
                self._due_at = max(self._due_at, now + min(AFTER_HEDGE_MS, interval_ms // 3))
            return None
        if self._wall_offset_ms is not None:
            wall_ms = int(now) + self._wall_offset_ms
            self._pace.step_ms = requested_step_ms(interval_ms, self.steps)
            interval_ms = heartbeat_wait_ms(wall_ms, interval_ms, self.steps, self._turn)
        self._last_at, self._due_at, self._is_regular = now, now + interval_ms, True
        return self._due_at

    def acked(self, now: MemberMs, sent_at: MemberMs) -> None:
        self._pace.answered(now, sent_at)
