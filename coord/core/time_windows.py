"""Weekly time windows and date ranges for scheduled operations, in UTC.

Examples:

    "Sat 02:00-04:00"        "Mon-Fri 09:00-17:00"     "Sat,Sun"
    "22:00-05:00"            every night; a window may end on the next day
    "2026-12-20/2027-01-05"  whole days, including the last one
"""

import re
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import date
from functools import lru_cache

from coord.core.ids import WallMs

MINUTE_MS = 60_000
DAY_MS = 24 * 60 * MINUTE_MS
DAYS = ("mon", "tue", "wed", "thu", "fri", "sat", "sun")
FIRST_DAY = date(1970, 1, 1).toordinal()
STEPS_MAX = 1_000
"""Limit on search steps. It covers more than a year, even with a blocked window every day."""

_WEEKLY = re.compile(
    r"(?P<days>[a-z]{3}(?:[-,][a-z]{3})*)?(?:(?:^| +)(?P<from>\d\d:\d\d)-(?P<to>\d\d:\d\d))?",
    re.ASCII,
)


@dataclass(frozen=True, slots=True)
class TimeWindow:
    weekdays: frozenset[int]
    """0: Monday."""
    from_ms: int = 0
    """Since midnight."""
    to_ms: int = DAY_MS
    """Above DAY_MS: on the next day."""
    first_day: int = 0
    """Days since 1970-01-01."""
    last_day: int = 1 << 40

    def interval_on(self, day: int) -> tuple[int, int] | None:
        """The start and end of the window that begins on this day, or None if none does."""
        if not self.first_day <= day <= self.last_day or (day + 3) % 7 not in self.weekdays:
            return None
        return day * DAY_MS + self.from_ms, day * DAY_MS + self.to_ms


@lru_cache(maxsize=4096)
def parse_window(text: str) -> TimeWindow:
    """Parses a window. Raises ValueError with examples of the syntax.

    Apply may store the error message in the replicated state, so it cannot be reworded.
    """
    invalid = ValueError(
        f'"{text[:60]}" are no hours: write for example "Sat 02:00-04:00", "Mon-Fri", '
        f'"22:00-05:00" or "2026-12-20/2027-01-05" (all in UTC)'
    )
    first, slash, last = text.strip().partition("/")
    if slash:
        try:
            between = [date.fromisoformat(day).toordinal() - FIRST_DAY for day in (first, last)]
        except ValueError:
            raise invalid from None
        if not 0 <= between[0] <= between[1]:
            raise invalid
        return TimeWindow(frozenset(range(7)), first_day=between[0], last_day=between[1])
    match = _WEEKLY.fullmatch(text.strip().lower())
    if match is None or not match[0]:
        raise invalid
    try:
        weekdays = _parse_weekdays(match["days"]) if match["days"] else frozenset(range(7))
        if match["from"] is None:
            return TimeWindow(weekdays)
        from_ms, to_ms = _parse_time(match["from"]), _parse_time(match["to"])
    except ValueError:
        raise invalid from None
    return TimeWindow(weekdays, from_ms, to_ms if to_ms > from_ms else to_ms + DAY_MS)


def _parse_weekdays(text: str) -> frozenset[int]:
    days: set[int] = set()
    for part in text.split(","):
        first, _, last = part.partition("-")
        begin, end = DAYS.index(first), DAYS.index(last or first)
        days |= {day % 7 for day in range(begin, end + 1 + 7 * (end < begin))}
    return frozenset(days)


def _parse_time(text: str) -> int:
    hour, minute = int(text[:2]), int(text[3:])
    if hour * 60 + minute > 24 * 60 or minute > 59:
        raise ValueError(text)
    return (hour * 60 + minute) * MINUTE_MS


def find_allowed_time(
    from_ms: int,
    within: Sequence[TimeWindow],
    blocked: Sequence[TimeWindow],
    steps: int = STEPS_MAX,
) -> WallMs | None:
    """The first time at or after `from_ms` that is in a window of `within` and in none of
    `blocked`. An empty `within` allows any time. Returns None if `steps` search steps find none."""
    at_ms = from_ms
    for _ in range(steps):
        if (until_ms := _open_until(blocked, at_ms)) is not None:
            at_ms = until_ms
        elif within and _open_until(within, at_ms) is None:
            day = at_ms // DAY_MS
            starts = [o[0] for w in within for d in range(day, day + 8) if (o := w.interval_on(d))]
            # A date range may start more than a week from now.
            later = [w.first_day * DAY_MS for w in within if w.first_day * DAY_MS > at_ms]
            upcoming = [begin for begin in (*starts, *later) if begin > at_ms]
            if not upcoming:
                return None
            at_ms = min(upcoming)
        else:
            return WallMs(at_ms)
    return None


def _open_until(windows: Sequence[TimeWindow], at_ms: int) -> int | None:
    """The latest end of the windows that contain `at_ms`, or None if none does."""
    day = at_ms // DAY_MS
    ends = [
        interval[1]
        for window in windows
        for start_day in (day - 1, day)
        if (interval := window.interval_on(start_day)) and interval[0] <= at_ms < interval[1]
    ]
    return max(ends, default=None)
