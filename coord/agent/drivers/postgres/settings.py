"""[postgres] in agent.toml: where a member's server lives, and how it is copied."""

import shutil
from dataclasses import dataclass
from importlib.util import find_spec
from pathlib import Path
from typing import Final

from coord.agent.drivers.database import Database, read_database
from coord.config.reading import Table

VERSIONS: Final = "/usr/lib/postgresql"
"""Where Debian keeps the programs of each version."""
OLDEST: Final = 13
"""The first that follows another primary without a restart, and rewinds after a crash by itself."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Postgres(Database):
    access: tuple[str, ...] = ()
    """Lines of pg_hba.conf, which is written anew with them; none: the file is left alone."""

    def ready(self) -> tuple[str, ...]:
        """A command that succeeds where the server answers."""
        where = ("-h", self.host, "-p", str(self.port), "-t", "2")
        return (str(self.programs / "pg_isready"), "-q", *where)


def read_postgres(table: Table, address: str, folder: Path) -> Postgres:
    """See `read_database`."""
    if find_spec("psycopg") is None:
        table.wrong("data", "the agent needs psycopg for this", "pip install 'psycopg[binary]'")
    settings = Postgres(
        **read_database(table, address, folder, "postgres"),
        programs=_programs(table),
        access=table.texts("access"),
    )
    table.finish()
    return settings


def _programs(table: Table) -> Path:
    named = table.text("programs")
    folder = Path(named) if named else newest_programs()
    if folder is None or not (folder / "postgres").exists():
        table.wrong(
            "programs",
            f"{named} has no 'postgres'" if named else "PostgreSQL's server is not installed",
            f'install version {OLDEST} or newer, or name the folder: "/usr/pgsql-16/bin"',
        )
    return folder or Path()


def newest_programs() -> Path | None:
    """The folder with the newest server's programs that is found on this machine."""
    kept = Path(VERSIONS)
    known = [one for one in kept.iterdir() if one.name.isdigit()] if kept.is_dir() else []
    known = [one for one in known if (one / "bin/initdb").exists()]
    if known:
        return max(known, key=lambda one: int(one.name)) / "bin"
    on_path = shutil.which("initdb")
    return Path(on_path).parent if on_path else None
