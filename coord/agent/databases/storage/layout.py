"""Which files make up a database, and on which disks they are."""

import os
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Final

from coord.agent.databases.storage.files import entries, same_mount
from coord.agent.databases.storage.flags import Flag
from coord.errors import StorageError

LOST_AND_FOUND: Final = "lost+found"
DISCARD: Final = "discard"
"""In the reinit request: delete the data instead of keeping them."""
CONFIGURATION: Final = ("*.conf", "*.cnf", "*.pem", "*.crt", "*.key", "*.crl", "*.flag", "*.my")
BACKUPS: Final = ("*.sql", "*.tar", "*.tgz", "*.gz", "*.xz", "*.zst", "*.bz2", "*.zip", "*.bak")
POSTGRES_FILES: Final = (
    *("base", "global", "pg_commit_ts", "pg_dynshmem", "pg_logical", "pg_multixact", "pg_notify"),
    *("pg_replslot", "pg_serial", "pg_snapshots", "pg_stat", "pg_subtrans", "pg_tblspc", "pg_wal"),
    *("pg_twophase", "pg_xact", "PG_VERSION", "postmaster.pid", "postmaster.opts", "*.signal"),
    *("backup_label*", "backup_manifest", "tablespace_map*", "coord.*"),
    *("pg_tde", "orioledb_*", "cstore_fdw"),  # Extensions that store data at the top level.
)
WAL_FILES: Final = ("[0-9A-F]" * 8 + "*", "archive_status", "summaries", "xlogtemp*", "RECOVERY*")
MYSQL_FILES: Final = (
    *("*.ibd", "*.frm", "*.sdi", "db.opt", "*.index", "*.sst", "*.CSM", "*.MY[DI]", "*.ARZ"),
    *("#*", "ibdata*", "ib_*", "undo*", "aria_log*"),
)
"""A subdirectory with one of these is the server's."""


@dataclass(frozen=True, slots=True)
class Layout:
    marker: str
    """A file that every database has. It moves out first and in last."""
    inner_work: str
    """The work directory, where it has to be inside: a name that the server's tools skip."""
    owns: Callable[[Path], bool]
    """Whether an entry of the data directory is part of the database, and so is replaced."""
    forbidden_mode: int = 0
    """The server does not start if its directory has one of these permission bits."""

    def contents(self, directory: Path) -> list[Path]:
        ignored = (LOST_AND_FOUND, ".snapshot", ".zfs", Flag.VACANT, Path(self.inner_work).parts[0])
        return [entry for entry in entries(directory) if entry.name not in ignored]


@dataclass(frozen=True, slots=True)
class Volume:
    """A directory with a part of the database: the data directory, a WAL disk, a tablespace."""

    path: Path
    work: Path
    """For staged and replaced files; on the same mount."""
    link: str = ""
    """The link or mount point that leads here, relative to the data directory."""
    only: Sequence[str] = ("*",)
    """Globs for the database's entries. Major versions may share a tablespace directory."""


def _matches(entry: Path, *patterns: str) -> bool:
    return any(fnmatchcase(entry.name, pattern) for pattern in patterns)


def _is_configuration(entry: Path) -> bool:
    if not entry.is_dir():
        return _matches(entry, *CONFIGURATION, "*keyring*") and entry.name != "auto.cnf"
    inside = entries(entry)
    return bool(inside) and all(_matches(one, *CONFIGURATION) for one in inside)


def _postgres_owns(entry: Path) -> bool:
    configuration = _matches(entry, *CONFIGURATION, "coord.password", "coord.inherited.*")
    return _matches(entry, *POSTGRES_FILES) and not configuration


def _mysql_owns(entry: Path) -> bool:
    """Schemas and log files may have any name."""
    if not entry.is_dir():
        backup = _matches(entry, *BACKUPS) and not _matches(entry, "coord.*")
        return not backup and not _is_configuration(entry)
    if (entry / "backup-my.cnf").exists():  # Made by mariadb-backup or XtraBackup.
        return False
    inside = [one for one in entries(entry) if not _matches(one, LOST_AND_FOUND, ".coord")]
    system = _matches(entry, "#*", "mysql", "performance_schema", "sys")
    return system or not inside or any(_matches(one, *MYSQL_FILES) for one in inside)


# pg_basebackup skips names that begin with pgsql_tmp; pg_rewind does so only below the top level.
POSTGRES: Final = Layout("global/pg_control", "pgsql_tmp.coord/pgsql_tmp", _postgres_owns, 0o027)
# InnoDB does not look for tablespaces in hidden directories.
MYSQL: Final = Layout("coord.database", ".coord", _mysql_owns)


def leads_elsewhere(entry: Path) -> bool:
    """Whether it is a link to a directory, or a mount point."""
    return entry.is_dir() and (entry.is_symlink() or not same_mount(entry, entry.parent))


def is_empty(data: Path, layout: Layout) -> bool:
    """Whether there is neither a database, nor a part of one, nor anything unexpected."""
    vacant = (data / Flag.VACANT).exists()
    for entry in layout.contents(data):
        if entry.name == Flag.REINIT:
            continue
        if leads_elsewhere(entry) and (vacant or not layout.contents(entry)):
            continue
        if layout.owns(entry) or not (vacant or _is_configuration(entry)):
            return False
    return True


def work_directories(path: Path, layout: Layout) -> tuple[Path, Path]:
    """The two candidates: beside the directory, and inside it."""
    return path.with_name(f"{path.name}.coord"), path / layout.inner_work


def volume_at(
    path: Path, data: Path, layout: Layout, link: str = "", only: Sequence[str] = ("*",)
) -> Volume:
    path = path.resolve()
    beside, inside = work_directories(path, layout)
    usable = (
        not inside.exists()
        and not beside.is_relative_to(data.resolve())
        and same_mount(path, path.parent)
        and os.access(beside if beside.exists() else path.parent, os.W_OK)
    )
    return Volume(path, beside if usable else inside, link, only)


def linked_volumes(data: Path, layout: Layout) -> list[Volume]:
    """The volumes to which the data directory leads."""
    found = []
    owned = [entry for entry in layout.contents(data) if layout.owns(entry)]
    for entry in (*owned, *entries(data / "pg_tblspc")):
        if entry.is_symlink() and not entry.exists():
            raise StorageError(
                f"{entry} links to {entry.readlink()}, which is missing: mount its disk, create "
                f"the directory, or remove the link"
            )
        if leads_elsewhere(entry):
            only = WAL_FILES if entry.name == "pg_wal" else ("*",)
            if entry.parent != data:
                only = (f"PG_{(data / 'PG_VERSION').read_text().strip()}_*",)
            found.append(volume_at(entry, data, layout, str(entry.relative_to(data)), only))
    return found
