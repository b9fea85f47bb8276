"""Finds the line number of each key in a TOML file.

`tomllib` does not report positions. It has already accepted the file when this runs, so a simple
scan is enough: it matches headers and keys, and skips values by their strings, brackets and
comments.
"""

import re
from collections.abc import Sequence
from typing import Final, TypeAlias

Path: TypeAlias = tuple[str | int, ...]
"""Keys and indexes: ("node", 1, "peer") is `peer` in the second [[node]]."""

_KEY_PART: Final = r"""(?:[A-Za-z0-9_-]+|"(?:[^"\\\n]|\\.)*"|'[^'\n]*')"""
_KEY: Final = rf"{_KEY_PART}(?:[ \t]*\.[ \t]*{_KEY_PART})*"
_BLANK: Final = re.compile(r"(?:[ \t\r\n]|#[^\n]*)*")
_HEADER: Final = re.compile(rf"(\[\[?)[ \t]*({_KEY})[ \t]*\]\]?")
_ASSIGNMENT: Final = re.compile(rf"({_KEY})[ \t]*=")
_VALUE_TOKEN: Final = re.compile(
    r'"""(?:[^\\]|\\.)*?"{3,5}'
    r"|'''.*?'{3,5}"
    r'|"(?:[^"\\\n]|\\.)*"'
    r"|'[^'\n]*'"
    r"|#[^\n]*"
    r"|[^\"'#\[\]{}\n]+"
    r"|.",
    re.DOTALL,
)


def locate(text: str) -> dict[Path, int]:
    """Returns the 1-based line of every table and key, except those inside inline tables."""
    lines: dict[Path, int] = {}
    counts: dict[Path, int] = {}
    table: Path = ()
    line, counted, offset = 1, 0, 0
    while (offset := _skip(_BLANK, text, offset)) < len(text):
        line, counted = line + text.count("\n", counted, offset), offset
        if header := _HEADER.match(text, offset):
            table = _resolve(_split_key(header[2]), counts)
            lines.setdefault(table, line)
            if header[1] == "[[":
                counts[table] = counts.get(table, -1) + 1
                table = (*table, counts[table])
            lines.setdefault(table, line)
            offset = header.end()
        elif assignment := _ASSIGNMENT.match(text, offset):
            key = (*table, *_split_key(assignment[1]))
            for length in range(len(table) + 1, len(key) + 1):
                lines.setdefault(key[:length], line)
            offset = _skip_value(text, assignment.end())
        else:
            break
    return lines


def line_of(path: Sequence[str | int], lines: dict[Path, int]) -> int:
    """Returns the line of a key, or of the closest enclosing table; 0 if there is none."""
    for length in range(len(path), 0, -1):
        if tuple(path[:length]) in lines:
            return lines[tuple(path[:length])]
    return 0


def _resolve(names: Path, counts: dict[Path, int]) -> Path:
    """[node.labels] after a [[node]] belongs to the last node."""
    path: Path = ()
    for name in names[:-1]:
        path = (*path, name)
        if path in counts:
            path = (*path, counts[path])
    return (*path, names[-1])


def _split_key(key: str) -> Path:
    return tuple(part.strip("\"'") for part in re.findall(_KEY_PART, key))


def _skip_value(text: str, offset: int) -> int:
    depth = 0
    for part in _VALUE_TOKEN.finditer(text, offset):
        if part[0] == "\n" and depth <= 0:
            return part.start()
        depth += (part[0] in "[{") - (part[0] in "]}")
    return len(text)


def _skip(pattern: re.Pattern[str], text: str, offset: int) -> int:
    match = pattern.match(text, offset)
    return offset if match is None else match.end()
