"""Translates time windows as people type them into the syntax of `core.time_windows`.

Nodes store the text of a window and parse it when they apply the log, so that syntax cannot grow
without a new feature level.
"""

import re
from collections.abc import Iterable
from contextlib import suppress

from coord.cli.parsing.words import (
    CLOCK,
    MERIDIEM,
    find_weekday,
    normalize,
    parse_clock,
    parse_date,
)
from coord.core.time_windows import DAYS, parse_window
from coord.errors import InvalidArgument

EXAMPLES = '"Sat 02:00-04:00", "Mon-Fri", "22:00-05:00" or "2026-12-20/2027-01-05" (all in UTC)'
DAY_SETS = {
    "weekday": "Mon-Fri",
    "weekend": "Sat,Sun",
    "daily": "Mon-Sun",
    "day": "Mon-Sun",
}

_TO = r"(?: ?- ?| ?\.\. ?| (?:to|until|through) )"
_HOURS = re.compile(
    rf"(?:(?P<days>.+?)[,:]? )??(?:from )?(?P<start>{CLOCK}|\d\d?(?={_TO}\d\d?{MERIDIEM})){_TO}"
    rf"(?P<end>{CLOCK})(?P<zone>.*)"
)
_DATE = r"\d{4}[-/.]\d\d?[-/.]\d\d?|\w+\.? \w+[.,]? \d{4}|\d\d?[-/.]\d\d?[-/.]\d+"
_DATES = re.compile(rf"({_DATE})(?:(?: ?/ ?|{_TO})({_DATE}))?")
_COMMA_AFTER_WINDOW = re.compile(r"(?:(?<=:\d\d)|(?<=-\d\d)|(?<=[ap]m)|(?<=utc)), ?")


def canonical_windows(texts: Iterable[str]) -> list[str]:
    """Return the windows in the form that every node parses. Raises InvalidArgument.

    One text may hold several windows, separated by commas as `coordctl agenda list` prints them.
    """
    return [window for text in texts for window in _translate_all(text)]


def _translate_all(text: str) -> list[str]:
    with suppress(ValueError):
        parse_window(text)
        return [text]
    try:
        windows = [_translate(part) for part in _COMMA_AFTER_WINDOW.split(normalize(text))]
        every_day = [bool(re.match(r"\d\d:", window)) for window in windows]
        if any(every_day) and not all(every_day):
            raise ValueError("it is unclear to which days the hours apply; repeat the option")
    except ValueError as error:
        raise InvalidArgument(
            f"{text!r} is not a time window: {error}. Write for example {EXAMPLES}"
        ) from None
    return windows


def _translate(words: str) -> str:
    words = re.sub(r" ?\(?(?:utc|gmt|(?<=\d)z)\)?$", "", words)
    if match := _HOURS.fullmatch(words):
        if match["zone"]:
            raise ValueError(f"windows are in UTC, and {match['zone'].strip()!r} cannot follow")
        hours = _translate_hours(match["start"], match["end"])
        return f"{_translate_days(match['days'])} {hours}" if match["days"] else hours
    if match := _DATES.fullmatch(words):
        first, last = parse_date(match[1]), parse_date(match[2] or match[1])
        if not 1970 <= first.year <= last.year or last < first:
            raise ValueError("the dates must be in order, and not before 1970")
        return f"{first}/{last}"
    if re.search(r"\d", words):
        raise ValueError("it needs a start and an end, as times of day or as dates with a year")
    return _translate_days(words)


def _translate_hours(start: str, end: str) -> str:
    start_meridiem, end_meridiem = re.search(MERIDIEM, start), re.search(MERIDIEM, end)
    unclear = ValueError("write am or pm after both times, or 24-hour times with two digits")
    if end_meridiem and not start_meridiem and _may_be_12_hour(start):
        start += end_meridiem[0]  # "2-4am"
        if parse_clock(start) >= parse_clock(end):
            raise unclear
    first = _format_clock(start)
    last = "24:00" if end in ("24:00", "24:00:00", "midnight") else _format_clock(end)
    # "9:00-5:00" may be a working day, and "2pm-4:00" an afternoon.
    may_be_pm = not end_meridiem and _may_be_12_hour(end) and last <= first
    if may_be_pm and (start_meridiem or (first < "13:00" and end[1] == ":")):
        raise unclear
    return f"{first}-{last}"


def _may_be_12_hour(clock: str) -> bool:
    return re.match(r"(?:[1-9]|1[0-2])(?!\d)", clock) is not None


def _format_clock(text: str) -> str:
    clock = parse_clock(text)
    if clock.second or clock.microsecond:
        raise ValueError("windows start and end on whole minutes")
    return f"{clock:%H:%M}"


def _translate_days(words: str) -> str:
    words = re.sub(_TO, "-", re.sub(r"^(?:every ?|on )", "", words))
    return ",".join(_translate_day_range(part) for part in re.split(r",? (?:and |& )?|,", words))


def _translate_day_range(words: str) -> str:
    if named := DAY_SETS.get(words.removesuffix("s")):
        return named
    days = [find_weekday(word) for word in words.split("-", 1)]
    if None in days:
        raise ValueError(f"{words!r} is not a weekday")
    return "-".join(DAYS[day].title() for day in days if day is not None)
