"""How `worker.py` logs in to each kind of server, and which program dumps it."""

import json
import sys
from typing import Any, Final, Protocol

from coord.agent.databases.passwords import as_utf8
from coord.sqldump import spool

Command = tuple[list[str], dict[str, str]]
"""A program with its arguments, and its further environment, which has the password."""

TIMEOUT_S: Final = 10
"""For a login and for a query."""
LOCK_WAIT_MS: Final = 30_000
RESTORE_LOCK: Final = "coord restore"
"""database.sh holds it while it loads a dump into MariaDB or MySQL."""
AWAITS_DATABASE: Final = """SELECT pid FROM pg_locks JOIN pg_database db ON db.oid = objid
    WHERE classid = 'pg_database'::regclass AND datname = current_database()
    AND mode IN ('ShareLock', 'AccessExclusiveLock')"""
"""The sessions that drop, rename or copy this database. They fail unless all others leave it within
5 s, and the server does not show that as a wait for a lock."""


class GiveUp(Exception):
    pass


class DumpedServer(Protocol):
    """Methods raise GiveUp, and the errors of the server's client library."""

    def databases(self) -> list[str]: ...

    def command(self, database: str) -> Command:
        """Writes the dump to standard output. `blocked` is about this database from now on."""

    def blocked(self) -> set[int]:
        """The sessions that wait for the dump's locks."""


class DumpedPostgres:
    def __init__(self, job: dict[str, Any], password: str) -> None:
        self._job, self._password = job, password
        self._connection = self._connect("postgres")

    def _conninfo(self, database: str, options: str) -> str:
        from psycopg.conninfo import make_conninfo

        return make_conninfo(
            "", **self._job["login"], dbname=database, options=options, connect_timeout=TIMEOUT_S
        )

    def _connect(self, database: str) -> Any:
        import psycopg

        from coord.agent.databases.postgres.server import session_settings

        limit = {"statement_timeout": f"{TIMEOUT_S}s"}
        options = session_settings.as_options(session_settings.AT_LOGIN | limit)
        connection = psycopg.connect(
            self._conninfo(database, options),
            password=self._password,
            client_encoding="UTF8",
            autocommit=True,
        )
        connection.execute(session_settings.after_login(connection.info.server_version // 10_000))
        return connection

    def databases(self) -> list[str]:
        found = self._connection.execute(
            "SELECT datname FROM pg_database WHERE datallowconn AND datconnlimit <> -2 AND datname "
            "NOT IN ('template0', 'template1', 'coord restore new', 'coord restore old')"
        )
        return [name for (name,) in found]

    def command(self, database: str) -> Command:
        from coord.agent.databases.postgres.server.session_settings import program_options

        version = self._connection.info.server_version // 10_000
        self._connection.close()
        self._connection = self._connect(database)
        # In a deadlock, the server aborts the session that notices it first.
        options = f"{program_options(version)} -c deadlock_timeout=50"
        if version >= 14:  # The server then releases a killed dump's locks, even if it is waiting.
            options += " -c client_connection_check_interval=100"
        argv = [self._job["pg_dump"], *spool.PG_DUMP_OPTIONS, f"--lock-wait-timeout={LOCK_WAIT_MS}"]
        argv.append(f"--dbname={self._conninfo(database, options)}")
        return argv, {"PGPASSWORD": as_utf8(self._password)}

    def blocked(self) -> set[int]:
        found = self._connection.execute(spool.BLOCKED_IN_POSTGRES).fetchall()
        if any(dump_waits for _, dump_waits in found):
            # This may be a deadlock, for which the server would abort the application's statement.
            raise GiveUp("a session needed its locks while it waited for another one")
        return {row[0] for row in (*found, *self._connection.execute(AWAITS_DATABASE))}


class DumpedMysql:
    """Also MariaDB."""

    def __init__(self, job: dict[str, Any], password: str) -> None:
        from coord.sqldump.login import log_in

        self._login, self._password = job["login"], password
        self._cursor = log_in(
            **self._login, password=password.encode(), read_timeout=TIMEOUT_S
        ).cursor()

    def _column(self, query: str) -> list[Any]:
        self._cursor.execute(query)
        return [row[0] for row in self._cursor]

    def databases(self) -> list[str]:
        from coord.sqldump.views import BUILT_IN

        own = (*BUILT_IN, "mysql")
        names = self._column("SHOW DATABASES")
        return [name for name in names if name not in own and not name.startswith("#mysql50#")]

    def command(self, database: str) -> Command:
        argv = [sys.executable, "-P", "-m", "coord.sqldump", json.dumps(self._login), database]
        return argv, {"MYSQL_PWD": as_utf8(self._password)}

    def blocked(self) -> set[int]:
        if any(self._column(f"SELECT IS_USED_LOCK('{RESTORE_LOCK}')")):
            raise GiveUp("a restore is in progress")
        return set(self._column(spool.BLOCKED_IN_MYSQL))
