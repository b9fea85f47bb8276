"""Tables of a TOML file, read key by key; whatever is wrong is noted, and reading goes on.

So a newcomer sees every mistake at once, not one a start.
"""

import re
import shlex
from collections.abc import Callable, Iterable, Mapping
from difflib import get_close_matches
from enum import IntEnum
from typing import Any, Final, TypeVar

from coord.config.locations import Path, line_of
from coord.core.ids import NAME, NAME_RULE
from coord.core.spec import LONGEST_MS
from coord.errors import Finding

Choice = TypeVar("Choice", bound=IntEnum)
Raw = TypeVar("Raw")
Read = TypeVar("Read")

TEXT_MAX: Final = 200
COMMAND_MAX: Final = 4000
WHOLE_MAX: Final = 2**63 - 1
"""What the log can hold."""

_DURATION: Final = re.compile(
    r"(?:(?P<d>\d{1,9})d)?(?:(?P<h>\d{1,9})h)?(?:(?P<m>\d{1,9})m(?!s))?"
    r"(?:(?P<s>\d{1,9}(?:\.\d{1,3})?)s)?(?:(?P<ms>\d{1,12})ms)?"
)
_UNITS_MS: Final = {"d": 86_400_000, "h": 3_600_000, "m": 60_000, "s": 1000, "ms": 1}
_SHARE: Final = re.compile(r"(\d{1,9}(?:\.\d{1,4})?) ?(%|ppm)")
_HOST: Final = re.compile(r"[A-Za-z0-9_](?:[A-Za-z0-9._-]{0,252})|\[[0-9A-Fa-f:.%]+\]")
_EVERYWHERE: Final = ("0.0.0.0", "[::]", "[::0]")


class Notes:
    """Everything that was found in one file."""

    def __init__(self, lines: dict[Path, int]) -> None:
        self.lines = lines
        self.errors: list[Finding] = []
        self.warnings: list[Finding] = []


class Table:
    """One table. Each reader returns the default where the key is absent or (noted) wrong."""

    def __init__(self, values: Mapping[str, Any], path: Path, name: str, notes: Notes) -> None:
        self.name = name
        self._values = values
        self._path = path
        self._notes = notes
        self._asked: list[str] = []

    def __contains__(self, key: str) -> bool:
        return key in self._values

    def error(self, key: str, message: str, suggestion: str = "") -> None:
        self._notes.errors.append(self._finding(key, message, suggestion))

    def warn(self, key: str, message: str, suggestion: str = "") -> None:
        """Allowed, and probably not meant."""
        self._notes.warnings.append(self._finding(key, message, suggestion))

    def _finding(self, key: str, message: str, suggestion: str) -> Finding:
        name = f"{self.name}.{key}" if self.name else key
        return Finding(line_of((*self._path, key), self._notes.lines), name, message, suggestion)

    def finish(self) -> None:
        """Notes every key that nobody asked for."""
        for key in self._values:
            if key not in self._asked:
                self.error(key, "unknown key", _nearest(key, self._asked))

    # ---- readers ----

    def text(self, key: str, default: str = "") -> str:
        """One line."""

        def check(text: str) -> str:
            if len(text) > TEXT_MAX or not text.isprintable():
                raise _Wrong(f"must be one line of at most {TEXT_MAX} characters")
            return text

        return self._read(key, default, str, 'text in quotes, such as "..."', check)

    def texts(self, key: str) -> tuple[str, ...]:
        """Several, in brackets."""

        def check(found: list[Any]) -> tuple[str, ...]:
            if not all(isinstance(text, str) and 0 < len(text) <= TEXT_MAX for text in found):
                raise _Wrong(f"must be texts in quotes, each of at most {TEXT_MAX} characters")
            return tuple(found)

        return self._read(key, (), list, 'texts in brackets, such as ["...", "..."]', check)

    def command(self, key: str) -> tuple[str, ...]:
        """A program and its arguments, told apart as a shell does, but run without one."""

        def check(text: str) -> tuple[str, ...]:
            try:
                words = tuple(shlex.split(text))
            except ValueError as error:
                raise _Wrong(f"{_shown(text)} cannot be read as a command: {error}") from None
            if not words or len(text) > COMMAND_MAX:
                raise _Wrong(f"must name a program, with at most {COMMAND_MAX} characters")
            return words

        return self._read(key, (), str, 'a command in quotes, such as "/usr/bin/true"', check)

    def identifier(self, key: str, default: str | None = None) -> str:
        """A name by the rule of all names. Without a default it must be there."""

        def check(text: str) -> str:
            if not NAME.fullmatch(text):
                raise _Wrong(f"{_shown(text)} is no name: {NAME_RULE}")
            return text

        if default is None and key not in self._values:
            self.error(key, "is missing")
        return self._read(key, default or "", str, "a name in quotes", check)

    def flag(self, key: str, default: bool) -> bool:
        return self._read(key, default, bool, "true or false", lambda flag: flag)

    def integer(self, key: str, default: int, *, least: int = 0, most: int = WHOLE_MAX) -> int:
        def check(number: int) -> int:
            if not least <= number <= most:
                bounds = f"at least {least}" if most == WHOLE_MAX else f"{least} to {most}"
                raise _Wrong(f"must be {bounds}, not {_shown(number)}")
            return number

        return self._read(key, default, int, "a whole number without quotes", check)

    def duration(self, key: str, default: int, *, least_ms: int = 0) -> int:
        """In ms."""

        def check(text: str) -> int:
            ms = duration_ms(text)
            if ms is None:
                raise _Wrong(
                    f"{_shown(text)} is no duration", 'write for example "1500ms", "3s" or "1m30s"'
                )
            if not least_ms <= ms <= LONGEST_MS:
                raise _Wrong(
                    f"must be between {format_duration(least_ms)} and ten years, not {text}"
                )
            return ms

        return self._read(key, default, str, 'a duration in quotes, such as "3s"', check)

    def ratio_ppm(self, key: str, default: int) -> int:
        """A small part of the whole, in parts per million."""

        def check(text: str) -> int:
            match = _SHARE.fullmatch(text)
            if match is None:
                raise _Wrong(f"{_shown(text)} is no share", 'write for example "1%" or "500ppm"')
            return round(float(match[1]) * (10_000 if match[2] == "%" else 1))

        return self._read(key, default, str, 'a share in quotes, such as "1%"', check)

    def choice(self, key: str, default: Choice) -> Choice:
        kind = type(default)
        words = {member.name.lower(): member for member in kind}

        def check(text: str) -> Choice:
            if text not in words:
                near = _nearest(text, words)
                raise _Wrong(f"{_shown(text)} is none of: {', '.join(words)}", near)
            return words[text]

        return self._read(key, default, str, f"one of: {', '.join(words)} (in quotes)", check)

    def one_of(self, key: str, default: Read, allowed: tuple[Read, ...]) -> Read:
        """One of these very values, of whatever type."""
        self._asked.append(key)
        value = self._values.get(key, default)
        for known in allowed:
            if type(value) is type(known) and value == known:
                return known
        told = ", ".join(_shown(known) for known in allowed)
        self.error(key, f"{_shown(value)} is none of: {told}")
        return default

    def address(self, key: str) -> str:
        """host:port. Must be there; others must be able to reach it."""

        def check(text: str) -> str:
            host, colon, port = text.rpartition(":")
            if not colon or not _HOST.fullmatch(host) or not port.isascii():
                raise _Wrong(f"{_shown(text)} is not host:port", 'such as "10.0.0.1:7001"')
            if not port.isdigit() or len(port) > 5 or not 1 <= int(port) <= 65_535:
                raise _Wrong(f"{_shown(port)} is no port: 1 to 65535")
            if host in _EVERYWHERE:
                raise _Wrong(
                    f"nobody can connect to {host}",
                    "give the address at which the others reach this node",
                )
            return text

        if key not in self._values:
            self.error(key, "is missing", 'such as "10.0.0.1:7001"')
        return self._read(key, "", str, 'an address in quotes, such as "10.0.0.1:7001"', check)

    # ---- parts of the file (read at its top only) ----

    def table(self, key: str) -> "Table":
        """A [section]; an absent one is empty."""
        empty: dict[str, Any] = {}
        values = self._read(key, empty, dict, f"a section: [{key}]", lambda found: found)
        return Table(values, (*self._path, key), key, self._notes)

    def has_tables(self, key: str) -> bool:
        """Whether it is written with two brackets: [[key]]."""
        return isinstance(self._values.get(key), list)

    def tables(self, key: str) -> list["Table"]:
        """Every [[section]] of this name. Told apart by their names, where they have one."""
        none: list[dict[str, Any]] = []
        found = self._read(key, none, list, f"sections with two brackets: [[{key}]]", _only_tables)
        return [
            Table(values, (*self._path, key, place), _title(key, values, place), self._notes)
            for place, values in enumerate(found)
        ]

    def _read(
        self,
        key: str,
        default: Read,
        kind: type[Raw],
        wanted: str,
        check: Callable[[Raw], Read],
    ) -> Read:
        self._asked.append(key)
        if key not in self._values:
            return default
        value = self._values[key]
        # To Python true is a number, too.
        if not isinstance(value, kind) or (kind is int and isinstance(value, bool)):
            self.error(key, f"must be {wanted}, not {_shown(value)}")
            return default
        try:
            return check(value)
        except _Wrong as wrong:
            self.error(key, *wrong.args)
            return default


class _Wrong(Exception):
    """Message and suggestion."""


def duration_ms(text: str) -> int | None:
    """ "1m30s" -> 90_000; None if it is no duration."""
    match = _DURATION.fullmatch(text)
    if not text or match is None:
        return None
    return sum(
        round(float(number) * _UNITS_MS[unit])
        for unit, number in match.groupdict().items()
        if number is not None
    )


def format_duration(ms: int) -> str:
    """As `duration_ms` reads it: 1500 -> "1.5s"."""
    return f"{ms / 1000:g}s" if ms >= 1000 else f"{ms}ms"


def _only_tables(values: list[Any]) -> list[dict[str, Any]]:
    if not all(isinstance(value, dict) for value in values):
        raise _Wrong("must be sections with two brackets, not a list of values")
    return values


def _title(key: str, values: Mapping[str, Any], place: int) -> str:
    name = values.get("name")
    told = name if isinstance(name, str) and NAME.fullmatch(name) else f"#{place + 1}"
    return f"{key}[{told}]"


def _nearest(word: str, known: Iterable[str]) -> str:
    near = get_close_matches(word, list(known), n=1)
    return f"did you mean '{near[0]}'?" if near else ""


def _shown(value: object) -> str:
    """Short enough for one line, whatever it is."""
    try:
        text = repr(value) if not isinstance(value, bool) else str(value).lower()
    except ValueError:
        return "a number of thousands of digits"
    return text if len(text) <= 60 else f"{text[:50]}... ({len(text)} characters)"
