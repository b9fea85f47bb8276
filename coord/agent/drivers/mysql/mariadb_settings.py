"""The [mariadb] table of agent.toml."""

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
class Mariadb(ServerSettings):
    """Selects the MariaDB driver."""


def read_mariadb(table: Table, address: str, directory: Path) -> Mariadb:
    """See `read_database`."""
    named = table.text("programs")
    server = find_server("mariadbd", named)
    client = find_program("mariadb-admin", named or None)
    if named and client is None:
        # Earlier releases took the parent of `programs`, so a subdirectory or sbin may be named.
        parent = Path(named).parent
        client = find_program("mariadb-admin", f"{parent}:{parent / 'bin'}")
    if server is None or client is None:
        table.missing_file(
            "programs",
            f"MariaDB 10.5 or newer was not found in {named or 'PATH'}",
            "install it, or name the directory that contains mariadb-admin",
        )
    settings = Mariadb(
        **read_server_settings(table, address, directory, server, generates_certificate=False),
        programs=client.parent if client else Path(),
    )
    table.finish()
    return settings
