"""PostgreSQL: each transaction starts by calling a function that checks its term against a table.

The guards work with psycopg 3 and with SQLAlchemy 2, and import neither unless it is in use.
`schema` has the SQL, and `transaction` the steps that all libraries share.
"""

import inspect
import sys
from collections.abc import AsyncIterator, Iterator
from contextlib import AbstractContextManager, asynccontextmanager, contextmanager
from typing import Any, Protocol, TypeVar

from coord.errors import InvalidArgument
from coord.fencing.postgres import transaction
from coord.fencing.postgres.psycopg_adapter import PsycopgAdapter
from coord.fencing.postgres.schema import IDLE_MS, INSTALL, STALE
from coord.fencing.terms import SQL_TERM_MAX, require_term

__all__ = ["IDLE_MS", "INSTALL", "STALE", "AsyncPostgresGuard", "Connection", "PostgresGuard"]


class Connection(Protocol):
    """The part of `psycopg.Connection` (psycopg 3) that a wrapper around it has to provide."""

    def execute(self, query: Any, params: Any = None) -> Any:
        """Runs one statement and returns its cursor."""
        ...

    def transaction(self) -> AbstractContextManager[Any]:
        """Returns a block that is a transaction, or a savepoint inside an open one."""
        ...


AnyConnection = TypeVar("AnyConnection")


class PostgresGuard:
    """Runs transactions that are fenced by a term, on a psycopg `Connection` or on a SQLAlchemy
    `Connection` or `Session`.

    guard = PostgresGuard("payments/0")
    guard.install(connection)                     # once, or with your migrations
    with guard.writing(connection, term=7):
        connection.execute("INSERT INTO ledger ...")
    """

    def __init__(self, resource: str) -> None:
        self.resource = resource

    def install(self, connection: object) -> None:
        """Creates or updates the table and the function. In a transaction that has already written,
        such as a migration, the caller commits."""
        transaction.run_blocking(transaction.install(_blocking_adapter(connection)))

    @contextmanager
    def writing(self, connection: AnyConnection, term: int | None) -> Iterator[AnyConnection]:
        """One transaction, committed at the end of the block. Raises StaleTerm before the block is
        entered.

        A transaction that the library opened for earlier reads is continued and committed; one with
        earlier writes raises InvalidArgument. Inside the caller's own `connection.transaction()` or
        `begin()` block, this block is a savepoint, and the caller's block commits.
        """
        term = require_term(self.resource, term, SQL_TERM_MAX)
        block = transaction.writing(_blocking_adapter(connection), self.resource, term)
        with transaction.enter_blocking(block):
            yield connection

    def advance(self, connection: object, term: int | None) -> None:
        """Fences off older terms without writing anything else. Raises StaleTerm."""
        with self.writing(connection, term):
            pass


class AsyncPostgresGuard:
    """`PostgresGuard` for a psycopg `AsyncConnection`, or a SQLAlchemy `AsyncConnection` or
    `AsyncSession`.

    guard = AsyncPostgresGuard("payments/0")
    async with guard.writing(connection, term=7):
        await connection.execute("INSERT INTO ledger ...")
    """

    def __init__(self, resource: str) -> None:
        self.resource = resource

    async def install(self, connection: object) -> None:
        """See `PostgresGuard.install`."""
        target = _require_async(connection)
        if hasattr(target, "run_sync"):
            await target.run_sync(PostgresGuard(self.resource).install)
        else:
            await transaction.install(PsycopgAdapter(target))

    @asynccontextmanager
    async def writing(
        self, connection: AnyConnection, term: int | None
    ) -> AsyncIterator[AnyConnection]:
        """See `PostgresGuard.writing`. Cancellation rolls back, unless COMMIT was already sent."""
        term = require_term(self.resource, term, SQL_TERM_MAX)
        target = _require_async(connection)
        if hasattr(target, "run_sync"):
            block = await target.run_sync(PostgresGuard(self.resource).writing, term)
            async with _through_run_sync(target, block):
                yield connection
        else:
            async with transaction.writing(PsycopgAdapter(target), self.resource, term):
                yield connection

    async def advance(self, connection: object, term: int | None) -> None:
        """Fences off older terms without writing anything else. Raises StaleTerm."""
        async with self.writing(connection, term):
            pass


@asynccontextmanager
async def _through_run_sync(target: Any, block: AbstractContextManager[Any]) -> AsyncIterator[None]:
    """Enters and leaves a block that uses the blocking side of a SQLAlchemy asyncio object."""
    await target.run_sync(lambda _: block.__enter__())
    try:
        yield
    except BaseException as error:
        details = (type(error), error, error.__traceback__)
        if not await target.run_sync(lambda _: block.__exit__(*details)):
            raise
    else:
        await target.run_sync(lambda _: block.__exit__(None, None, None))


def _blocking_adapter(connection: object) -> transaction.Adapter:
    target = _unscoped(connection)
    if _is_async(target):
        raise InvalidArgument("this connection is asynchronous: use AsyncPostgresGuard")
    if _is_instance(target, "sqlalchemy", "Connection") or _is_instance(
        target, "sqlalchemy.orm", "Session"
    ):
        from coord.fencing.postgres.sqlalchemy_adapter import SqlAlchemyAdapter

        return SqlAlchemyAdapter(target)
    if not (hasattr(target, "execute") and hasattr(target, "transaction")):
        raise _unsupported(target)
    return PsycopgAdapter(target)


def _require_async(connection: object) -> Any:
    target = _unscoped(connection)
    if not hasattr(target, "commit"):
        raise _unsupported(target)
    if not _is_async(target):
        raise InvalidArgument("this connection is not asynchronous: use PostgresGuard")
    return target


def _is_async(target: Any) -> bool:
    return inspect.iscoroutinefunction(getattr(target, "execute", None))


def _unscoped(target: Any) -> Any:
    """The current session if `target` is one of SQLAlchemy's session registries."""
    scoped = _is_instance(target, "sqlalchemy.orm", "scoped_session") or _is_instance(
        target, "sqlalchemy.ext.asyncio", "async_scoped_session"
    )
    return target() if scoped else target


def _is_instance(value: object, module: str, name: str) -> bool:
    """Does not import the module: if nobody has, there are no instances."""
    return isinstance(value, getattr(sys.modules.get(module), name, ()))


def _unsupported(target: object) -> InvalidArgument:
    kind = type(target)
    return InvalidArgument(
        f"the PostgreSQL guard cannot use a {kind.__module__}.{kind.__name__}: pass a psycopg 3 "
        "connection, or a SQLAlchemy connection or session. Take one from a pool or engine first"
    )
