"""The command that creates a new database, and the user's `initdb_options` for it."""

import locale
from pathlib import Path
from typing import Final

from coord.agent.databases.postgres.config.binaries import binary_version
from coord.agent.databases.postgres.config.settings import Postgres

NO_CHECKSUMS: Final = "--no-data-checksums"
CHECKSUMS_BY_DEFAULT: Final = 18
"""Earlier versions do not know NO_CHECKSUMS."""


def initdb_command(settings: Postgres, target: Path, password_file: Path) -> tuple[str, ...]:
    options = list(settings.initdb_options)
    if NO_CHECKSUMS not in options:
        options.append("--data-checksums")
    elif (binary_version(settings.program("postgres")) or 0) < CHECKSUMS_BY_DEFAULT:
        options = [option for option in options if option != NO_CHECKSUMS]
    # The user's options come last: they override the encoding, and one that lacks its value
    # cannot take the next argument for it.
    options.sort(key=lambda option: option != "--data-checksums")
    encoding = () if _has_own_encoding(options) else ("-E", "UTF8")
    return (
        *(str(settings.program("initdb")), "-D", str(target), "-U", settings.role, *encoding),
        *("--pwfile", str(password_file), "-A", "scram-sha-256", "--no-sync", *options),
    )


def _has_own_encoding(options: list[str]) -> bool:
    """Whether the locale dictates the encoding. Only the C locale suits every one."""
    given = dict(option.partition("=")[::2] for option in options)
    if name := given.get("--lc-ctype") or given.get("--locale"):
        return name not in ("C", "POSIX")
    return "--no-locale" not in given and locale.setlocale(locale.LC_CTYPE) not in ("C", "POSIX")


def initial_access(settings: Postgres) -> str:
    """The lines that a new database gets at the end of its pg_hba.conf."""
    lines = ["host all all all scram-sha-256", "host replication all all scram-sha-256"]
    if settings.replication_role:
        superuser = f'host all,replication "{settings.role}"'
        lines[:0] = (f"{superuser} samehost scram-sha-256", f"{superuser} all reject")
    return "".join(f"{line}\n" for line in lines)
