"""The [mysql] table of agent.toml."""

from dataclasses import dataclass
from pathlib import Path

from coord.agent.drivers.mysql.settings import (
    ServerSettings,
    find_program,
    find_server,
    read_server_settings,
)
from coord.config.tables import Table


@dataclass(frozen=True, slots=True, kw_only=True)
class Mysql(ServerSettings):
    """Selects the MySQL driver."""


def read_mysql(table: Table, address: str, directory: Path) -> Mysql:
    """See `read_database`."""
    named = table.text("programs")
    server = find_server("mysqld", named) or find_program("mysqld", "/usr/sbin")
    client = find_program("mysqladmin", named or None)
    if server is None or client is None:
        table.missing_file(
            "programs",
            "the MySQL server (8.4 or newer) was not found",
            "for MariaDB, the table is called [mariadb]",
        )
    settings = Mysql(
        **read_server_settings(table, address, directory, server, generates_certificate=True),
        programs=client.parent if client else Path(),
    )
    table.finish()
    return settings
