"""The router's own PostgreSQL connections: to PgBouncer's admin console, and probes."""

import asyncio
import os
from collections.abc import Awaitable, Callable
from contextlib import closing
from pathlib import Path
from typing import Any, Final, TypeVar

import psycopg
from psycopg.rows import dict_row

from coord.errors import Unavailable
from coord.net.addresses import split_address
from coord.router.pgbouncer_config import ADMIN, CONSOLE
from coord.system.file_calls import in_serial_thread
from coord.system.timeouts import scaled

TIMEOUT_S: Final = 10
PROBE_TIMEOUT_S: Final = 2
PROTOCOL_3: Final = bytes((0, 3, 0, 0))
CANNOT_CONNECT_NOW: Final = b"\0C57P03\0"
"""The error code of a server that is starting, recovering or stopping. It precedes the message."""

Row = dict[str, Any]
T = TypeVar("T")


async def accepts_logins(address: str) -> bool:
    """Begins a login and reads the first answer, as pg_isready does. psycopg's `ping` would block
    the event loop even from a thread, and its `connect` does not report the error's code."""
    body = PROTOCOL_3 + f"user\0{ADMIN}\0database\0postgres\0\0".encode()
    try:
        async with asyncio.timeout(scaled(PROBE_TIMEOUT_S)):
            reader, writer = await asyncio.open_connection(*split_address(address))
            with closing(writer):
                writer.write((4 + len(body)).to_bytes(4) + body)
                if await reader.readexactly(1) != b"E":
                    return True
                return CANNOT_CONNECT_NOW not in await reader.readuntil(b"\0M")
    except (OSError, EOFError, asyncio.LimitOverrunError):
        return False


class Console:
    """Methods raise Unavailable or TimeoutError, and may be cancelled. Commands run in the order
    of the calls."""

    def __init__(self, directory: Path, port: int) -> None:
        self._directory = directory
        self._descriptor: int | None = None
        """The directory's descriptor; its path may be too long for a socket address."""
        self._port = port
        self._connection: psycopg.AsyncConnection[Row] | None = None
        self._lock = asyncio.Lock()
        self.suspended = False

    async def open(self) -> None:
        """The connection must stay open: a suspended PgBouncer accepts no new one."""
        if self._descriptor is None:
            self._descriptor = await in_serial_thread(os.open, self._directory, os.O_PATH)
        self._connection = await self._in_turn(self._connect)

    def close(self) -> None:
        if self._connection and not self._lock.locked():
            self._connection.pgconn.finish()
        if self._descriptor is not None:
            os.close(self._descriptor)
            self._descriptor = None

    async def run(self, command: str) -> list[Row]:
        return await self._in_turn(lambda: self._execute(command))

    async def suspend(self) -> None:
        """Stops PgBouncer from reading from callers, except those that wait for a server."""
        await self._in_turn(self._suspend)

    async def resume(self) -> None:
        await self._in_turn(self._resume)

    async def _in_turn(self, work: Callable[[], Awaitable[T]]) -> T:
        """Never cancels `work`: psycopg would pass that on, and PgBouncer treats it as RESUME."""

        async def run() -> T:
            async with self._lock:
                try:
                    return await work()
                except psycopg.Error as error:
                    raise Unavailable(f"PgBouncer's admin console: {error}") from None

        task = asyncio.create_task(run())
        task.add_done_callback(lambda _: task.cancelled() or task.exception())
        async with asyncio.timeout(TIMEOUT_S):
            return await asyncio.shield(task)

    async def _execute(self, command: str) -> list[Row]:
        assert self._connection is not None
        cursor = await self._connection.execute(command)
        return await cursor.fetchall() if cursor.description else []

    async def _suspend(self) -> None:
        if not self.suspended:
            # The command is answered only when no caller waits, so it gets its own connection.
            connection = await self._connect()
            connection.pgconn.send_query(b"SUSPEND")
            await connection.close()
            await self._execute("SHOW VERSION")  # PgBouncer has then read the command too.
            self.suspended = True

    async def _resume(self) -> None:
        if self.suspended:
            await self._execute("RESUME")
            self.suspended = False

    async def _connect(self) -> psycopg.AsyncConnection[Row]:
        return await psycopg.AsyncConnection.connect(
            host=f"/proc/self/fd/{self._descriptor}",
            port=self._port,
            user=ADMIN,
            password="unused",  # Without one, libpq reads ~/.pgpass.
            dbname=CONSOLE,
            connect_timeout=TIMEOUT_S,
            # These override PGHOSTADDR, PGOPTIONS and PGTARGETSESSIONATTRS.
            hostaddr="",
            options="",
            target_session_attrs="any",
            autocommit=True,
            prepare_threshold=None,
            row_factory=dict_row,
        )
