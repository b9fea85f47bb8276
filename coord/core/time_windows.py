"""Hours of the week and days of the year, as people write them. All in UTC.

"Sat 02:00-04:00"        "Mon-Fri 09:00-17:00"     "Sat,Sun"
"22:00-05:00"            every night; hours may end on the next day
"2026-12-20/2027-01-05"  whole days, the last one included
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
"""Looks at the calendar before giving up: more than a year, even with a break every day."""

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

    def opening(self, day: int) -> tuple[int, int] | None:
        """From when until when they last if they begin on this day."""
        if not self.first_day <= day <= self.last_day or (day + 3) % 7 not in self.weekdays:
            return None
        return day * DAY_MS + self.from_ms, day * DAY_MS + self.to_ms


@lru_cache(maxsize=4096)
def parse_window(text: str) -> TimeWindow:
    """Raises ValueError with what can be written."""
    wrong = ValueError(
        f'"{text[:60]}" are no hours: write for example "Sat 02:00-04:00", "Mon-Fri", '
        f'"22:00-05:00" or "2026-12-20/2027-01-05" (all in UTC)'
    )
    first, slash, last = text.strip().partition("/")
    if slash:
        try:
            between = [date.fromisoformat(day).toordinal() - FIRST_DAY for day in (first, last)]
        except ValueError:
            raise wrong from None
        if not 0 <= between[0] <= between[1]:
            raise wrong
        return TimeWindow(frozenset(range(7)), first_day=between[0], last_day=between[1])
    found = _WEEKLY.fullmatch(text.strip().lower())
    if found is None or not found[0]:
        raise wrong
    try:
        weekdays = _weekdays(found["days"]) if found["days"] else frozenset(range(7))
        if found["from"] is None:
            return TimeWindow(weekdays)
        from_ms, to_ms = _time(found["from"]), _time(found["to"])
    except ValueError:
        raise wrong from None
    return TimeWindow(weekdays, from_ms, to_ms if to_ms > from_ms else to_ms + DAY_MS)


def _weekdays(text: str) -> frozenset[int]:
    found: set[int] = set()
    for part in text.split(","):
        first, _, last = part.partition("-")
        begin, end = DAYS.index(first), DAYS.index(last or first)
        found |= {day % 7 for day in range(begin, end + 1 + 7 * (end < begin))}
    return frozenset(found)


def _time(text: str) -> int:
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
    """The first moment from `from_ms` on that lies in one of `within` (none: always) and in none of
    `blocked`."""
    at_ms = from_ms
    for _ in range(steps):
        if (until_ms := _lasting(blocked, at_ms)) is not None:
            at_ms = until_ms
        elif within and _lasting(within, at_ms) is None:
            day = at_ms // DAY_MS
            openings = [o[0] for h in within for d in range(day, day + 8) if (o := h.opening(d))]
            # Nothing in a week: whole days of a year may still come.
            later = [h.first_day * DAY_MS for h in within if h.first_day * DAY_MS > at_ms]
            coming = [begin for begin in (*openings, *later) if begin > at_ms]
            if not coming:
                return None
            at_ms = min(coming)
        else:
            return WallMs(at_ms)
    return None


def _lasting(those: Sequence[TimeWindow], at_ms: int) -> int | None:
    """Until when the latest of those that last now does; None: none lasts."""
    day = at_ms // DAY_MS
    ends = [
        opening[1]
        for one in those
        for begun in (day - 1, day)
        if (opening := one.opening(begun)) and opening[0] <= at_ms < opening[1]
    ]
    return max(ends, default=None)
