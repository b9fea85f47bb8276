"""Finds the database servers, and writes the agent.toml that runs a small one.

PG_BIN and MYSQL_BIN select the server binaries.
"""

import json
import os
import shutil
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from coord.agent.databases.postgres.config.settings import newest_programs

DATABASES = ("postgres", "mariadb", "mysql")
GROUP = "orders"
SMALL_SERVER = {
    "postgres": ("shared_buffers=16MB", "unix_socket_directories="),
    "mariadb": ("innodb-buffer-pool-size=16M", "innodb-log-file-size=8M"),
    "mysql": ("innodb-buffer-pool-size=32M", "innodb-redo-log-capacity=16M"),
}
"""Server options that save memory and disk space."""

Tables = dict[str, dict[str, Any]]
"""The tables of agent.toml by name. A key whose value is None is left out."""


def bin_dir(database: str) -> Path | None:
    """Return the directory with the database's binaries, or None if it is not installed."""
    if database == "postgres":
        return Path(os.environ["PG_BIN"]) if os.environ.get("PG_BIN") else newest_programs()
    if database == "mariadb":
        found = shutil.which("mariadb-install-db")
        return Path(found).parent if found else None
    if os.environ.get("MYSQL_BIN"):
        return Path(os.environ["MYSQL_BIN"])
    for found in (f"{sys.prefix}/mysql/bin/mysqld", shutil.which("mysqld") or ""):
        # MariaDB installs a link named mysqld. Root runs the server as another user.
        server = Path(found).resolve()
        genuine = server.name == "mysqld" and server.exists()
        modes = (path.stat().st_mode for path in (server, *server.parents))
        if genuine and (os.geteuid() != 0 or all(mode & 1 for mode in modes)):
            return server.parent
    return None


def agent_tables(database: str, name: str, address: str, **server: Any) -> Tables:
    """Return the settings of member `name`. `server`: more keys for the database's table."""
    return {
        "member": {"group": GROUP, "id": name, "address": address},
        "agent": {"state": "state"},
        database: {"data": "data", "password_file": "password", **server},
    }


def write_agent_files(home: Path, tables: Tables, password: str) -> list[str]:
    """Write agent.toml and the password file, and return the agent's command line."""
    config = home / "agent.toml"
    config.write_text("".join(f"[{name}]\n{toml_keys(keys)}" for name, keys in tables.items()))
    (home / "password").write_text(password)
    return [sys.executable, "-m", "coord.agent.main", "--config", str(config)]


def toml_keys(table: Mapping[str, Any]) -> str:
    return "".join(
        f"{key} = {json.dumps(value, default=str)}\n"
        for key, value in table.items()
        if value is not None
    )
