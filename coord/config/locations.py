"""Where each key of a TOML file stands.

The standard library's parser tells no lines. It has already accepted the file when this looks, so a
light scan suffices: headers, keys, and values skipped as strings, brackets and comments.
"""

import re
from collections.abc import Sequence
from typing import Final, TypeAlias

Path: TypeAlias = tuple[str | int, ...]
"""Names and places: ("node", 1, "peer") is the second [[node]]'s peer."""

_WORD: Final = r"""(?:[A-Za-z0-9_-]+|"(?:[^"\\\n]|\\.)*"|'[^'\n]*')"""
_KEY: Final = rf"{_WORD}(?:[ \t]*\.[ \t]*{_WORD})*"
_BLANK: Final = re.compile(r"(?:[ \t\r\n]|#[^\n]*)*")
_HEADER: Final = re.compile(rf"(\[\[?)[ \t]*({_KEY})[ \t]*\]\]?")
_ASSIGNMENT: Final = re.compile(rf"({_KEY})[ \t]*=")
_PART: Final = re.compile(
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
    """The line of every table and key, counted from 1. What stands inside a value (an inline table)
    is not looked at."""
    found: dict[Path, int] = {}
    counts: dict[Path, int] = {}
    table: Path = ()
    line, counted, place = 1, 0, 0
    while (place := _end(_BLANK, text, place)) < len(text):
        line, counted = line + text.count("\n", counted, place), place
        if header := _HEADER.match(text, place):
            table = _resolved(_words(header[2]), counts)
            found.setdefault(table, line)
            if header[1] == "[[":
                counts[table] = counts.get(table, -1) + 1
                table = (*table, counts[table])
            found.setdefault(table, line)
            place = header.end()
        elif assignment := _ASSIGNMENT.match(text, place):
            key = (*table, *_words(assignment[1]))
            for length in range(len(table) + 1, len(key) + 1):
                found.setdefault(key[:length], line)
            place = _after_value(text, assignment.end())
        else:
            break
    return found


def line_of(path: Sequence[str | int], lines: dict[Path, int]) -> int:
    """The line of a key, or of the nearest thing around it; 0 if nothing is."""
    for length in range(len(path), 0, -1):
        if tuple(path[:length]) in lines:
            return lines[tuple(path[:length])]
    return 0


def _resolved(names: Path, counts: dict[Path, int]) -> Path:
    """[node.labels] after a [[node]] belongs to the last node."""
    path: Path = ()
    for name in names[:-1]:
        path = (*path, name)
        if path in counts:
            path = (*path, counts[path])
    return (*path, names[-1])


def _words(key: str) -> Path:
    return tuple(word.strip("\"'") for word in re.findall(_WORD, key))


def _after_value(text: str, place: int) -> int:
    depth = 0
    for part in _PART.finditer(text, place):
        if part[0] == "\n" and depth <= 0:
            return part.start()
        depth += (part[0] in "[{") - (part[0] in "]}")
    return len(text)


def _end(pattern: re.Pattern[str], text: str, place: int) -> int:
    match = pattern.match(text, place)
    return place if match is None else match.end()
