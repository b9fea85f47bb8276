"""The steps of a guarded transaction, for every database library.

They are written once, as coroutines. The `Adapter` of a blocking library never suspends, so
`run_blocking` and `enter_blocking` run them without an event loop.
"""

from collections.abc import AsyncIterator, Coroutine, Iterator
from contextlib import (
    AbstractAsyncContextManager,
    AsyncExitStack,
    asynccontextmanager,
    contextmanager,
)
from dataclasses import dataclass
from typing import Any, Final, Protocol, TypeVar

from coord.errors import InvalidArgument, OutcomeUnknown
from coord.fencing.postgres.schema import LIMIT_IDLENESS, STALE, STATEMENTS
from coord.fencing.terms import stale_term_error

Result = TypeVar("Result")

SERIALIZATION_FAILURE: Final = "40001"
INVALID_CURSOR_NAME: Final = "34000"
EARLY_COMMIT: Final = "COMMIT is not allowed inside PostgresGuard.writing"
WRITTEN: Final = "SELECT 1 AS written WHERE txid_current_if_assigned() IS NOT NULL"


@dataclass(frozen=True, slots=True)
class ServerError:
    """What the server said. `state` is the SQLSTATE, or None for an error of another origin."""

    state: str | None
    message: str
    detail: str


class Adapter(Protocol):
    """One connection or session of a database library."""

    def in_transaction(self) -> bool: ...

    def in_implicit_transaction(self) -> bool:
        """Whether the library opened a transaction by itself, so that no block will commit it."""

    def depth(self) -> int:
        """The number of open `transaction()` blocks."""

    def transaction(self) -> AbstractAsyncContextManager[object]:
        """A transaction, or a savepoint if one is open."""

    async def execute(self, statement: str) -> None: ...

    async def check_term(self, resource: str, term: int) -> None:
        """Calls coord_check_term and waits for the result."""

    async def has_written(self) -> bool: ...

    async def flush(self) -> None:
        """Sends the writes that the library has held back."""

    async def commit(self) -> None: ...

    async def rollback(self) -> None: ...

    def describe(self, error: Exception) -> ServerError: ...


async def install(adapter: Adapter) -> None:
    adopt = adapter.in_implicit_transaction() and not await adapter.has_written()
    commits = adopt or not adapter.in_transaction()
    async with _finishing(adapter) if adopt else adapter.transaction():
        if commits:  # The caller's own transaction, such as a migration, may pause for longer.
            await adapter.execute(f"SELECT {LIMIT_IDLENESS}")
        for statement in STATEMENTS:
            await adapter.execute(statement)


@asynccontextmanager
async def writing(adapter: Adapter, resource: str, term: int) -> AsyncIterator[None]:
    """See `PostgresGuard.writing`."""
    async with AsyncExitStack() as stack:
        if adapter.in_implicit_transaction():
            if await adapter.has_written():
                raise InvalidArgument(
                    f"{resource}: the connection has uncommitted writes or row locks; "
                    "move them into writing(), or commit or roll back first"
                )
            await stack.enter_async_context(_finishing(adapter))
        await stack.enter_async_context(await _begin(adapter, resource, term))
        await stack.enter_async_context(_forbidding_commit(adapter))
        yield


def early_commit_error() -> InvalidArgument:
    return InvalidArgument(
        f"{EARLY_COMMIT}; the transaction was rolled back. Use one block per transaction"
    )


def ended_early_error() -> OutcomeUnknown:
    return OutcomeUnknown(
        "the transaction was ended inside PostgresGuard.writing, so later statements may "
        "have run without a term check. To roll back, raise an exception instead"
    )


async def _begin(adapter: Adapter, resource: str, term: int) -> AsyncExitStack:
    """Returns an open transaction in which the term has been checked."""
    while True:
        try:
            async with AsyncExitStack() as stack:
                await stack.enter_async_context(adapter.transaction())
                await adapter.check_term(resource, term)
                return stack.pop_all()
        except Exception as error:
            reply = adapter.describe(error)
            if reply.state == STALE:
                raise stale_term_error(resource, term, int(reply.detail)) from None
            # If the term rose after the snapshot was taken, a new transaction sees it.
            if reply.state != SERIALIZATION_FAILURE or adapter.in_transaction():
                raise


@asynccontextmanager
async def _finishing(adapter: Adapter) -> AsyncIterator[None]:
    try:
        yield
        await adapter.commit()
    except BaseException:
        await adapter.rollback()
        raise


@asynccontextmanager
async def _forbidding_commit(adapter: Adapter) -> AsyncIterator[None]:
    """Makes a COMMIT statement in the block fail: what followed it would run without the lock.

    COMMIT evaluates open WITH HOLD cursors, and this one's query raises an error. Closing it also
    fails if the transaction was aborted, where COMMIT would roll back without an error.
    """
    cursor = f"coord_guard_{adapter.depth()}"
    query = f"SELECT current_setting('{EARLY_COMMIT}')"
    await adapter.execute(f"DECLARE {cursor} CURSOR WITH HOLD FOR {query}")
    try:
        yield
        await adapter.flush()
        await adapter.execute(f"CLOSE {cursor}")
    except Exception as error:
        reply = adapter.describe(error)
        if reply.state and EARLY_COMMIT in reply.message:
            raise early_commit_error() from error
        if reply.state == INVALID_CURSOR_NAME and cursor in reply.message:
            raise ended_early_error() from error
        raise


def run_blocking(steps: Coroutine[Any, Any, Result]) -> Result:
    """Runs a coroutine that never suspends."""
    try:
        steps.send(None)
    except StopIteration as done:
        result: Result = done.value
        return result
    steps.close()
    raise InvalidArgument("this connection is asynchronous: use AsyncPostgresGuard")


@contextmanager
def enter_blocking(block: AbstractAsyncContextManager[None]) -> Iterator[None]:
    """`async with` for a block that never suspends."""
    run_blocking(block.__aenter__())
    try:
        yield
    except BaseException as error:
        if not run_blocking(block.__aexit__(type(error), error, error.__traceback__)):
            raise
    else:
        run_blocking(block.__aexit__(None, None, None))
