"""Finds typed values that would be read otherwise than their writer probably meant.

`check` and `deploy` refuse such a value. A node or an agent starts with it and warns, because a
refusal at a reboot would be an outage. Each function returns a message and a remedy, or None.
"""

import re
import shlex
import unicodedata
from typing import Final, TypeAlias

from coord.errors import Finding
from coord.net.addresses import parse_listen, split_list

Doubt: TypeAlias = tuple[str, str] | None

_QUOTED: Final = r"""'[^']*'|"(?:[^"\\]|\\.)*"|\\."""
_WORD: Final = re.compile(rf"""(?:{_QUOTED}|[^ \t\r\n'"\\])+""", re.DOTALL)
_OPERATOR: Final = re.compile(r"\|[|&]?|&&?|;;?|&>>?|\d?(?:>[>|]?|<{1,3}|[<>]&[\d-]?)")
_PASTED: Final = re.compile(r"[^\S\x00-\x7f]|[\u200b\ufeff]|^[\u2013\u2014\u2018\u201c\u201e]")
"""What word processors and web pages put in place of a space, a dash or a quote."""
_CONTINUATION: Final = re.compile(
    r"""(?P<end>\\[ \t]*\r?\n)|(?P<double>"(?:[^"\\]|\\.)*")|'[^']*'|\\.""", re.DOTALL
)


class Ambiguity(Finding):
    """One of a file's warnings that `check` and `deploy` take for an error."""


def split_command(text: str) -> tuple[str, ...]:
    """The words of a command, by the shell's rules for quotes and backslashes. Raises
    ValueError."""
    return tuple(shlex.split(_join_lines(text)))


def _join_lines(text: str) -> str:
    """Removes each backslash at a line's end, with the line break, except in single quotes."""

    def join(match: re.Match[str]) -> str:
        if match["double"]:
            return re.sub(r"\\\n|(\\.)", r"\1", match[0])
        return "" if match["end"] else match[0]

    return _CONTINUATION.sub(join, text)


def in_command(text: str) -> Doubt:
    """The message does not repeat the command, which may contain a secret."""
    for word in _WORD.findall(_join_lines(text)):
        if _OPERATOR.fullmatch(word):
            return (
                f"runs without a shell, so the program gets {word} as an argument",
                f"write sh -c '...' around the command, or '{word}' if it is an argument",
            )
        if pasted := _PASTED.search(re.sub(_QUOTED, "x", word)):
            name = unicodedata.name(pasted[0], "character").lower()
            return (
                f"has U+{ord(pasted[0]):04X} ({name}), which becomes a part of an argument",
                "retype it, or put it in quotes",
            )
    return None


def in_path(text: str) -> Doubt:
    """The remedy keeps the old place, because another data directory would be empty."""
    if re.match(r"~|\$[{A-Za-z_]", text):
        first = text.partition("/")[0]
        return (
            f"{first} is not expanded, but taken for a folder of that name",
            f'write the full path, or "./{text}" to keep using files that are already there',
        )
    if text != text.strip():
        literal = ("./" if text[0].isspace() else "") + text + ("/." if text[-1].isspace() else "")
        return (
            "begins or ends with a space, which becomes a part of the name",
            f'remove it, or write "{literal}" to keep using files that are already there',
        )
    return None


def in_address(text: str) -> Doubt:
    """For a key that takes one address. Text of another form, such as a URL, is left alone."""
    parts = split_list(text)
    if parts == [text] or not re.search(r"[.:,;]", text) or not all(map(_is_address, parts)):
        return None
    return f"{text!r} is taken for one host", "write one address, without , or ; or a space"


def in_url(text: str) -> Doubt:
    before_query = text.partition("?")[0]
    host = before_query.partition("://")[2].partition("/")[0].rpartition("@")[2]
    if re.search(r"[,;\s]", host) or re.search(r"[,;\s]https?://", before_query):
        return "is taken for one URL with one host", "write one URL, without a list of hosts"
    return None


def _is_address(text: str) -> bool:
    try:
        parse_listen(text)
    except ValueError:
        return False
    return True
