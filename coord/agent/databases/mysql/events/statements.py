"""What CREATE, ALTER and DROP EVENT do to whether an event is enabled. No I/O."""

import re
from collections.abc import Collection, Iterator
from itertools import islice, takewhile
from typing import Final

from coord.agent.databases.mysql.server.binlog import unquoted

Name = tuple[str, str]
"""An event's schema, and its name in lower case."""

TOKEN: Final = re.compile(
    r"""/\*M?!\d* | \*/ | /\*.*?\*/ | (?:--\s|\#)[^\n]*
    | (?P<token> `(?:[^`]|``)*` | '(?:[^'\\]|\\.|'')*' | "(?:[^"\\]|\\.|"")*"
        | [\w$\ufffd]+ | \S)""",
    re.VERBOSE | re.DOTALL,
)
"""The server runs the contents of a comment that begins with /*!."""
PREFIX: Final = re.compile(
    r"(CREATE|ALTER|DROP) (OR REPLACE )?(DEFINER = (\S+ (@ \S+ ([.-] \S+ )*|\( \) )?))?EVENT "
    r"(?P<guard>IF (NOT )?EXISTS )?"
)
MAX_TOKENS: Final = 500
"""More than can precede an event's body."""


def apply(
    enabled: dict[Name, bool], statement: str, schema: str, existing: Collection[Name]
) -> None:
    """Change `enabled` as the statement did on the primary.

    `schema`: the statement's default. `existing`: the events that the server has now. A statement
    may spell their schemas in upper case if the server ignores the case.
    """
    if next(_tokens(statement), "").upper() not in ("CREATE", "ALTER", "DROP"):
        return
    tokens = list(islice(_tokens(statement), MAX_TOKENS))
    words = ["?" if token[0] in "`'\"" else token.upper() for token in tokens]
    if not (prefix := PREFIX.match(" ".join(words) + " ")):
        return

    schemas = {one for one, _ in existing}

    def name_at(index: int) -> tuple[Name, int]:
        own = schema
        if words[index + 1 : index + 2] == ["."]:
            own, index = unquoted(tokens[index]), index + 2
        name = own if own in schemas else own.lower(), unquoted(tokens[index]).lower()
        return _meant(name, {*existing, *enabled}), index + 1

    name, rest = name_at(prefix[0].count(" "))
    if words[0] == "DROP":
        enabled.pop(name, None)
        return
    if words[0] == "CREATE" and prefix["guard"] and name in enabled:
        return
    state = enabled.pop(name, None)
    if words[0] == "CREATE":
        state = True
    if "RENAME" in _clauses(words[rest:]):
        name, rest = name_at(words.index("RENAME", rest) + 2)
    clauses = _clauses(words[rest:])
    if "ENABLE" in clauses or "DISABLE" in clauses:
        state = "ENABLE" in clauses
    if state is not None:
        enabled[name] = state


def _meant(name: Name, known: Collection[Name]) -> Name:
    """The only known event that the name can mean, or else the name. The log has a statement in
    its client's character set, so a name may have U+FFFD for each character beyond ASCII."""

    def in_ascii(one: Name) -> list[bytes]:
        return [part.lower().encode("ascii", "replace") for part in one]

    if "\ufffd" not in "".join(name):
        return name
    matches = [one for one in known if in_ascii(one) == in_ascii(name)]
    return matches[0] if len(matches) == 1 else name


def _clauses(words: list[str]) -> list[str]:
    return list(takewhile(lambda word: word != "DO", words))


def _tokens(statement: str) -> Iterator[str]:
    return (found["token"] for found in TOKEN.finditer(statement) if found["token"])
