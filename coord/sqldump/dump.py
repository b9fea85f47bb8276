"""Reads everything as of one moment, and puts it into an order in which it can be loaded.

Changes of definitions wait while all definitions are read, and those of a table until it is copied.
Writes wait only for non-transactional tables, which are copied first.

The server searches all locks of a session for each new one, and only one session has the snapshot.
So of thousands of tables, the small ones get no lasting lock: they are read with the definitions.
"""

from collections.abc import Iterator
from contextlib import ExitStack, closing
from typing import Any, Final

from coord.sqldump import CLONE_MARK, FIRST_LINE, PENDING, tables, views
from coord.sqldump.programs import LOAD_SETTINGS, Programs
from coord.sqldump.session import (
    DumpError,
    Name,
    SqlSession,
    copying,
    identifier,
    literal,
)
from coord.sqldump.tables import Column, SqlTable

ATTEMPTS: Final = 6
START_ATTEMPTS: Final = 12
"""For the end of another backup's start. One long wait would hold up all changes of definitions."""
HELD_MAX: Final = 200
"""Beyond this many tables, the small ones are read with the definitions."""
SMALL_BYTES, SMALL_ROWS = 256 << 10, 1000
"""The server's estimate of a size may be outdated, so the rows are counted too."""
EARLY_MAX: Final = 16 << 20
"""Characters of their rows, which stay in memory. That also bounds the wait of other sessions."""
HEADER: Final = f"""{FIRST_LINE}{LOAD_SETTINGS}\
SET autocommit = 1, foreign_key_checks = 0, innodb_strict_mode = 0;
/*M! SET check_constraint_checks = 0, max_statement_time = 0, binlog_format = ROW */;
/*M! SET system_versioning_alter_history = KEEP */;
/*M!101100 SET system_versioning_insert_history = 1, explicit_defaults_for_timestamp = 1 */;
/*!80000 SET max_execution_time = 0, explicit_defaults_for_timestamp = 1 */;
/*!80000 SET sql_require_primary_key = 0, sql_generate_invisible_primary_key = 0 */;
/*!80400 SET restrict_fk_on_non_standard_key = 0 */;
{tables.SET_CURRENT}"""
OWN_TABLES: Final = ("general_log", "slow_log", "gtid_slave_pos", "transaction_registry")
"""Prefixes of the tables in `mysql` that describe one server."""
STATISTICS: Final = (Name("mysql", "innodb_table_stats"), Name("mysql", "innodb_index_stats"))
"""The loading server writes to these too."""


def dump(login: dict[str, Any], database: str = "") -> Iterator[str]:
    """Raises DumpError."""
    for attempts_left in reversed(range(ATTEMPTS)):
        with ExitStack() as sessions:
            try:
                with copying(database or "the server"):
                    snapshot = DumpSnapshot(login, database, sessions)
            except DumpError as error:
                if error.temporary and attempts_left:
                    continue
                raise
            yield from snapshot.statements()
            return


class DumpSnapshot:
    def __init__(self, login: dict[str, Any], database: str, sessions: ExitStack) -> None:
        self._login = login
        self._sessions = sessions
        self._clone = not database
        self._before = [HEADER]
        """The statements that precede the rows."""
        self._early: list[str] = []
        """The rows that were read with the definitions."""
        self._after: list[str] = []
        self._tables: dict[Name, SqlTable] = {}
        self._views: list[views.SqlView] = []
        self._readers: list[tuple[SqlSession, list[SqlTable]]] = []
        """The sessions that keep tables unchanged, in the order of copying. The last has the
        snapshot. Each list is copied from its end."""
        with closing(self._block_definitions()), closing(self._connect()) as self._catalog:
            names = [database]
            if self._clone:
                found = self._catalog.query("SHOW DATABASES")
                # The prefix marks a directory whose name no database can have.
                names = [
                    n for (n,) in found if n not in views.BUILT_IN and not n.startswith("#mysql50#")
                ]
            names = [self._list_database(name) for name in names]
            small = self._lock_tables()
            self._read_definitions(names)
            self._hold(self._copy_early(small))

    def _connect(self) -> SqlSession:
        session = SqlSession(self._login, CLONE_MARK if self._clone else "")
        return self._sessions.enter_context(closing(session))

    def _use(self, database: str) -> str:
        """A backup names no database. The comment keeps the client from parsing the name."""
        return f"/*!USE {identifier(database)} */;\n" if self._clone else ""

    def _block_definitions(self) -> SqlSession:
        session = self._connect()
        if session.mariadb:
            for attempts_left in reversed(range(START_ATTEMPTS)):
                try:
                    with copying("the definitions"):
                        session.query("BACKUP STAGE START")
                    break
                except DumpError as error:
                    if not (error.temporary and attempts_left):
                        raise
            session.query("BACKUP STAGE BLOCK_DDL")
        else:
            session.query("LOCK INSTANCE FOR BACKUP")
        return session

    def _list_database(self, database: str) -> str:
        """Returns its name as the server spells it."""
        query = self._catalog.query
        ((database, collation, *comment),) = query(
            f"USE {identifier(database)}",
            "SELECT DATABASE(), default_collation_name /*M! , schema_comment */ "
            f"FROM information_schema.schemata WHERE schema_name = {literal(database)}",
        )
        if self._clone:
            self._before.append(f"CREATE DATABASE IF NOT EXISTS {identifier(database)};\n")
        options = collation + "".join(f" COMMENT {literal(one)}" for one in comment)
        self._before.append(f"{self._use(database)}ALTER DATABASE COLLATE {options};\n")
        for own, kind, engine, size, problem in query(
            "SELECT table_name, table_type, engine, data_length, table_comment "
            f"FROM information_schema.tables WHERE table_schema = {literal(database)}"
        ):
            name = Name(database, own)
            if kind == "VIEW":
                self._views.append(views.read(self._catalog, name))
            elif not engine:
                raise DumpError(f"cannot copy {name}: {problem}; repair it or drop it")
            elif database != "mysql" or not own.startswith(OWN_TABLES):
                self._tables[name] = SqlTable(name, kind, engine, int(size or 0))
        return database

    def _lock_tables(self) -> list[SqlTable]:
        """Takes the snapshot. Returns the small tables that it has not locked, smallest first."""
        found = [one for one in self._tables.values() if one.has_rows]
        found.sort(key=lambda one: (one.name in STATISTICS, one.size))
        for system in (True, False):  # The server's own tables must not wait for a large one.
            if locked := [
                t for t in found if t.needs_lock and (t.name.database == "mysql") == system
            ]:
                session = self._connect()
                session.query("LOCK TABLES " + ", ".join(f"{one.name} READ" for one in locked))
                self._readers.append((session, locked[::-1]))
        session, found = self._connect(), [one for one in found if not one.needs_lock]
        prepared = self._clone and session.query("XA RECOVER")
        session.query("START TRANSACTION WITH CONSISTENT SNAPSHOT")
        if self._clone:
            if prepared := prepared or session.query("XA RECOVER"):
                raise DumpError(
                    f"cannot copy the prepared XA transaction {prepared[0][-1]!r}: "
                    "commit it or roll it back",
                    temporary=True,
                )
            self._record_position(session)
        self._readers.append((session, []))
        count = sum(one.size <= SMALL_BYTES for one in found[:-HELD_MAX])
        self._hold(found[count:])
        return found[:count]

    def _hold(self, found: list[SqlTable]) -> None:
        """Locks these tables, which are then copied in this order, and before the earlier ones."""
        session, held = self._readers[-1]
        # In reverse, so that a return to its savepoint releases each table once it is copied.
        for table in reversed(found):
            with copying(table.name):
                session.query(f"SAVEPOINT s{len(held)}", f"SELECT 1 FROM {table.name} LIMIT 0")
            held.append(table)

    def _copy_early(self, small: list[SqlTable]) -> list[SqlTable]:
        """Adds the rows of these tables to `_early`. Returns those that are too large for that."""
        session, room, left = self._readers[-1][0], EARLY_MAX, []
        session.query("SAVEPOINT early")
        for table in small:
            if room < 0:
                left.append(table)
                continue
            with copying(table.name):
                is_small = not session.query(f"SELECT 1 FROM {table.source} LIMIT {SMALL_ROWS}, 1")
                parts = [self._use(table.name.database)]
                # A result has to be read to its end.
                for part in tables.rows(session, table) if is_small else ():
                    room -= len(part)
                    if room >= 0:
                        parts.append(part)
                session.query("ROLLBACK TO early")
            if is_small and room >= 0:
                self._early += parts
            else:
                left.append(table)
        return left

    def _record_position(self, session: SqlSession) -> None:
        (_, file), (_, offset) = session.query("SHOW STATUS LIKE 'binlog_snapshot_%'")
        ((gtids,),) = session.stream(f"SELECT BINLOG_GTID_POS({literal(file)}, {offset})")
        if gtids is None:
            raise DumpError(f"cannot find the position {offset} in {file}", temporary=True)
        self._after.append(f"SET GLOBAL gtid_slave_pos = '{gtids.decode()}';\n")

    def _read_definitions(self, databases: list[str]) -> None:
        session = self._catalog
        if self._clone:
            self._before += [
                f"INSTALL PLUGIN IF NOT EXISTS {identifier(name)} SONAME {literal(library)};\n"
                for name, library in session.query(
                    "SELECT plugin_name, plugin_library FROM information_schema.plugins "
                    "WHERE plugin_library IS NOT NULL AND plugin_status = 'ACTIVE' "
                    "AND plugin_type IN ('STORAGE ENGINE', 'DATA TYPE', 'FTPARSER')"
                )
            ]
        self._before += views.broken(self._views, self._use, databases)
        last, functions = [], []
        for database in databases:
            for table, *column in session.query(
                f"USE {identifier(database)}",
                "SELECT table_name, column_name, data_type, character_set_name, "
                "generation_expression, extra FROM information_schema.columns "
                f"WHERE table_schema = {literal(database)} ORDER BY ordinal_position",
            ):
                if found := self._tables.get(Name(database, table)):
                    found.columns.append(Column(*column))
            programs = Programs(session)
            functions += programs.definer_functions()
            last += [self._use(database), *programs.triggers(self._tables)]
            if not self._clone:  # A clone gets these as rows of the database `mysql`.
                self._after += programs.routines()
                last += programs.events()
        self._after += [*views.working(self._views, self._use, functions), *last]
        for one in sorted(self._tables.values(), key=lambda one: one.kind != "SEQUENCE"):
            if one.has_rows and not one.columns:
                raise DumpError(f"cannot read the columns of {one.name}", temporary=True)
            if one.name not in STATISTICS:
                self._before.append(self._use(one.name.database))
                if one.name.database == "mysql":
                    self._before.append(f"DROP TABLE IF EXISTS {identifier(one.name.own)};\n")
                with copying(one.name):
                    session.query(f"USE {identifier(one.name.database)}")
                    self._before.append(tables.definition(session, one))
                if self._clone and one.engine == "MEMORY":
                    self._keep_until_first_start(one)

    def _keep_until_first_start(self, table: SqlTable) -> None:
        """The server that loads a clone stops afterwards, which would empty a MEMORY table."""
        room = f"SET max_heap_table_size = GREATEST(@@GLOBAL.max_heap_table_size, {4 * table.size})"
        back = f"ALTER TABLE {table.name} ENGINE MEMORY"
        self._before.append(
            f"ALTER TABLE {table.name} ENGINE InnoDB;\n"
            f"CREATE TABLE IF NOT EXISTS {PENDING} (step TEXT) ENGINE InnoDB CHARSET utf8mb4;\n"
            f"INSERT INTO {PENDING} VALUES ({literal(room)}), ({literal(back)});\n"
        )

    def statements(self) -> Iterator[str]:
        yield from self._before
        for session, held in self._readers:
            if session is self._readers[-1][0]:
                yield from self._early
            while held:
                table = held.pop()
                yield self._use(table.name.database)
                with copying(table.name):
                    yield from tables.rows(
                        session, table, "REPLACE" if table.name in STATISTICS else "INSERT"
                    )
                    if not table.needs_lock:
                        session.query(f"ROLLBACK TO s{len(held)}")
            session.close()
        yield from self._after
        yield "-- Dump completed\n"
