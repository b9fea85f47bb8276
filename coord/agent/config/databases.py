"""The database sections of agent.toml: [postgres], [mariadb] and [mysql]."""

import signal
from collections.abc import Callable
from pathlib import Path
from typing import Final, NamedTuple, TypeAlias

from coord.agent.databases.mysql.config.settings import Mariadb, Mysql, read_mariadb, read_mysql
from coord.agent.databases.postgres.config.settings import Postgres, read_postgres
from coord.config.tables import Table

DatabaseSettings: TypeAlias = Postgres | Mariadb | Mysql


class DatabaseSection(NamedTuple):
    """How to read one section, and the defaults that it implies for [process]."""

    read: Callable[[Table, str, Path], DatabaseSettings]
    """Takes the section, the member's address and the directory of agent.toml."""
    stop_signal: signal.Signals
    stop_timeout_ms: int = 60_000
    start_timeout_ms: int = 300_000
    """Both are long: shutdown and crash recovery take time in proportion to the data to write."""


DATABASES: Final = {
    # SIGINT is PostgreSQL's fast shutdown. SIGTERM would wait for clients to disconnect.
    "postgres": DatabaseSection(read_postgres, signal.SIGINT),
    "mariadb": DatabaseSection(read_mariadb, signal.SIGTERM),
    # In a clean shutdown, MySQL would acknowledge commits that still wait for a standby.
    "mysql": DatabaseSection(read_mysql, signal.SIGKILL),
}
