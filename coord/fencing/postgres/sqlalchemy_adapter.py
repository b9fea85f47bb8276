"""The guard's `Adapter` for SQLAlchemy 2, over psycopg, psycopg2 or asyncpg.

It uses the blocking `Connection` and `Session`. Their asyncio versions run it through `run_sync`.
"""

from collections.abc import AsyncIterator, Iterator
from contextlib import ExitStack, asynccontextmanager, closing, contextmanager, suppress
from typing import Any, Final

from sqlalchemy import Connection, event, text
from sqlalchemy.exc import DBAPIError
from sqlalchemy.orm import Session, SessionTransactionOrigin

from coord.errors import InvalidArgument
from coord.fencing.postgres.transaction import (
    WRITTEN,
    ServerError,
    early_commit_error,
    ended_early_error,
)

DRIVERS: Final = ("psycopg", "psycopg2", "asyncpg")
DEPTH: Final = "coord_guard_depth"
"""The key in `Connection.info` that counts the open blocks."""


class SqlAlchemyAdapter:
    def __init__(self, target: Connection | Session) -> None:
        dialect = (target.get_bind() if isinstance(target, Session) else target).dialect
        if dialect.driver not in DRIVERS:
            raise InvalidArgument(
                f"the PostgreSQL guard does not support {dialect.name}+{dialect.driver}: "
                f"use one of the drivers {', '.join(DRIVERS)}"
            )
        self._target = target
        self._block: Any = None
        """SQLAlchemy's object for the transaction or savepoint that this adapter opened."""

    @property
    def _connection(self) -> Connection:
        return self._target.connection() if isinstance(self._target, Session) else self._target

    def in_transaction(self) -> bool:
        return self._target.in_transaction()

    def in_implicit_transaction(self) -> bool:
        target = self._target
        if not target.in_transaction() or target.in_nested_transaction():
            return False
        if isinstance(target, Session):
            root = target.get_transaction()
            implicit = root is not None and root.origin is SessionTransactionOrigin.AUTOBEGIN
        else:
            implicit = target._trans_context_manager is None  # There is no public accessor.
        return implicit and not (self._autocommits() and self._server_in_transaction())

    def depth(self) -> int:
        depth: int = self._connection.info.get(DEPTH, 0)
        return depth

    @asynccontextmanager
    async def transaction(self) -> AsyncIterator[None]:
        with ExitStack() as stack:
            nested = self.in_transaction()
            if not nested:
                self._block = stack.enter_context(_outermost(self._target))
            if self._autocommits() and not self._server_in_transaction():
                stack.enter_context(_transaction_despite_autocommit(self._connection))
                nested = True
            if nested:
                self._block = stack.enter_context(_savepoint(self._target))
            info, depth = self._connection.info, self.depth()
            info[DEPTH] = depth + 1
            stack.callback(info.update, {DEPTH: depth})
            yield

    async def execute(self, statement: str) -> None:
        self._connection.execute(text(statement)).close()

    async def check_term(self, resource: str, term: int) -> None:
        query = text("SELECT coord_check_term(:resource, :term)")
        self._connection.execute(query, {"resource": resource, "term": term}).all()

    async def has_written(self) -> bool:
        target = self._target
        if isinstance(target, Session) and (
            target.new or target.deleted or any(map(target.is_modified, target.dirty))
        ):
            return True
        if self._connection.in_nested_transaction():
            return False  # The session has joined an outer transaction, whose owner commits.
        return bool(self._connection.execute(text(WRITTEN)).all())

    async def flush(self) -> None:
        if not self._block.is_active:
            raise ended_early_error()
        if isinstance(self._target, Session):
            self._target.flush()

    async def commit(self) -> None:
        self._target.commit()

    async def rollback(self) -> None:
        self._target.rollback()

    def describe(self, error: Exception) -> ServerError:
        if not isinstance(error, DBAPIError):
            return ServerError(None, "", "")
        cause: Any = error.orig
        if hasattr(cause, "diag"):
            return ServerError(cause.diag.sqlstate, str(cause), cause.diag.message_detail or "")
        detail = getattr(cause.__cause__, "detail", None)  # SQLAlchemy wraps asyncpg's errors.
        return ServerError(getattr(cause, "sqlstate", None), str(cause), detail or "")

    def _autocommits(self) -> bool:
        driver: Any = self._connection.connection.dbapi_connection
        return bool(driver.autocommit)

    def _server_in_transaction(self) -> bool:
        driver: Any = self._connection.connection.driver_connection
        if hasattr(driver, "is_in_transaction"):
            return bool(driver.is_in_transaction())
        return bool(driver.info.transaction_status)


@contextmanager
def _outermost(target: Connection | Session) -> Iterator[object]:
    try:
        with target.begin() as block:
            yield block
    except BaseException:
        target.rollback()  # After a failed commit, a `Connection` is unusable without this.
        raise


@contextmanager
def _savepoint(target: Connection | Session) -> Iterator[object]:
    with ExitStack() as stack:
        block = stack.enter_context(target.begin_nested())
        try:
            yield block
        except BaseException as error:
            # If a statement has ended the transaction, the savepoint is gone. `error` says why.
            with suppress(DBAPIError):
                stack.__exit__(type(error), error, error.__traceback__)
            raise


@contextmanager
def _transaction_despite_autocommit(connection: Connection) -> Iterator[None]:
    """With AUTOCOMMIT, SQLAlchemy's transactions do not reach the server, so this sends the
    statements. If SQLAlchemy's transaction ends first, it rolls back at that moment, because the
    connection may be about to return to its pool."""
    is_open = True

    def roll_back(_: Connection) -> None:
        nonlocal is_open
        was_open, is_open = is_open, False
        if was_open and not connection.invalidated:
            try:
                with closing(connection.connection.cursor()) as cursor:
                    cursor.execute("ROLLBACK")
            except BaseException:
                connection.invalidate()
                raise

    def refuse_commit(_: Connection) -> None:
        roll_back(connection)
        raise early_commit_error()

    with ExitStack() as stack:
        for name, listener in (("commit", refuse_commit), ("rollback", roll_back)):
            event.listen(connection, name, listener)
            stack.callback(event.remove, connection, name, listener)
        stack.callback(roll_back, connection)
        connection.exec_driver_sql("BEGIN")
        yield
        connection.exec_driver_sql("COMMIT")
        is_open = False
