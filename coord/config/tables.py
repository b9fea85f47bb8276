"""Reads typed values from the tables of a TOML file.

An invalid value is recorded and reading continues, so that one run reports every error.
"""

import re
from collections.abc import Callable, Iterable, Mapping
from difflib import get_close_matches
from enum import IntEnum
from typing import Any, Final, TypeVar

from coord.config.ambiguities import Ambiguity, Doubt, in_command, in_path, split_command
from coord.config.durations import InvalidDuration, format_duration, parse_duration_ms
from coord.config.locations import Path, line_of
from coord.core.ids import NAME, NAME_RULE
from coord.core.spec import LONGEST_MS
from coord.errors import Finding
from coord.net.addresses import WILDCARD_REMEDY, is_wildcard, split_host_port

Choice = TypeVar("Choice", bound=IntEnum)
Raw = TypeVar("Raw")
Value = TypeVar("Value")

TEXT_MAX: Final = 200
COMMAND_MAX: Final = 4000
INTEGER_MAX: Final = 2**63 - 1
"""The largest integer that the Raft log can store."""

_RATIO: Final = re.compile(r"(\d{1,9}(?:\.\d{1,4})?) ?(%|ppm)")
_HOST: Final = re.compile(r"[A-Za-z0-9_](?:[A-Za-z0-9._-]{0,252})|\[[0-9A-Fa-f:.%]+\]")


class FileFindings:
    """The errors and warnings of one file."""

    def __init__(self, lines: dict[Path, int]) -> None:
        self.lines = lines
        self.errors: list[Finding] = []
        self.missing_files: list[Finding] = []
        """Those of the errors that end when a file appears."""
        self.host_errors: list[Finding] = []
        """Those of the errors that another machine may not have. They include `missing_files`."""
        self.warnings: list[Finding] = []


class Table:
    """One TOML table. Each reader returns the default if the key is absent or invalid, and records
    an error in the second case."""

    def __init__(
        self, values: Mapping[str, Any], path: Path, name: str, findings: FileFindings
    ) -> None:
        self.name = name
        self._values = values
        self._path = path
        self._findings = findings
        self._known_keys: list[str] = []
        self._misplaced: dict[str, str] = {}

    def __contains__(self, key: str) -> bool:
        return key in self._values

    def error(self, key: str, message: str, suggestion: str = "") -> None:
        self._findings.errors.append(self._finding(key, message, suggestion))

    def host_error(self, key: str, message: str, suggestion: str = "") -> None:
        """Records an error that depends on this machine's files, users or devices."""
        self.error(key, message, suggestion)
        self._findings.host_errors.append(self._findings.errors[-1])

    def missing_file(self, key: str, message: str, suggestion: str = "") -> None:
        """Records the error that a file or program named by the key is not there."""
        self.host_error(key, message, suggestion)
        self._findings.missing_files.append(self._findings.errors[-1])

    def warn(self, key: str, message: str, suggestion: str = "") -> None:
        """Records a value that is valid but probably unintended."""
        self._findings.warnings.append(self._finding(key, message, suggestion))

    def ambiguous(self, key: str, doubt: Doubt) -> None:
        """Records the result of a function in `coord.config.ambiguities`, if it has one."""
        if doubt:
            self._findings.warnings.append(Ambiguity(*self._finding(key, *doubt)))

    def check_paths(self, *keys: str) -> None:
        """Call it for all keys that name a file or a directory."""
        for key in keys:
            if isinstance(value := self._values.get(key), str) and len(value) <= TEXT_MAX:
                self.ambiguous(key, in_path(value))

    def _finding(self, key: str, message: str, suggestion: str) -> Finding:
        name = f"{self.name}.{key}" if self.name else key
        return Finding(line_of((*self._path, key), self._findings.lines), name, message, suggestion)

    def misplaced(self, key: str, suggestion: str) -> None:
        """Gives `finish` the suggestion for a key that belongs somewhere else."""
        self._misplaced[key] = suggestion

    def finish(self) -> None:
        """Records an error for every key that was not read."""
        for key in self._values:
            if key not in self._known_keys:
                suggestion = self._misplaced.get(key) or _suggest(key, self._known_keys)
                self.error(key, "unknown key", suggestion)

    # ---- readers ----

    def text(self, key: str, default: str = "") -> str:
        """A single-line string."""

        def check(text: str) -> str:
            if len(text) > TEXT_MAX or not text.isprintable():
                raise _InvalidValue(f"must be one line of at most {TEXT_MAX} characters")
            return text

        return self._read(key, default, str, 'text in quotes, such as "..."', check)

    def texts(self, key: str, *, allow_single: bool = False) -> tuple[str, ...]:
        """A list of strings. With `allow_single`, one string stands for a list of one."""
        if allow_single and isinstance(self._values.get(key), str):
            return (self.text(key),)

        def check(items: list[Any]) -> tuple[str, ...]:
            if not all(isinstance(text, str) and 0 < len(text) <= TEXT_MAX for text in items):
                raise _InvalidValue(
                    f"must be quoted strings, each of at most {TEXT_MAX} characters"
                )
            return tuple(items)

        return self._read(key, (), list, 'a list of strings, such as ["...", "..."]', check)

    def command(self, key: str) -> tuple[str, ...]:
        """A command line. It is split with shell quoting rules, but not run by a shell."""

        def check(text: str) -> tuple[str, ...]:
            if len(text) > COMMAND_MAX or "\0" in text:
                raise _InvalidValue(f"must have at most {COMMAND_MAX} characters, and no zero byte")
            try:
                argv = split_command(text)
            except ValueError as error:
                raise _InvalidValue(f"cannot be read as a command: {error}") from None
            if not argv:
                raise _InvalidValue("must name a program")
            self.ambiguous(key, in_command(text))
            return argv

        return self._read(key, (), str, 'a command in quotes, such as "/usr/bin/true"', check)

    def identifier(self, key: str, default: str | None = None) -> str:
        """A name that matches `core.ids.NAME`. Required unless there is a default."""

        def check(text: str) -> str:
            if not NAME.fullmatch(text):
                raise _InvalidValue(f"{_brief(text)} is not a valid name: {NAME_RULE}")
            return text

        if default is None and key not in self._values:
            self.error(key, "is missing")
        return self._read(key, default or "", str, "a name in quotes", check)

    def flag(self, key: str, default: bool) -> bool:
        return self._read(key, default, bool, "true or false", lambda flag: flag)

    def integer(self, key: str, default: int, *, least: int = 0, most: int = INTEGER_MAX) -> int:
        def check(number: int) -> int:
            if not least <= number <= most:
                bounds = f"at least {least}" if most == INTEGER_MAX else f"{least} to {most}"
                raise _InvalidValue(f"must be {bounds}, not {_brief(number)}")
            return number

        return self._read(key, default, int, "a whole number without quotes", check)

    def duration(
        self, key: str, default: int, *, least_ms: int = 0, allow_off: bool = False
    ) -> int:
        """A duration such as "1m30s", in ms. With `allow_off`, "off" means 0."""

        def check(text: str) -> int:
            try:
                ms = 0 if allow_off and text.lower() == "off" else parse_duration_ms(text)
            except InvalidDuration as error:
                raise _InvalidValue(f"{_brief(text)} {error.cause}", error.remedy) from None
            if not least_ms <= ms <= LONGEST_MS:
                raise _InvalidValue(
                    f"must be between {format_duration(least_ms)} and ten years, not {text}"
                )
            return ms

        return self._read(key, default, str, 'a duration in quotes, such as "3s"', check)

    def ratio_ppm(self, key: str, default: int) -> int:
        """A ratio such as "1%" or "500ppm", in parts per million."""

        def check(text: str) -> int:
            match = _RATIO.fullmatch(text)
            if match is None:
                raise _InvalidValue(
                    f"{_brief(text)} is not a ratio", 'write for example "1%" or "500ppm"'
                )
            return round(float(match[1]) * (10_000 if match[2] == "%" else 1))

        return self._read(key, default, str, 'a ratio in quotes, such as "1%"', check)

    def choice(self, key: str, default: Choice) -> Choice:
        kind = type(default)
        choices = {member.name.lower(): member for member in kind}

        def check(text: str) -> Choice:
            if text not in choices:
                suggestion = _suggest(text, choices)
                raise _InvalidValue(
                    f"{_brief(text)} is not one of: {', '.join(choices)}", suggestion
                )
            return choices[text]

        return self._read(key, default, str, f"one of: {', '.join(choices)} (in quotes)", check)

    def one_of(self, key: str, default: Value, allowed: tuple[Value, ...]) -> Value:
        """One of the `allowed` values, which may have different types."""
        self._known_keys.append(key)
        value = self._values.get(key, default)
        for candidate in allowed:
            if type(value) is type(candidate) and value == candidate:
                return candidate
        choices = ", ".join(_brief(candidate) for candidate in allowed)
        self.error(key, f"{_brief(value)} is not one of: {choices}")
        return default

    def address(self, key: str) -> str:
        """A required host:port that other hosts can connect to."""

        def check(text: str) -> str:
            host, port = split_host_port(text, keep_brackets=True)
            if is_wildcard(host):
                raise _InvalidValue(f"other hosts cannot connect to {host}", WILDCARD_REMEDY)
            if not _HOST.fullmatch(host) or not port.isascii():
                raise _InvalidValue(f"{_brief(text)} is not host:port", 'such as "10.0.0.1:7001"')
            if not port.isdigit() or len(port) > 5 or not 1 <= int(port) <= 65_535:
                raise _InvalidValue(f"{_brief(port)} is not a port: use 1 to 65535")
            return text

        if key not in self._values:
            self.error(key, "is missing", 'such as "10.0.0.1:7001"')
        return self._read(key, "", str, 'an address in quotes, such as "10.0.0.1:7001"', check)

    # ---- sections (top level only) ----

    def table(self, key: str) -> "Table":
        """A [section]; an absent one is empty."""
        empty: dict[str, Any] = {}
        values = self._read(key, empty, dict, f"a section: [{key}]", lambda items: items)
        return Table(values, (*self._path, key), key, self._findings)

    def has_tables(self, key: str) -> bool:
        """Whether it is written with two brackets: [[key]]."""
        return isinstance(self._values.get(key), list)

    def tables(self, key: str) -> list["Table"]:
        """Every [[section]] with this key. Errors identify each by its `name`, or else its
        number."""
        none: list[dict[str, Any]] = []
        items = self._read(key, none, list, f"sections with two brackets: [[{key}]]", _only_tables)
        return [
            Table(
                values, (*self._path, key, index), _section_name(key, values, index), self._findings
            )
            for index, values in enumerate(items)
        ]

    def _read(
        self,
        key: str,
        default: Value,
        kind: type[Raw],
        expected: str,
        check: Callable[[Raw], Value],
    ) -> Value:
        self._known_keys.append(key)
        if key not in self._values:
            return default
        value = self._values[key]
        # bool is a subclass of int.
        if not isinstance(value, kind) or (kind is int and isinstance(value, bool)):
            # A command that is written as a list may have a secret.
            shown = "a list" if isinstance(value, list) else _brief(value)
            self.error(key, f"must be {expected}, not {shown}")
            return default
        try:
            return check(value)
        except _InvalidValue as invalid:
            self.error(key, *invalid.args)
            return default


class _InvalidValue(Exception):
    """Raised by a reader's check, with a message and optionally a suggestion."""


def _only_tables(values: list[Any]) -> list[dict[str, Any]]:
    if not all(isinstance(value, dict) for value in values):
        raise _InvalidValue("must be sections with two brackets, not a list of values")
    return values


def _section_name(key: str, values: Mapping[str, Any], index: int) -> str:
    name = values.get("name")
    label = name if isinstance(name, str) and NAME.fullmatch(name) else f"#{index + 1}"
    return f"{key}[{label}]"


def _suggest(text: str, candidates: Iterable[str]) -> str:
    matches = get_close_matches(text, list(candidates), n=1)
    return f"did you mean '{matches[0]}'?" if matches else ""


def _brief(value: object) -> str:
    """The value's repr, shortened to fit on one line."""
    try:
        text = repr(value) if not isinstance(value, bool) else str(value).lower()
    except ValueError:
        return "a number of thousands of digits"
    return text if len(text) <= 60 else f"{text[:50]}... ({len(text)} characters)"
