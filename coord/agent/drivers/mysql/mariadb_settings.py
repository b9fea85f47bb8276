"""[mariadb] in agent.toml: where a member's server lives, and how it is copied."""

import shutil
from dataclasses import dataclass
from importlib.util import find_spec
from pathlib import Path

from coord.agent.drivers.database import Database, read_database
from coord.config.reading import Table


@dataclass(frozen=True, slots=True, kw_only=True)
class Mariadb(Database):
    def ready(self) -> tuple[str, ...]:
        """A command that succeeds where the server answers."""
        where = (f"--host={self.host}", f"--port={self.port}", "--connect-timeout=2")
        return (
            str(self.programs / "mariadb-admin"),
            "--no-defaults",
            "--silent",
            "--silent",
            *where,
            "ping",
        )


def read_mariadb(table: Table, address: str, folder: Path) -> Mariadb:
    """See `read_database`."""
    if find_spec("pymysql") is None:
        table.wrong("data", "the agent needs PyMySQL for this", "pip install PyMySQL")
    named = table.text("programs")
    # Debian has the server where only root looks.
    found = shutil.which("mariadbd", path=named or None) or shutil.which(
        "mariadbd", path="/usr/sbin"
    )
    if found is None or not shutil.which("mariadb-install-db", path=named or None):
        table.wrong("programs", "MariaDB's server (10.5 or newer) is not installed, or not there")
    settings = Mariadb(
        **read_database(table, address, folder, "mysql"),
        programs=Path(named or shutil.which("mariadb-admin") or "/usr/bin/x").parent,
    )
    table.finish()
    return settings
