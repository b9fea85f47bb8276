"""PostgreSQL: each transaction starts by calling a function that checks its term against a table.

Transactions of one term share an advisory lock, and the first of a newer term takes it exclusively.
Advisory locks queue, so the new primary waits only for transactions that have already begun. Shared
row locks do not queue; the row is locked as well, because that detects an outdated snapshot under
REPEATABLE READ. The server ends a frozen primary's transaction after `IDLE_MS` of idleness.
"""

from collections.abc import Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from typing import Any, Final, Protocol, TypeVar

from coord.errors import InvalidArgument, OutcomeUnknown
from coord.fencing.terms import SQL_TERM_MAX, require_term, stale_term_error

IDLE_MS: Final = 5_000
"""A transaction under a term may wait this long for its client's next statement."""
STALE: Final = "CF001"
"""SQLSTATE of a refused term (a class that PostgreSQL leaves to its users)."""
SERIALIZATION_FAILURE: Final = "40001"
INVALID_CURSOR_NAME: Final = "34000"
EARLY_COMMIT: Final = "COMMIT is not allowed inside PostgresGuard.writing"

INSTALL: Final = f"""
SELECT pg_advisory_xact_lock(hashtextextended('coord_fence', 0));

CREATE TABLE IF NOT EXISTS coord_fence (resource text PRIMARY KEY, term bigint NOT NULL);

CREATE OR REPLACE FUNCTION coord_check_term(wanted text, presented bigint) RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
    newest bigint;
    lock_key bigint := hashtextextended(wanted, 'coord_fence'::regclass::oid::bigint);
    idle interval := current_setting('idle_in_transaction_session_timeout');
BEGIN
    IF presented IS NULL THEN
        RAISE EXCEPTION '% refuses a write without a term', wanted
            USING ERRCODE = '{STALE}', DETAIL = '0';
    END IF;
    IF idle NOT BETWEEN '1 ms' AND '{IDLE_MS} ms' THEN
        PERFORM set_config('idle_in_transaction_session_timeout', '{IDLE_MS}', true);
    END IF;
    LOOP
        SELECT term INTO newest FROM coord_fence WHERE resource = wanted;
        IF newest > presented THEN
            RAISE EXCEPTION 'term % of % is stale: term % was seen', presented, wanted, newest
                USING ERRCODE = '{STALE}', DETAIL = newest::text;
        ELSIF newest = presented THEN
            PERFORM pg_advisory_xact_lock_shared(lock_key);
            PERFORM 1 FROM coord_fence WHERE resource = wanted AND term = presented FOR SHARE;
        ELSE
            PERFORM pg_advisory_xact_lock(lock_key);
            INSERT INTO coord_fence AS fence VALUES (wanted, presented)
                ON CONFLICT (resource) DO UPDATE SET term = presented WHERE fence.term < presented;
        END IF;
        -- The lock is held now, unless the term rose while this transaction waited for it.
        EXIT WHEN FOUND;
    END LOOP;
END $$;
"""
"""The SQL that installs the guard, for use in migrations. Idempotent. From any language, run
`SELECT coord_check_term('payments/0', 17)` as the first statement of a transaction."""


class Connection(Protocol):
    """The part of `psycopg.Connection` (psycopg 3) that the guard uses."""

    def execute(self, query: Any, params: Any = None) -> Any: ...

    def transaction(self) -> AbstractContextManager[Any]: ...


AnyConnection = TypeVar("AnyConnection", bound=Connection)


class PostgresGuard:
    """Runs transactions that are fenced by a term.

    guard = PostgresGuard("payments/0")
    guard.install(connection)                     # once, or with your migrations
    with guard.writing(connection, term=7):
        connection.execute("INSERT INTO ledger ...")
    """

    def __init__(self, resource: str) -> None:
        self.resource = resource

    def install(self, connection: Connection) -> None:
        """Creates or updates the table and the function. In a transaction that has already written,
        such as a migration, the caller commits."""
        adopt = _in_implicit_transaction(connection) and not _has_written(connection)
        with _finishing(connection) if adopt else connection.transaction():
            connection.execute(INSTALL)

    @contextmanager
    def writing(self, connection: AnyConnection, term: int | None) -> Iterator[AnyConnection]:
        """One transaction, committed at the end of the block. Raises StaleTerm before the block is
        entered.

        A transaction that psycopg opened for earlier reads is continued and committed; one with
        earlier writes raises InvalidArgument. Inside the caller's own `connection.transaction()`
        the block is a savepoint, and the caller's block commits.
        """
        term = require_term(self.resource, term, SQL_TERM_MAX)
        with ExitStack() as stack:
            if _in_implicit_transaction(connection):
                if _has_written(connection):
                    raise InvalidArgument(
                        f"{self.resource}: the connection has uncommitted writes or row locks; "
                        "move them into writing(), or commit or roll back first"
                    )
                stack.enter_context(_finishing(connection))
            stack.enter_context(self._begin(connection, term))
            stack.enter_context(_forbidding_commit(connection))
            yield connection

    def advance(self, connection: Connection, term: int | None) -> None:
        """Fences off older terms without writing anything else. Raises StaleTerm."""
        with self.writing(connection, term):
            pass

    def _begin(self, connection: Connection, term: int) -> ExitStack:
        """Returns an open transaction in which the term has been checked."""
        while True:
            try:
                with ExitStack() as stack:
                    stack.enter_context(connection.transaction())
                    query = "SELECT coord_check_term(%s, %s)"
                    _execute_now(connection, query, (self.resource, term))
                    return stack.pop_all()
            except Exception as error:
                state = getattr(error, "sqlstate", None)
                if state == STALE:
                    newest = int(error.diag.message_detail)  # type: ignore[attr-defined]
                    raise stale_term_error(self.resource, term, newest) from None
                # If the term rose after the snapshot was taken, a new transaction sees it.
                if state != SERIALIZATION_FAILURE or _in_transaction(connection):
                    raise


def _execute_now(connection: Connection, query: str, parameters: Any = None) -> Any:
    cursor = connection.execute(query, parameters)
    if getattr(cursor, "rowcount", 0) < 0:  # In pipeline mode only a fetch waits for the result.
        cursor.fetchall()
    return cursor


def _in_transaction(connection: Any) -> bool:
    return hasattr(connection, "info") and connection.info.transaction_status.name != "IDLE"


def _depth(connection: Connection) -> int:
    """Open `transaction()` blocks. psycopg has no public accessor for this."""
    return getattr(connection, "_num_transactions", 0)


def _in_implicit_transaction(connection: Any) -> bool:
    return _in_transaction(connection) and not connection.autocommit and not _depth(connection)


def _has_written(connection: Connection) -> bool:
    query = "SELECT 1 AS written WHERE txid_current_if_assigned() IS NOT NULL"
    return bool(_execute_now(connection, query).rowcount)


@contextmanager
def _finishing(connection: Any) -> Iterator[None]:
    try:
        yield
    except BaseException:
        if not connection.closed:
            connection.rollback()
        raise
    connection.commit()


@contextmanager
def _forbidding_commit(connection: Connection) -> Iterator[None]:
    """Makes a COMMIT statement in the block fail: what followed it would run without the lock.

    COMMIT evaluates open WITH HOLD cursors, and this one's query raises an error. Closing it also
    fails if the transaction was aborted, where COMMIT would roll back without an error.
    """
    cursor = f"coord_guard_{_depth(connection)}"
    query = f"SELECT current_setting('{EARLY_COMMIT}')"
    connection.execute(f"DECLARE {cursor} CURSOR WITH HOLD FOR {query}")
    try:
        yield
        connection.execute(f"CLOSE {cursor}")
    except Exception as error:
        state = getattr(error, "sqlstate", None)
        if state and EARLY_COMMIT in str(error):
            raise InvalidArgument(
                f"{EARLY_COMMIT}; the transaction was rolled back. Use one block per transaction"
            ) from error
        if state == INVALID_CURSOR_NAME and cursor in str(error):
            raise OutcomeUnknown(
                "the transaction was ended inside PostgresGuard.writing, so later statements may "
                "have run without a term check. To roll back, raise an exception instead"
            ) from error
        raise
