"""The cluster's time: what commands are stamped with, and what pauses and schedules follow.

A wall clock can show anything at any moment. The cluster's time therefore runs on monotonic clocks,
and steps only to a time that most nodes' wall clocks have kept for `SETTLE_MS`.
`coord/node/cluster_clock.py` maintains it. A `Timeline` records its steps, so that they do not
count as elapsed time.

Leases never read it. The history, the audit log and the period of `max_failovers` do. What a
scheduled operation does depends on the voters' wall clocks:

    a minority is wrong                     it runs on time
    no majority agrees any longer           it runs on time, as the cluster's time advances
    a majority jumps, and is soon back      if it becomes due, it waits until they are back
    a majority is set to another time       it waits for `SETTLE_MS`, and follows the new time

If all nodes were down at once, only the wall clocks can say for how long. A short outage is
believed at once, and a long one after `SETTLE_MS`. Until then, overdue operations wait, and a pause
counts from the restart. So if most clocks stay ahead after such a restart, a pause ends early.
"""

from dataclasses import dataclass, replace
from enum import IntEnum

from coord.core.ids import WallMs

TOLERANCE_MS = 2_000
"""Clocks that differ by no more than this agree."""
SETTLE_MS = 60_000
PERIODS_KEPT = 16


class Trust(IntEnum):
    """How well the nodes' wall clocks have confirmed a period's time."""

    NONE = 0
    """It comes from one reading, at a node's start."""
    AGREED = 1
    """A majority has agreed with it."""
    SETTLED = 2
    """A majority has agreed with it for `SETTLE_MS`."""


@dataclass(frozen=True, slots=True)
class Period:
    """A stretch of the cluster's time without a step."""

    first_ms: int
    trust: Trust
    last_ms: int = 0
    """0 in the current period."""


@dataclass(frozen=True, slots=True)
class Timeline:
    """The periods since the running nodes began to keep the time, oldest first."""

    periods: tuple[Period, ...]

    @property
    def current(self) -> Period:
        return self.periods[-1]

    def with_trust(self, trust: Trust) -> "Timeline":
        return Timeline((*self.periods[:-1], replace(self.current, trust=trust)))

    def with_step(self, from_ms: int, to_ms: int, trust: Trust) -> "Timeline":
        ended = replace(self.current, last_ms=from_ms)
        return Timeline((*self.periods[:-1], ended, Period(to_ms, trust))[-PERIODS_KEPT:])

    def age_ms(self, at_ms: WallMs, now_ms: WallMs) -> int:
        """The time that has elapsed since `at_ms` was read. In doubt, the result is too small."""
        elapsed_ms = 0
        trust, apparent_ms = Trust.NONE, 0
        for period in reversed(self.periods):
            last_ms = period.last_ms or now_ms
            age_ms = max(0, elapsed_ms + last_ms - at_ms)
            if period.first_ms - TOLERANCE_MS <= at_ms <= last_ms + TOLERANCE_MS:
                return age_ms
            if period.trust >= trust:
                trust, apparent_ms = period.trust, age_ms
            elapsed_ms += last_ms - period.first_ms
        # It was read before all nodes restarted, so only wall clocks know the downtime. Until they
        # have settled, they are believed only if that was short.
        if trust is Trust.SETTLED or apparent_ms <= elapsed_ms + SETTLE_MS:
            return apparent_ms
        return elapsed_ms

    def apparent_age_ms(self, at_ms: WallMs, now_ms: WallMs) -> int | None:
        """For reports: as `age_ms`, but the wall clocks are believed about any downtime. None if
        they have gone back, or most of them do not agree."""
        if at_ms > max(period.last_ms or now_ms for period in self.periods) + TOLERANCE_MS:
            return None
        if self.current.trust is Trust.NONE and at_ms < self.current.first_ms - TOLERANCE_MS:
            return None
        settled = any(period.trust is Trust.SETTLED for period in self.periods)
        return (self if settled else self.with_trust(Trust.SETTLED)).age_ms(at_ms, now_ms)

    def may_have_skipped(self, at_ms: WallMs) -> bool:
        """Whether `at_ms` may only seem past, because the nodes started with wrong wall clocks."""
        return self.current.trust < Trust.SETTLED and at_ms < self.current.first_ms - SETTLE_MS


WITHOUT_STEPS = Timeline((Period(0, Trust.SETTLED),))
