"""The guard's `Adapter` for psycopg 3 connections, blocking or asynchronous."""

import inspect
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from typing import Any

from coord.fencing.postgres.transaction import WRITTEN, ServerError


class PsycopgAdapter:
    """A wrapper around a connection needs to have only `execute` and `transaction`."""

    def __init__(self, connection: Any) -> None:
        self._connection = connection

    def in_transaction(self) -> bool:
        connection = self._connection
        return hasattr(connection, "info") and connection.info.transaction_status.name != "IDLE"

    def in_implicit_transaction(self) -> bool:
        return self.in_transaction() and not self._connection.autocommit and not self.depth()

    def depth(self) -> int:
        return getattr(self._connection, "_num_transactions", 0)  # There is no public accessor.

    @asynccontextmanager
    async def transaction(self) -> AsyncIterator[None]:
        depth, outermost = self.depth(), not self.in_transaction()
        try:
            async with AsyncExitStack() as stack:
                block = self._connection.transaction()
                if hasattr(block, "__enter__"):
                    stack.enter_context(block)
                else:
                    await stack.enter_async_context(block)
                yield
        except BaseException as error:
            if not isinstance(error, Exception):
                await self._recover(depth, outermost)
            raise

    async def _recover(self, depth: int, outermost: bool) -> None:
        """Interrupted during BEGIN, psycopg 3.2 leaves the transaction open and counts it as a
        block. Every later block would be a savepoint in it, and would never be committed."""
        if self.depth() > depth:
            self._connection._num_transactions = depth
        if outermost and self.in_transaction():
            try:
                await self.rollback()
            except BaseException:
                await _result(self._connection.close())

    async def execute(self, statement: str) -> None:
        await _result(self._connection.execute(statement))

    async def check_term(self, resource: str, term: int) -> None:
        await self._execute_now("SELECT coord_check_term(%s, %s)", (resource, term))

    async def has_written(self) -> bool:
        return bool((await self._execute_now(WRITTEN)).rowcount)

    async def flush(self) -> None:
        """psycopg sends statements in order, also in pipeline mode."""

    async def commit(self) -> None:
        await _result(self._connection.commit())

    async def rollback(self) -> None:
        if not self._connection.closed:
            await _result(self._connection.rollback())

    def describe(self, error: Exception) -> ServerError:
        state = getattr(error, "sqlstate", None)
        detail = getattr(getattr(error, "diag", None), "message_detail", None)
        return ServerError(state, str(error) if state else "", detail or "")

    async def _execute_now(self, query: str, parameters: Any = None) -> Any:
        cursor = await _result(self._connection.execute(query, parameters))
        if getattr(cursor, "rowcount", 0) < 0:  # In pipeline mode only a fetch waits.
            await _result(cursor.fetchall())
        return cursor


async def _result(value: Any) -> Any:
    return await value if inspect.isawaitable(value) else value
