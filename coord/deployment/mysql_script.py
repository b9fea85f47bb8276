"""Chooses the options with which the client of MariaDB or MySQL runs a script.

The plain client drops the comments of routines and the carriage returns of strings, and refuses
zero bytes. The options against that make it refuse some of its own syntax, so a script gets them
unless it has such syntax.
"""

import re
from collections.abc import Iterator
from functools import lru_cache
from typing import IO, Final

_COMMAND: Final = re.compile(
    rb"(?i)\s*(use|source|status|charset|connect|warnings|nowarning|system|quit|exit)\s"
)
_DELIMITER: Final = re.compile(rb"""\s*(?:(?i:delimiter)\s|(\\d))\s*['"`]?([^\s'"`]+)""")
_REST: Final = {
    b"'": rb"(?:[^'\\]++|\\.)*'",
    b'"': rb'(?:[^"\\]++|\\.)*"',
    b"`": rb"[^`]*+`",
    b"/*": rb".*?\*/",
}
"""Matches the rest of a string, name or comment, by opener."""


def client_options(script: IO[bytes]) -> list[str]:
    script.seek(0)
    found = set(_scan(script))
    binary = "zero" in found or ("return" in found and "command" not in found)
    return [
        *["--skip-binary-mode"] * (not binary),
        *["--comments"] * ("refused comment" not in found),
        *["--column-names"] * ("vertical" in found),
    ]


@lru_cache(16)
def _tokens(delimiter: bytes) -> re.Pattern[bytes]:
    """The token pattern; `text` has strings for speed. Python 3.11.2 breaks possessive groups."""
    strings = b"|".join(quote + rest for quote, rest in _REST.items() if quote != b"/*")
    return re.compile(
        rb"(?P<end>%s)|\s+|(?:#|--(?!\S)).*|(?P<command>\\[GgcdquWw.!])"
        rb"""|(?P<text>(?:[^-'"`\\/#%s]++|%s){1,999})|(?P<open>['"`]|/\*(?!M?!))|(?P<other>\\?.)"""
        % (re.escape(delimiter), re.escape(delimiter[:1]), strings)
    )


def _scan(script: IO[bytes]) -> Iterator[str]:
    """Yields the script's features. As in the client, a command must begin a statement's line."""
    delimiter, opened, in_statement, after_comment = b";", b"", False, False
    for line in script:
        yield from ["zero"] * (b"\0" in line) + ["return"] * line.endswith(b"\r\n")
        if not (opened or in_statement):
            if re.match(rb"\s*--\S", line):
                yield "refused comment"
                continue
            if (new := _DELIMITER.match(line)) or (_COMMAND.match(line) and delimiter not in line):
                yield from ["refused comment"] * after_comment
                yield from ["command"] * bool(not new or new[1])
                delimiter = new[2] if new else delimiter
                continue
        at = 0
        while token := (re.compile(_REST[opened]) if opened else _tokens(delimiter)).match(
            line, at
        ):
            at, kind = token.end(), token.lastgroup
            opened = token[0] if kind == "open" else b""
            if kind == "command":
                yield from ["command", *["vertical"] * (token[0] == b"\\G")]
            if kind in ("end", "command"):
                in_statement = after_comment = False
            elif opened == b"/*":
                after_comment = True
            elif kind:
                in_statement = True
