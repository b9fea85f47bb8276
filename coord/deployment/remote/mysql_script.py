"""Prepares a script for the client of MariaDB or MySQL.

With its default options, the client drops the comments of routines and the carriage returns of
strings, and refuses zero bytes. With the options against that, a mere space or comment before one
of its commands counts as the start of a statement. It then takes DELIMITER and the next statement
for one command, and reports no error. So the script is split here as the client would split it, and
what stands between its statements is removed. Lines keep their numbers.
"""

import re
from functools import lru_cache
from typing import IO, Final

_NO_ESCAPES: Final = b"NO_BACKSLASH_ESCAPES"
_GAP: Final = re.compile(rb"\s+|\xef\xbb\xbf|(?:#|--).*|(?P<open>/\*(?!M?!))")
"""What may stand between statements. There, two dashes need no space to begin a comment."""
_COMMAND: Final = re.compile(
    rb"(?i)(\?|charset|clear|connect|delimiter|ego|exit|go|help|no(?:pager|tee|warning)|pager|print"
    rb"|prompt|query_attributes|quit|rehash|resetconnection|sandbox|source|status|system|tee|use"
    rb"|warnings)(?!\w)"
)
_DELIMITER: Final = re.compile(rb"""(?:(?i:delimiter)\s|\\d)\s*(?:(['"`])(.+?)\1|(\S+))""")
_SQL_MODE: Final = re.compile(
    rb"(?i)(?:/\*M?!\d*\s*)?SET(?!\s+(?:STATEMENT|GLOBAL)\b)\b[^;]*?"
    rb"[\s,](?:@@(?:SESSION\.)?)?sql_mode\s*:?=\s*([^;]*)"
)


def prepare(script: IO[bytes], prepared: IO[bytes], kind: str, sql_mode: bytes) -> list[str]:
    """Writes `prepared`, and returns the client's options for it. `sql_mode` is the server's."""
    script.seek(0)
    has_zero, changes_quoting = False, _NO_ESCAPES in sql_mode
    for line in script:
        has_zero |= b"\0" in line
        changes_quoting |= _NO_ESCAPES in line.upper()
    splitter = _Splitter(prepared, kind, sql_mode, is_certain=not changes_quoting)
    script.seek(0)
    for line in script:
        splitter.add(line.removesuffix(b"\r\n").removesuffix(b"\n"))
        if line.endswith(b"\r\n") and splitter.in_string:
            prepared.write(b"\r" if has_zero else b"\r\r")  # Only binary mode removes none.
        splitter.end_line()
    splitter.end_gap(remove=False)
    prepared.seek(0)
    return [
        *["--skip-binary-mode"] * (not has_zero),  # Binary mode refuses most commands.
        # The files that `source` reads are on the host, and are not prepared.
        *["--comments"] * splitter.commands.isdisjoint({b"source", b"\\."}),
        *["--column-names"] * (b"\\G" in splitter.commands),
    ]


@lru_cache(64)
def _rest(opener: bytes, *, escapes: bool) -> re.Pattern[bytes]:
    """Matches the rest of a string, name or comment."""
    if opener in (b"'", b'"') and escapes:
        return re.compile(rb"(?:[^%s\\]++|\\.)*%s" % (opener, opener))
    return re.compile(rb".*?" + re.escape(b"*/" if opener == b"/*" else opener))


@lru_cache(16)
def _tokens(delimiter: bytes, kind: str, *, escapes: bool) -> re.Pattern[bytes]:
    """Matches a part of a statement. For speed, a part can hold many strings. Python 3.11.2 gets
    possessive groups wrong."""
    end, quotes = re.escape(delimiter), (b"'", b'"', b"`")
    strings = b"|".join(
        b"%s[^%s]*+%s" % (one, one, one)
        if one == b"`" or not escapes
        else one + _rest(one, escapes=True).pattern
        for one in quotes
    )
    dollars = rb"|(?<![\w$])\$\w*\$" if kind == "mysql" else b""
    return re.compile(
        rb"(?P<command>\\[!.CPRThru?])(?:(?!%s|\*/).)*|(?P<end>%s|\\[Ggc])|(?P<short>\\[^N])"
        rb"""|(?:#|--(?!\S)).*|(?:[^-'"`\\/#$%s]++|-(?=\d)|%s){1,999}"""
        rb"""|(?P<open>['"`]|/\*(?!M?!)%s)|\\?."""
        % (end, end, re.escape(delimiter[:1]), strings, dollars)
    )


class _Splitter:
    """Follows the client through a script, and writes it without the gaps between statements."""

    def __init__(self, output: IO[bytes], kind: str, sql_mode: bytes, *, is_certain: bool) -> None:
        self.commands: set[bytes] = set()
        """The client's commands that the script has used, as words or with a backslash."""
        self._output = output
        self._kind = kind
        self._is_certain = is_certain
        """Whether it knows where strings end. Otherwise a gap might be part of one, and is removed
        only if the client would stumble over it."""
        self._escapes = self._default_escapes = _NO_ESCAPES not in sql_mode
        """Whether a backslash escapes a quote."""
        self._delimiter = b";"
        self._opened = b""
        """The opener of the present string, name or comment, if any."""
        self._gap: bytearray | None = bytearray()
        """What has followed the last statement, and is not written yet. None within a statement."""
        self._is_line_empty = True
        """Nothing but a gap precedes the present place in its line."""

    @property
    def in_string(self) -> bool:
        return self._opened not in (b"", b"/*")

    def add(self, line: bytes) -> None:
        """`line` is without its end."""
        at = 0
        while at < len(line):
            if self._opened:
                rest = _rest(self._opened, escapes=self._escapes).match(line, at)
                self._opened = b"" if rest else self._opened
                at += self._write(rest[0] if rest else line[at:])
            elif self._gap is None:
                at = self._add_token(line, at)
            elif not line.startswith(self._delimiter, at) and (gap := _GAP.match(line, at)):
                self._opened = gap["open"] or b""
                at += self._write(gap[0])
            else:
                at = self._begin(line, at)
                self._is_line_empty = False

    def end_line(self) -> None:
        self._write(b"\n")
        self._is_line_empty = self._gap is not None

    def end_gap(self, *, remove: bool) -> None:
        if gap := self._gap:
            remove = remove or self._is_certain or bool(re.search(rb"(?m)^\s*--\S|\xef\xbb", gap))
            self._output.write(b"\n" * gap.count(b"\n") if remove else gap)
            gap.clear()

    def _write(self, text: bytes) -> int:
        if self._gap is None:
            self._output.write(text)
        else:
            self._gap += text
        return len(text)

    def _begin(self, line: bytes, at: int) -> int:
        """Takes a command without a delimiter, or begins a statement. Returns where to go on."""
        command = _COMMAND.match(line, at)
        self.end_gap(remove=bool(command) or line.startswith(b"\\", at))
        if command:
            self._note(command[0].lower())
            if _DELIMITER.match(line, at):
                return self._change_delimiter(line, at)
            if self._is_line_empty and self._delimiter not in line[at:] and b"\\g" not in line[at:]:
                self._output.write(line[at:])
                return len(line)
        elif mode := _SQL_MODE.match(line, at):
            self._change_mode(mode[1].upper())
        elif line.startswith(b"\\", at):  # Only what follows it may begin a statement.
            return self._add_token(line, at)
        self._gap = None
        return at

    def _add_token(self, line: bytes, at: int) -> int:
        if line.startswith(b"\\d", at) and (token := _DELIMITER.match(line, at)):
            self._delimiter = token[2] or token[3]
        else:
            token = _tokens(self._delimiter, self._kind, escapes=self._escapes).match(line, at)
            assert token is not None
            self._opened = token["open"] or b""
            if name := token["command"] or token["end"]:
                self._note(name)
            if token["end"]:
                self._gap = bytearray()
        self._output.write(token[0])
        return token.end()

    def _note(self, command: bytes) -> None:
        self.commands.add(command)
        if command in (b"charset", b"\\C"):  # In some, a character can end with a backslash.
            self._is_certain = False

    def _change_delimiter(self, line: bytes, at: int) -> int:
        """The command gets a line of its own. After a statement in the same line, it may end with
        the former delimiter."""
        text, rest = line[at:], b""
        if not self._is_line_empty:
            self._output.write(b"\n")
            head, _, tail = text.partition(self._delimiter)
            text, rest = (head, tail) if _DELIMITER.match(head) else (text, rest)
        found = _DELIMITER.match(text)
        assert found is not None
        self._delimiter = found[2] or found[3]
        self._output.write(found[0] + (b"\n" if rest else b""))
        return len(line) - len(rest)

    def _change_mode(self, value: bytes) -> None:
        if _NO_ESCAPES in value:
            self._escapes = value.startswith(b"REPLACE")
        elif value.startswith((b"'", b'"')):
            self._escapes = True
        elif b"@@" not in value:  # A saved value, or DEFAULT.
            self._escapes = self._default_escapes
