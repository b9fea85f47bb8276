"""Reads environment files and drop-ins as systemd does.

systemd skips a line that it does not understand, and takes a comment after a value for a part of
it. Here, both raise ConfigError with the file and line, but without its text, which may be secret.
"""

import re
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from coord.config.load import read_text
from coord.errors import ConfigError

_QUOTED: Final = r""""(?:[^"\\]|\\.)*"|'[^']*'"""
_LITERAL: Final = "(User|Group|WorkingDirectory|EnvironmentFile|Restart|.*Sec|.*Max|Limit.*)$"
_TYPOGRAPHIC: Final = "[\xa0\u200b\u2013\u2014\u2018-\u201e\ufeff]"


def for_systemd(text: str) -> bytes:
    """An environment file's content. In one, a backslash before CRLF continues no line."""
    return text.replace("\\\r\n", "\\\n").encode()


def read_environment(path: Path) -> dict[str, tuple[str, str]]:
    """Each variable's value, and its place for messages."""
    variables = {}
    for where, line in _lines(path, joint=""):
        name, value = _assignment(where, line, r"[A-Za-z_]\w*")
        if name != name.upper() and name.upper().startswith(("COORD_", "OPTIONS", "ROUTER_")):
            raise ConfigError(f"{where}: write {name.upper()} in capitals")
        if "${" in value:
            raise ConfigError(f"{where}: systemd expands no variable here: write its value")
        if not value.startswith(("'", '"')):
            value = re.sub(r"\\(.)", r"\1", value)
        elif not re.fullmatch(_QUOTED, value):
            raise ConfigError(f"{where}: put the whole value into one pair of quotes, or none")
        else:
            value = re.sub(r'\\(["\\`$])', r"\1", value[1:-1]) if value[0] == '"' else value[1:-1]
        variables[name] = (value, where)
    return variables


def read_drop_in(path: Path) -> dict[str, str]:
    """The last value of each key in [Service]."""
    section, values = "", {}
    for where, line in _lines(path, joint=" "):
        if line.startswith("[") or not section:
            if not re.fullmatch(r"\[(Unit|Service|Install|X-.*)\]", section := line):
                raise ConfigError(f"{where}: systemd expects [Service], [Unit] or [Install] here")
        elif not section.startswith("[X-"):
            key, value = _assignment(where, line, r"[A-Z][\w-]*")
            if re.match(_LITERAL, key) and re.fullmatch(_QUOTED, value):
                raise ConfigError(f"{where}: remove the quotes, which systemd keeps in {key}")
            if section == "[Service]":
                values[key] = value
    return values


def _assignment(where: str, line: str, name: str) -> tuple[str, str]:
    if not (found := re.fullmatch(rf"({name})[ \t]*=[ \t]*(.*)", line, re.ASCII)):
        raise ConfigError(f"{where}: systemd would ignore this line: write it as Name=value")
    return found[1], found[2]


def _lines(path: Path, *, joint: str) -> Iterator[tuple[str, str]]:
    """Without comments. `joint` replaces the backslash that continues a line."""
    begun = ""
    for number, raw in enumerate((*re.split(r"\r\n|\r|\n", read_text(path)), ""), 1):
        where = f"{path}:{number}"
        if raw.lstrip(" \t").startswith(("#", ";")):
            if not joint and (begun or raw.endswith("\\")):
                raise ConfigError(f"{where}: a comment cannot be a part of a continued line")
            continue
        if re.search(r"(?<!\\)\\[ \t]+$", raw):
            raise ConfigError(f"{where}: remove the space after the backslash")
        if (len(raw) - len(raw.rstrip("\\"))) % 2:
            begun += raw[:-1] + joint
            continue
        line, begun = (begun + raw).strip(" \t"), ""
        unquoted = "" if line.startswith("Description") else re.sub(_QUOTED, "_", line)
        if re.search(r"\s#" if line.startswith("Exec") else r"\s[#;]", unquoted):
            raise ConfigError(
                f"{where}: systemd would take the comment for a part of the value: move it to a "
                f"line of its own"
            )
        if odd := re.search(_TYPOGRAPHIC, unquoted):
            raise ConfigError(f"{where}: replace {odd[0]!a} by a plain space, hyphen or quote")
        if line:
            yield where, line
