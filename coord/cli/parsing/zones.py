"""Turns a date and time of day into an instant, given a time zone as people write it."""

import re
from datetime import UTC, datetime, timedelta, timezone, tzinfo
from zoneinfo import ZoneInfo, available_timezones

OFFSET = r"(?:utc|gmt)? ?(?P<sign>[+-])(?P<hours>\d\d?)(?::?(?P<minutes>[0-5]\d))?"
UTC_NAMES = ("utc", "gmt", "z")
HALF_YEAR = timedelta(days=182)


def localize(wall: datetime, zone: str) -> datetime:
    """Return the instant at which the clocks of `zone` ("": the local one) show `wall`.

    Raises ValueError unless there is exactly one.
    """
    if zone and _is_abbreviation(zone):
        instants = _resolve_abbreviation(wall, zone.upper())
    else:
        instants = _occurrences(wall, find_zone(zone))
    if not instants:
        raise ValueError(f"the clocks skip {wall:%Y-%m-%d %H:%M}, for daylight saving time")
    if len(instants) > 1:
        choices = " or ".join(repr(f"{at:%Y-%m-%d %H:%M %z}") for at in instants)
        raise ValueError(f"it can mean {choices}")
    return instants[0]


def wall_time(at: datetime, zone: str) -> datetime:
    """Return what the clocks of `zone` show at the instant `at`."""
    if zone and _is_abbreviation(zone):
        # Only the date is used, so any region that has this abbreviation will do.
        regions = _regions_using(zone.upper(), at.astimezone().replace(tzinfo=None))
        return at.astimezone(regions[0]).replace(tzinfo=None)
    return at.astimezone(find_zone(zone)).replace(tzinfo=None)


def find_zone(zone: str) -> tzinfo | None:
    """Look up UTC, an offset or a name such as "europe/berlin". None is the local time zone."""
    if not zone:
        return None
    if zone in UTC_NAMES:
        return UTC
    if (match := re.fullmatch(OFFSET, zone)) and int(match["hours"]) < 24:
        offset = timedelta(hours=int(match["hours"]), minutes=int(match["minutes"] or 0))
        return timezone(-offset if match["sign"] == "-" else offset)
    for name in available_timezones():
        if name.lower() == zone:
            return ZoneInfo(name)
    raise ValueError(f"{zone!r} is not a known time zone")


def _is_abbreviation(zone: str) -> bool:
    return zone.isalpha() and zone not in UTC_NAMES


def _occurrences(wall: datetime, zone: tzinfo | None) -> list[datetime]:
    """A change of the clocks makes some times occur twice, and others never."""
    seconds = {wall.replace(tzinfo=zone, fold=fold).timestamp() for fold in (0, 1)}
    instants = (datetime.fromtimestamp(s, UTC).astimezone(zone) for s in sorted(seconds))
    return [
        at.replace(tzinfo=timezone(at.utcoffset() or timedelta(), at.tzname() or ""))
        for at in instants
        if abs(at.replace(tzinfo=None) - wall) < timedelta(seconds=1)
    ]


def _resolve_abbreviation(wall: datetime, name: str) -> list[datetime]:
    instants: set[datetime] = set()
    for region in _regions_using(name, wall):
        occurrences = _occurrences(wall, region)
        matching = [at for at in occurrences if at.tzname() == name]
        if occurrences and not matching:
            # Many people write CET or EST all year, and mean the time that their clocks show.
            raise ValueError(
                f"{name} is not in use everywhere on that day; write an offset such as "
                f"{occurrences[0]:%z}, or a name such as Europe/Berlin"
            )
        instants.update(matching)
    return sorted(instants)


def _regions_using(name: str, wall: datetime) -> list[tzinfo | None]:
    """The local time zone takes precedence, because coordctl prints its abbreviation."""
    seasons = (wall - HALF_YEAR, wall - HALF_YEAR / 2, wall, wall + HALF_YEAR / 2, wall + HALF_YEAR)
    if any(at.astimezone().tzname() == name for at in seasons):
        return [None]
    # Names without a region, such as "EST" and "MST7MDT", are kept only for old systems.
    regions = (ZoneInfo(key) for key in sorted(available_timezones()) if "/" in key)
    found: list[tzinfo | None] = [
        region for region in regions if any(region.tzname(at) == name for at in seasons)
    ]
    if not found:
        raise ValueError(f"{name!r} is not a known time zone")
    return found
