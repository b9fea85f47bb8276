"""Parses and formats durations, for the configuration files and the command line."""

import math
import re
from decimal import Decimal
from typing import Final

EXAMPLES: Final = 'write for example "1500ms", "30 min", "1.5h" or "1m30s"'

_UNIT_NAMES: Final = {
    Decimal(604_800_000): "w wk wks week weeks",
    Decimal(86_400_000): "d day days",
    Decimal(3_600_000): "h hr hrs hour hours",
    Decimal(60_000): "m min mins minute minutes",
    Decimal(1000): "s sec secs second seconds",
    Decimal(1): "ms msec msecs millisecond milliseconds",
    Decimal("0.001"): "us µs μs usec microsecond microseconds",
}
_UNITS_MS: Final = {name: ms for ms, names in _UNIT_NAMES.items() for name in names.split()}
_CALENDAR_UNITS: Final = ("mo", "month", "months", "y", "yr", "yrs", "year", "years")
_NUMBER: Final = r"(?:\d{1,12}(?:\.\d{1,9})?|\.\d{1,9})"
_PART: Final = re.compile(rf"({_NUMBER}) ?([a-zµμ]+)")
_PARTS: Final = re.compile(rf"{_PART.pattern}(?:,? ?(?:and )?{_PART.pattern})*")
_ISO_8601: Final = re.compile(r"p((?:[\d.]+[wd])*)(?:t((?:[\d.]+[hms])+))?")
_CLOCK: Final = re.compile(r"(\d{1,9}):([0-5]\d):([0-5]\d(?:\.\d{1,9})?)")


class InvalidDuration(ValueError):
    """`cause` completes a sentence about the text."""

    def __init__(self, cause: str, remedy: str) -> None:
        super().__init__(f"{cause}; {remedy}")
        self.cause, self.remedy = cause, remedy


def parse_duration_ms(text: str) -> int:
    """Parses a duration, so "1m30s" and "1.5 min" give 90_000. Raises InvalidDuration.

    A fraction of a millisecond is rounded up, because 0 often means "off" or "the default".
    """
    words = " ".join(text.lower().split())
    if words == "0":
        return 0
    if iso := _ISO_8601.fullmatch(words):
        words = iso[1] + (iso[2] or "")
    elif clock := _CLOCK.fullmatch(words):
        words = "{}h{}m{}s".format(*clock.groups())
    elif "M" in text and re.fullmatch(r"[\d. wd]+m", words):
        raise InvalidDuration("could mean minutes or months", "write min, or a number of days")
    if not _PARTS.fullmatch(words):
        raise InvalidDuration(*_explain(words))
    parts = _PART.findall(words)
    if any(unit in _CALENDAR_UNITS for _, unit in parts):
        raise InvalidDuration("has no fixed length", 'write a number of days, such as "30d"')
    if any(unit not in _UNITS_MS for _, unit in parts):
        raise InvalidDuration("is not a duration", EXAMPLES)
    units = [_UNITS_MS[unit] for _, unit in parts]
    if units != sorted(set(units), reverse=True):
        raise InvalidDuration("must name each unit once, the largest first", EXAMPLES)
    return math.ceil(sum(Decimal(number) * _UNITS_MS[unit] for number, unit in parts))


def _explain(words: str) -> tuple[str, str]:
    if re.fullmatch(_NUMBER, words):
        return "has no unit", f'write for example "{words}s", "{words} min" or "{words}h"'
    if re.search(r"\d,\d", words):
        return "has a comma in a number", 'write a decimal point, as in "1.5h", or "1500ms"'
    if clock := re.fullmatch(r"(\d{1,9}):(\d\d)", words):
        large, small = map(int, clock.groups())
        return "is ambiguous", f'write "{large}h{small}m" or "{large}m{small}s"'
    return "is not a duration", EXAMPLES


def format_duration(ms: int) -> str:
    """Exact, and in the largest unit that gives a whole number: "90s", "1500ms".

    Nodes compare their settings as these texts, also between releases, so they must not change.
    """
    if not ms:
        return "0s"
    unit = next(unit for unit in ("d", "h", "m", "s", "ms") if ms % _UNITS_MS[unit] == 0)
    return f"{ms // int(_UNITS_MS[unit])}{unit}"
