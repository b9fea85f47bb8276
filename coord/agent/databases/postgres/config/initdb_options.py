"""Validates `initdb_options`."""

import re
from typing import Final

RESERVED: Final = {
    "pgdata": "set `data`",
    "username": "set `role`",
    **dict.fromkeys(("pwfile", "pwprompt"), "set `password_file`"),
    **dict.fromkeys(("auth", "auth-host", "auth-local"), "set `access`"),
    "waldir": "make pg_wal in the empty data directory a link to that directory",
    "allow-group-access": "create the data directory with the mode 0750",
    **dict.fromkeys(
        ("sync-only", "show", "help", "version", "no-clean", "noclean", "no-sync", "nosync"),
        "remove it",
    ),
}
"""The options that the agent decides on, each with what to do instead."""


def option_problem(option: str) -> tuple[str, str] | None:
    """Why this entry of `initdb_options` is not accepted, and the remedy."""
    if not (match := re.fullmatch(r"--([a-z][a-z-]*)(=.*)?", option)):
        return f"{option!r} is not a long option", 'write it like "--locale=C.UTF-8"'
    for name, remedy in RESERVED.items():
        if name.startswith(match[1]):  # initdb accepts abbreviations.
            return f"--{name} is up to the agent", remedy
    return None
