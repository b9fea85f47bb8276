"""SQLite: the term is checked in the transaction that writes."""

import sqlite3
import threading
import weakref
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any, Final, cast

from coord.errors import InvalidArgument
from coord.fencing.terms import POLL_S, SQL_TERM_MAX, require_term, stale_term_error
from coord.system import monotonic_s, sleep

__all__ = ["SQLiteGuard"]

BURST_S: Final = 0.1
PAUSE_S: Final = 0.005
"""SQLite does not queue writers. After a burst of transactions a guard leaves the database
unlocked for this long, so that a busy old primary cannot starve the new one."""


class _Connection(sqlite3.Connection):
    """While `guarded`, refuses statements that end the transaction or would run after its end."""

    guarded = False
    refused = False

    def set_authorizer(self, authorizer_callback: Callable[..., int] | None) -> None:
        connection = cast(_Connection, weakref.proxy(self))

        def authorize(action: int, *details: str | None) -> int:
            if connection.guarded and (
                action == sqlite3.SQLITE_TRANSACTION or not connection.in_transaction
            ):
                connection.refused = True
                return sqlite3.SQLITE_DENY
            if authorizer_callback is None:
                return sqlite3.SQLITE_OK
            return authorizer_callback(action, *details)

        super().set_authorizer(authorize)


class SQLiteGuard:
    """Runs transactions that are fenced by a term.

    >>> guard = SQLiteGuard(":memory:", "payments/0")
    >>> with guard.writing(term=7) as connection:
    ...     _ = connection.execute("CREATE TABLE ledger (payment TEXT PRIMARY KEY, cents INTEGER)")
    >>> with guard.writing(term=6) as connection:
    ...     _ = connection.execute("DELETE FROM ledger")
    Traceback (most recent call last):
        ...
    coord.errors.StaleTerm: payments/0 refuses term 6: it has seen term 7, ...

    Threads may share a guard; their transactions run one at a time, as SQLite requires anyway. A
    process that is paused in a transaction keeps the database locked until it resumes or is killed.
    """

    def __init__(
        self, database: str | Path, resource: str = "primary", *, timeout_ms: int = 5_000
    ) -> None:
        """`resource` names the fence, so that one database can hold several. `timeout_ms` is how
        long to wait for another process's transaction before raising sqlite3.OperationalError."""
        self.resource = resource
        # Without an isolation level Python begins no transactions by itself.
        self.connection = sqlite3.connect(
            database,
            timeout=timeout_ms / 1000,
            isolation_level=None,
            check_same_thread=False,
            factory=_Connection,
            cached_statements=0,  # A cached statement is not authorized again.
        )
        self.connection.set_authorizer(None)
        self._lock = threading.RLock()
        self._pending_terms: list[int] = []  # Terms of the threads that hold or await the lock.
        self._burst_began = self._last_ended = 0.0
        self._execute_polling(
            "CREATE TABLE IF NOT EXISTS coord_fence "
            "(resource TEXT PRIMARY KEY, term INTEGER NOT NULL)"
        )

    @contextmanager
    def writing(self, term: int | None) -> Iterator[sqlite3.Connection]:
        """One transaction: committed at the end of the block, rolled back by an exception. Raises
        StaleTerm before the block is entered; InvalidArgument if the block tries to end the
        transaction itself."""
        term = require_term(self.resource, term, SQL_TERM_MAX)
        self._pending_terms.append(term)
        try:
            with self._lock, self._transaction():
                self._check(term)
                with self._guarded():
                    yield self.connection
        finally:
            self._pending_terms.remove(term)

    def advance(self, term: int | None) -> None:
        """Fences off older terms without writing anything else. Raises StaleTerm."""
        with self.writing(term):
            pass

    def close(self) -> None:
        """Closes the connection to the database. The guard cannot be used afterwards."""
        self.connection.close()

    @contextmanager
    def _transaction(self) -> Iterator[None]:
        if self.connection.in_transaction or self.connection.guarded:
            raise InvalidArgument(
                f"{self.resource}: a transaction is already open; end it before calling writing()"
            )
        now = monotonic_s()
        if now - self._burst_began > BURST_S:
            sleep(max(0, self._last_ended + PAUSE_S - now))
            self._burst_began = now
        try:
            # Takes the write lock at once, so the term cannot change between check and commit.
            self._execute_polling("BEGIN IMMEDIATE")
            yield
            self.connection.execute("COMMIT")
        finally:
            self.connection.rollback()
            self._last_ended = monotonic_s()

    @contextmanager
    def _guarded(self) -> Iterator[None]:
        connection, cause = self.connection, None
        connection.guarded, connection.refused = True, False
        try:
            yield
        except sqlite3.DatabaseError as error:
            if not connection.refused:
                raise
            cause = error
        finally:
            connection.guarded = False
        if connection.refused:
            raise InvalidArgument(
                f"{self.resource}: rolled back, because the term check holds for one transaction "
                "only. Inside writing(), do not use commit(), rollback(), executescript() or "
                "`with connection`, and do not continue after an error that rolls back"
            ) from cause

    def _execute_polling(self, statement: str) -> None:
        """SQLite's own busy handler sleeps for up to 100 ms and would miss a writer's pause."""
        timeout_ms = self._select_number("PRAGMA busy_timeout")
        deadline = monotonic_s() + timeout_ms / 1000
        self.connection.execute("PRAGMA busy_timeout = 0")
        try:
            while True:
                try:
                    self.connection.execute(statement)
                    return
                except sqlite3.OperationalError as error:
                    busy = error.sqlite_errorcode & 0xFF == sqlite3.SQLITE_BUSY
                    if not busy or monotonic_s() >= deadline:
                        raise
                sleep(POLL_S)
        finally:
            self.connection.execute(f"PRAGMA busy_timeout = {timeout_ms}")

    def _select_number(self, query: str, *parameters: Any) -> int:
        with closing(self.connection.cursor()) as cursor:
            cursor.row_factory = None
            row = cursor.execute(query, parameters).fetchone()
        return row[0] if row else 0

    def _check(self, term: int) -> None:
        query = "SELECT term FROM coord_fence WHERE resource = ?"
        newest = self._select_number(query, self.resource)
        if term < (highest := max(newest, *self._pending_terms)):
            raise stale_term_error(self.resource, term, highest)
        if term > newest:
            self.connection.execute(
                "INSERT OR REPLACE INTO coord_fence (resource, term) VALUES (?, ?)",
                (self.resource, term),
            )
