"""Times of day, weekdays and dates: the parts that times and time windows share.

Each parser takes text from `normalize`, and raises ValueError with the cause.
"""

import re
import unicodedata
from datetime import date, time

WEEKDAYS = ("monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday")
MONTHS = (
    "january", "february", "march", "april", "may", "june",
    "july", "august", "september", "october", "november", "december",
)  # fmt: skip

MERIDIEM = r" ?[ap]\.?m\b\.?"
CLOCK = rf"(?:\d\d?(?::\d\d){{1,2}}(?:\.\d{{1,9}})?(?:{MERIDIEM})?|\d\d?{MERIDIEM}|noon|midnight)"
"""Matches a time of day. A bare number is none."""

_DASHES = str.maketrans(dict.fromkeys("‐‑‒–—−", "-"))


def normalize(text: str) -> str:
    """Undo what word processors and chat programs do to dashes and spaces, and ignore case."""
    return " ".join(unicodedata.normalize("NFKC", text).translate(_DASHES).lower().split())


def parse_clock(text: str) -> time:
    """Parse text that matches `CLOCK`."""
    if text in ("noon", "midnight"):
        return time(12 if text == "noon" else 0)
    digits = re.sub(MERIDIEM, "", text)
    whole, _, fraction = digits.partition(".")
    hour, minute, second = [*map(int, whole.split(":")), 0, 0][:3]
    has_meridiem = digits != text
    if hour not in (range(1, 13) if has_meridiem else range(24)) or max(minute, second) > 59:
        raise ValueError(f"there is no time of day {text}")
    if has_meridiem:
        hour = hour % 12 + 12 * ("p" in text)
    return time(hour, minute, second, int(fraction.ljust(6, "0")[:6]))


def find_weekday(word: str) -> int | None:
    """Return 0 for "mon", "monday" or "mondays", and None if the word is not a weekday."""
    return _find_name(word.removesuffix(".").removesuffix("s"), WEEKDAYS)


def find_month(word: str) -> int | None:
    """Return 0 for "jan" or "january", and None if the word is not a month."""
    return _find_name(word, MONTHS)


def _find_name(word: str, names: tuple[str, ...]) -> int | None:
    return next((i for i, name in enumerate(names) if word[2:] and name.startswith(word)), None)


def parse_date(text: str) -> date:
    """Parse a date that starts with the year, or one with a year and the name of the month."""
    if match := re.fullmatch(r"(\d{4})([-/.])(\d\d?)\2(\d\d?)", text):
        return _make_date(text, int(match[1]), int(match[3]), int(match[4]))
    if re.fullmatch(r"\d\d?[-/.]\d\d?(?:[-/.]\d*)?", text):
        raise ValueError(f"{text} does not say which number is the month; write YYYY-MM-DD")
    day, name, year = r"(?P<day>\d\d?)(?:st|nd|rd|th|\.)?", r"(?P<month>[a-z]+)\.?", r"\d{4}"
    for pattern in (f"{day}[ -]{name}", f"{name} {day}"):
        match = re.fullmatch(rf"{pattern}(?:,?[ -](?P<year>{year}))?", text)
        if match and (month := find_month(match["month"])) is not None:
            if not match["year"]:
                raise ValueError("the year is missing")
            return _make_date(text, int(match["year"]), month + 1, int(match["day"]))
    raise ValueError(f"{text!r} is not a weekday or a date")


def _make_date(text: str, year: int, month: int, day: int) -> date:
    try:
        return date(year, month, day)
    except ValueError:
        raise ValueError(f"there is no date {text}") from None
