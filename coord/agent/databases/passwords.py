"""Which of an account's passwords each server accepts. During a rotation there are two."""

import os
import re
from pathlib import Path

from coord.errors import ConfigError
from coord.system.files import read_utf8


def read_password_file(path: Path) -> tuple[str, str]:
    """Its password, and a second one or "". Raises OSError and ConfigError."""
    lines = [line.strip() for line in re.split(r"\r\n?|\n", read_utf8(path).strip())]
    if len(lines) > 2 or not all(line and line.isprintable() for line in lines):
        raise ConfigError(f"{path} must hold one line, the password, or two during a rotation")
    return lines[0], "".join(lines[1:])


def as_utf8(password: str) -> str:
    """For an environment variable or `files.write`, which use the encoding of the locale."""
    return os.fsdecode(password.encode())


class Passwords:
    def __init__(self, *passwords: str) -> None:
        """The first is the one that the agent sets. Empty ones are ignored."""
        self._all = tuple(dict.fromkeys(filter(None, passwords))) or ("",)
        self._accepted: dict[str, str] = {}
        """By address: the password of the last successful login."""
        self._last = self._all[0]
        """The password of the last successful login anywhere; at first, the one that the agent
        sets."""

    @property
    def rotating(self) -> bool:
        return len(self._all) > 1

    def of(self, server: str) -> str:
        """The one that this server accepted last, or else the one that any server did."""
        return self._accepted.get(server, self._last)

    def to_try(self, server: str) -> list[str]:
        return list(dict.fromkeys((self.of(server), *self._all)))

    def accepted(self, server: str, password: str) -> None:
        self._accepted[server] = self._last = password
