"""The [backup] table of agent.toml."""

import os
import re
import shutil
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from coord.agent.databases.settings import Database
from coord.agent.redaction import name_of
from coord.config.tables import Table
from coord.wire.diagnostics import BACKUPS_MAX

SOURCE: Final = "{source}"


@dataclass(frozen=True, slots=True, kw_only=True)
class BackupSettings:
    directory: Path
    hour: int
    minute: int
    """In the host's time zone."""
    keep: int
    timeout_ms: int
    """For a dump, and for each command."""
    command: tuple[str, ...] = ()
    """Takes the backup, in place of the dump."""
    copy_command: tuple[str, ...] = ()
    """Has SOURCE in a word. Never set together with `command`."""


def read_backup(
    sections: Table, database: Database | None, directory: Path
) -> BackupSettings | None:
    """Records errors in the table. Paths are relative to `directory`."""
    if "backup" not in sections:
        return None
    table = sections.table("backup")
    table.check_paths("directory")
    folder = table.text("directory")
    if not (at := re.fullmatch(r"([01]?\d|2[0-3]):([0-5]\d)", table.text("at", "03:00").strip())):
        table.error("at", "is not a time of day", 'such as "03:00"')
    backup = BackupSettings(
        directory=Path(os.path.normpath(directory / folder)),
        hour=int(at[1]) if at else 0,
        minute=int(at[2]) if at else 0,
        keep=table.integer("keep", 7, least=1, most=BACKUPS_MAX),
        timeout_ms=table.duration("timeout", 4 * 3_600_000, least_ms=1000),
        command=table.command("command"),
        copy_command=table.command("copy_command"),
    )
    table.finish()
    if database is None:
        sections.error("backup", "needs [postgres], [mariadb] or [mysql]", "remove it")
    elif not folder:
        table.error("directory", "is missing", 'such as "/var/lib/coord-orders/backups"')
    elif backup.directory.is_relative_to(os.path.normpath(database.data)):
        table.error("directory", "is inside the data directory, which a clone replaces")
    if backup.copy_command and backup.command:
        table.error("copy_command", "has no dump to copy, because `command` is set", "remove one")
    elif backup.copy_command and not any(SOURCE in word for word in backup.copy_command):
        table.error("copy_command", f"must contain {SOURCE}, which stands for the backup's folder")
    for key, argv in (("command", backup.command), ("copy_command", backup.copy_command)):
        # Not an error, because an agent that does not start would take the database down.
        if argv and shutil.which(argv[0]) is None:
            table.warn(key, f"'{name_of(argv)}' was not found on this machine or is not executable")
    return backup
