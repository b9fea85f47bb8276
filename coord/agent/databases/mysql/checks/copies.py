"""Warns about what a clone or a backup would refuse, before one is needed.

It applies the dump's own rules on the primary, without the dump's locks.
"""

import asyncio
import logging
from collections.abc import Callable, Iterator
from contextlib import closing
from functools import partial
from itertools import groupby
from typing import Any, Final, NoReturn

import pymysql

from coord.agent.databases.mysql.config.settings import SOCKET
from coord.agent.databases.mysql.server.local import Server
from coord.agent.databases.mysql.server.mysql_server import NOT_CLONED, OTHER_ENGINE
from coord.agent.databases.sessions.client_sessions import AGENT_NAME
from coord.agent.databases.signs import Pace
from coord.core.warnings import DatabaseCode, StatusWarning
from coord.interfaces import Clock
from coord.sqldump import programs, tables, views
from coord.sqldump.session import DumpError, Name, SqlSession, identifier, literal
from coord.sqldump.tables import Column, SqlTable
from coord.system.thread_pool import in_background
from coord.system.timeouts import scaled

log = logging.getLogger("coord.agent")

INTERVAL_S: Final = 1.5
SHARE: Final = 200
BURST_MS: Final = 3000
"""Searches take one part in SHARE of the time, and may be ahead of that by this much."""
ROWS: Final = 500_000
FEW_ROWS: Final = 2000
"""The rows read at each end of a table with more than ROWS. It is also the limit for JSON, and for
tables whose writers would wait."""
NAMES_SHOWN: Final = 5
COMMENT: Final = 17
"""The column of SHOW TABLE STATUS that says why a table cannot be opened."""
OWN_DATABASES: Final = str((*views.BUILT_IN, "mysql"))
LIMIT_STATEMENTS: Final = "SET /*M! max_statement_time = 3 */ /*!80000 max_execution_time = 3000 */"
TABLES: Final = f"""
SELECT table_schema, table_name, table_type, engine FROM information_schema.tables
WHERE table_schema NOT IN {OWN_DATABASES}"""
COLUMNS: Final = f"""
SELECT table_schema, table_name, column_name, data_type, '', generation_expression, extra
FROM information_schema.columns WHERE table_schema NOT IN {OWN_DATABASES}
AND (generation_expression != '' OR data_type IN ('timestamp', 'json'))"""
FUNCTIONS: Final = f"""
SELECT routine_schema, routine_name FROM information_schema.routines
WHERE routine_schema NOT IN {OWN_DATABASES} AND {programs.REFUSED}"""


class CopyCheck:
    def __init__(self, server: Server, clock: Clock) -> None:
        self._server = server
        self._now = clock.node_ms
        self._refused: dict[str, str] = {}
        """Why each object cannot be copied, by its name."""
        self._prepared: set[str] = set()
        """The prepared XA transactions at the last search. One counts if it is found twice."""

    @property
    def warning(self) -> StatusWarning | None:
        if not (names := sorted(self._refused)):
            return None
        shown = ", ".join(names[:NAMES_SHOWN]) + " and others" * (len(names) > NAMES_SHOWN)
        return DatabaseCode.CANNOT_BE_COPIED(
            f"a clone or a backup would fail on {shown}", f"; {self._refused[names[0]]}"
        )

    async def run(self, is_primary: Callable[[], bool]) -> NoReturn:
        """Searches regularly on the primary, unless `clone_command` makes physical backups."""
        settings, due_ms = self._server.settings, 0
        pace, may_rest = Pace(self._server.signs), True
        while True:
            await (pace.pause if may_rest else asyncio.sleep)(scaled(INTERVAL_S))
            began_ms, may_rest = self._now(), False
            if not is_primary() or settings.clone_command:
                self._refused, may_rest = {}, True
            elif began_ms >= due_ms - SHARE * BURST_MS:
                try:
                    self._refused = await in_background(self._search, self._login())
                    may_rest = not (self._refused or self._prepared)
                except (pymysql.Error, OSError, ValueError) as error:
                    log.debug("cannot search for objects that cannot be copied: %s", error)
                due_ms = max(due_ms, began_ms) + SHARE * min(self._now() - began_ms, 5 * BURST_MS)

    def _login(self) -> dict[str, Any]:
        settings, options = self._server.settings, self._server.applied_options or {}
        return {
            "unix_socket": str(settings.data / options.get("socket", SOCKET)),
            "ssl_disabled": True,
            "user": settings.role,
            "password": settings.password.encode(),
            "program_name": AGENT_NAME,
        }

    def _search(self, login: dict[str, Any]) -> dict[str, str]:
        with closing(SqlSession(login, "")) as session:
            session.query("SET lock_wait_timeout = 1")
            names = (Name(*row) for row in session.query(FUNCTIONS))
            found = {str(name): f"cannot copy {name}: {programs.REFUSAL}" for name in names}
            if session.mariadb:
                before, self._prepared = self._prepared, set(_prepared(session))
                found |= dict.fromkeys(before & self._prepared, "commit it or roll it back")
            checks = list(_checks(session))
            session.query(LIMIT_STATEMENTS)
            for name, check in checks:
                try:
                    check()
                except DumpError as error:
                    found[name] = str(error)
                except pymysql.Error:  # It may be locked, so the last result stands.
                    found |= {name: self._refused[name]} if name in self._refused else {}
            return found


def _prepared(session: SqlSession) -> Iterator[str]:
    return (f"the prepared XA transaction {row[-1]!r}" for row in session.query("XA RECOVER"))


def _checks(session: SqlSession) -> Iterator[tuple[str, Callable[[], None]]]:
    """Each object's check, which raises DumpError if it cannot be copied."""
    columns = {
        name: [Column(*row[2:]) for row in rows]
        for name, rows in groupby(sorted(session.query(COLUMNS)), lambda row: Name(*row[:2]))
    }
    for database, own, kind, engine in session.query(TABLES):
        if kind != "VIEW":
            name = Name(database, own)
            table = SqlTable(name, kind, engine, 0, columns.get(name, []))
            yield str(name), partial(_check_table, session, table)
    for (text,) in [] if session.mariadb else session.query(NOT_CLONED):
        yield text, partial(_check_empty, session, text)


def _check_empty(session: SqlSession, name: str) -> None:
    if session.query(f"SELECT 1 FROM {name} LIMIT 1"):
        raise DumpError(f"cannot copy {name}: {OTHER_ENGINE}")


def _check_table(session: SqlSession, table: SqlTable) -> None:
    if not table.engine:  # The catalog also omits it while the table is being changed.
        where = f"{identifier(table.name.database)} WHERE Name = {literal(table.name.own)}"
        for row in session.query(f"SHOW TABLE STATUS FROM {where} AND Engine IS NULL"):
            raise DumpError(f"cannot copy {table.name}: {row[COMMENT]}; repair it or drop it")
    tables.check_kind(session, table)
    if table.has_rows and tables.zoned_columns(session, table):
        most = FEW_ROWS if table.needs_lock else ROWS
        tables.recompute(session, table, _sample(session, table, most))
    for name in (identifier(one.name) for one in table.columns if one.type == "json"):
        if session.query(  # Type 15 is VARBINARY, and JSON_SEARCH finds only strings.
            f"SELECT 1 FROM {_sample(session, table, FEW_ROWS)} "
            f"WHERE CAST({name} AS CHAR) RLIKE 'base64:type(?!15:)[0-9]+:' "
            f"AND JSON_SEARCH({name}, 'one', '%base64:type%') IS NULL LIMIT 1"
        ):
            raise DumpError(
                f"cannot copy {table.name}: its JSON has a binary value; make that a string, as "
                f"in SET {name} = CAST({name} AS CHAR)"
            )


def _sample(session: SqlSession, table: SqlTable, most: int) -> str:
    """What to select from: the table if it has at most that many rows, or else its two ends."""
    if not session.query(f"SELECT 1 FROM {table.source} LIMIT {most}, 1"):
        return table.source
    columns = ", ".join(identifier(row[0]) for row in session.query(f"DESCRIBE {table.name}"))
    key = session.query(f"SHOW KEYS FROM {table.name} WHERE Key_name = 'PRIMARY'")
    orders = ["", *(f"ORDER BY {identifier(row[4])} DESC" for row in key[:1] if not row[7])]
    ends = (f"(SELECT {columns} FROM {table.source} {one} LIMIT {FEW_ROWS})" for one in orders)
    return f"({' UNION ALL '.join(ends)}) sample"
