"""[mysql] in agent.toml: where a member's server lives, and how it is copied."""

import shutil
from dataclasses import dataclass
from importlib.util import find_spec
from pathlib import Path

from coord.agent.drivers.database import Database, read_database
from coord.config.reading import Table


@dataclass(frozen=True, slots=True, kw_only=True)
class Mysql(Database):
    server: Path
    """mysqld."""

    def ready(self) -> tuple[str, ...]:
        """A command that succeeds where the server answers."""
        # Access denied is an answer, too. Of an unknown user, the server would complain in its log.
        where = (f"--host={self.host}", f"--port={self.port}", f"--user={self.role}")
        admin = (str(self.programs / "mysqladmin"), "--no-defaults", "--silent")
        return (*admin, *where, "--connect-timeout=2", "ping")


def read_mysql(table: Table, address: str, folder: Path) -> Mysql:
    """See `read_database`."""
    if find_spec("pymysql") is None:
        table.wrong("data", "the agent needs PyMySQL for this", "pip install PyMySQL")
    named = table.text("programs") or None
    # Packages have the server where only root looks.
    server = _genuine("mysqld", named) or _genuine("mysqld", "/usr/sbin")
    admin = _genuine("mysqladmin", named)
    if server is None or admin is None:
        table.wrong(
            "programs",
            "MySQL's server (8.4 or newer) is not installed, or not there",
            "for MariaDB, the table is called [mariadb]",
        )
    settings = Mysql(
        **read_database(table, address, folder, "mysql"),
        programs=(admin or Path("/usr/bin/x")).parent,
        server=server or Path("/usr/sbin/mysqld"),
    )
    table.finish()
    return settings


def _genuine(program: str, where: str | None) -> Path | None:
    """MariaDB's packages call their programs by MySQL's names, too."""
    found = shutil.which(program, path=where)
    return Path(found) if found and "maria" not in Path(found).resolve().name else None
