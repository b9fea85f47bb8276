"""A customer who pays all the time, and knows what the database has acknowledged."""

import asyncio
import os
import socket
import time
from collections.abc import Iterable
from contextlib import suppress
from itertools import pairwise
from typing import Any, NamedTuple

import psycopg

TIMEOUT_S = 120.0
"""For the first payment after a failure, on a busy machine."""
TRY_S = 3.0
"""For one payment. In a failover the answer never comes."""
PAUSE_S = 0.005
STANDBY_S = 0.02
"""Until a standby is asked again."""
PAY = """
INSERT INTO payments (id) VALUES (%s) RETURNING left(pg_walfile_name(pg_current_wal_lsn()), 8)"""


class Payment(NamedTuple):
    number: int
    begun_s: float
    done_s: float
    """On the monotonic clock."""
    timeline: int
    """Each promotion of a server begins a new one."""


class PaymentClient:
    """Pays from `start` to `stop`, through whatever `dsn` leads to."""

    def __init__(self, dsn: str, first: int = 1) -> None:
        self.troubles: list[float] = []
        """When a payment failed, on the monotonic clock."""
        self._dsn = dsn
        self._next = first
        self.payments: list[Payment] = []
        """Those acknowledged."""
        self._paying: asyncio.Task[None] | None = None

    def start(self) -> None:
        self._paying = asyncio.create_task(self._pay())

    async def stop(self) -> None:
        if self._paying is not None:
            self._paying.cancel()
            with suppress(asyncio.CancelledError):
                await self._paying

    async def paid_after(self, at_s: float) -> float:
        """When the first payment was acknowledged that was begun after this time."""
        async with asyncio.timeout(TIMEOUT_S):
            while True:
                later = [one.done_s for one in self.payments if one.begun_s > at_s]
                if later:
                    return later[0]
                await asyncio.sleep(PAUSE_S)

    async def back_after(self, at_s: float) -> float:
        """When something could be paid again after the failure that began then."""
        while True:
            if troubles := [one for one in self.troubles if one > at_s]:
                return await self.paid_after(troubles[0])
            await asyncio.sleep(PAUSE_S)

    async def lost(self, dsn: str = "") -> set[int]:
        """Acknowledged payments that the database (the one at `dsn`) does not know any more."""
        async with await psycopg.AsyncConnection.connect(dsn or self._dsn) as connection:
            cursor = await connection.execute("SELECT id FROM payments")
            known = {row[0] for row in await cursor.fetchall()}
        return {one.number for one in self.payments} - known

    async def _pay(self) -> None:
        connection: psycopg.AsyncConnection[Any] | None = None
        while True:
            number, self._next = self._next, self._next + 1
            begun_s = time.monotonic()
            try:
                if connection is None:
                    connection = await psycopg.AsyncConnection.connect(self._dsn, autocommit=True)
                hanging_up = asyncio.get_running_loop().call_later(TRY_S, hang_up, connection)
                try:
                    cursor = await connection.execute(PAY, (number,))
                finally:
                    hanging_up.cancel()
                row = await cursor.fetchone()
                assert row is not None
                self.payments.append(Payment(number, begun_s, time.monotonic(), int(row[0], 16)))
            except psycopg.errors.ReadOnlySqlTransaction:
                self.troubles.append(time.monotonic())
                await asyncio.sleep(STANDBY_S)
            except psycopg.Error:
                self.troubles.append(time.monotonic())
                if connection is not None:
                    await connection.close()
                connection = None
            await asyncio.sleep(PAUSE_S)


def hang_up(connection: psycopg.AsyncConnection[Any]) -> None:
    """Ends a connection that says nothing any more. Cancelling the query would ask the server, and
    wait for it."""
    with (
        suppress(OSError, psycopg.Error),
        socket.socket(fileno=os.dup(connection.fileno())) as line,
    ):
        line.shutdown(socket.SHUT_RDWR)


def overlaps(payments: Iterable[Payment]) -> int:
    """How often a server took a payment that was begun after its successor had taken one."""
    reigns: dict[int, list[Payment]] = {}
    for payment in payments:
        reigns.setdefault(payment.timeline, []).append(payment)
    ordered = [reigns[timeline] for timeline in sorted(reigns)]
    return sum(
        one.begun_s > min(later.done_s for later in following)
        for earlier, following in pairwise(ordered)
        for one in earlier
    )
