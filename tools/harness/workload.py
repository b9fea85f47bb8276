"""A PostgreSQL client that inserts payments continuously and records which were acknowledged."""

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
"""The wait for the first payment after a failure, on a busy machine."""
ATTEMPT_TIMEOUT_S = 3.0
"""The timeout of one payment. During a failover the reply never arrives."""
PAUSE_S = 0.005
STANDBY_S = 0.02
"""The pause after a standby has refused a write."""
PAY = """
INSERT INTO payments (id) VALUES (%s) RETURNING left(pg_walfile_name(pg_current_wal_lsn()), 8)"""


class Payment(NamedTuple):
    number: int
    started_s: float
    done_s: float
    """On the monotonic clock."""
    timeline: int
    """Each promotion starts a new timeline."""


class PaymentClient:
    """Writes to `dsn` from `start` until `stop`."""

    def __init__(self, dsn: str, first: int = 1, backoff: float = 0) -> None:
        """`backoff`: after a failure, pause for this share of the time since the last payment."""
        self._backoff = backoff
        self.failures: list[float] = []
        """The times of failed payments, on the monotonic clock."""
        self._dsn = dsn
        self._next = first
        self.payments: list[Payment] = []
        """The acknowledged payments."""
        self._paying: asyncio.Task[None] | None = None

    def start(self) -> None:
        self._paying = asyncio.create_task(self._pay())

    async def stop(self) -> None:
        if self._paying is not None:
            self._paying.cancel()
            with suppress(asyncio.CancelledError):
                await self._paying

    async def paid_after(self, at_s: float) -> float:
        """Wait for a payment that started after `at_s`, and return when it was acknowledged."""
        async with asyncio.timeout(TIMEOUT_S):
            while True:
                later = [one.done_s for one in self.payments if one.started_s > at_s]
                if later:
                    return later[0]
                await asyncio.sleep(PAUSE_S)

    async def recovered_after(self, at_s: float) -> float:
        """Wait for a failure after `at_s`, and return when the next payment was acknowledged."""
        while True:
            if failures := [one for one in self.failures if one > at_s]:
                return await self.paid_after(failures[0])
            await asyncio.sleep(PAUSE_S)

    async def lost(self, dsn: str = "") -> set[int]:
        """Return the acknowledged payments that the database does not have."""
        async with await psycopg.AsyncConnection.connect(dsn or self._dsn) as connection:
            cursor = await connection.execute("SELECT id FROM payments")
            stored = {row[0] for row in await cursor.fetchall()}
        return {one.number for one in self.payments} - stored

    async def _pay(self) -> None:
        connection: psycopg.AsyncConnection[Any] | None = None
        while True:
            number, self._next = self._next, self._next + 1
            started_s = time.monotonic()
            try:
                if connection is None:
                    connection = await psycopg.AsyncConnection.connect(self._dsn, autocommit=True)
                timer = asyncio.get_running_loop().call_later(ATTEMPT_TIMEOUT_S, abort, connection)
                try:
                    cursor = await connection.execute(PAY, (number,))
                finally:
                    timer.cancel()
                row = await cursor.fetchone()
                assert row is not None
                self.payments.append(Payment(number, started_s, time.monotonic(), int(row[0], 16)))
            except psycopg.errors.ReadOnlySqlTransaction:
                self.failures.append(time.monotonic())
                await asyncio.sleep(STANDBY_S)
            except psycopg.Error:
                self.failures.append(time.monotonic())
                if connection is not None:
                    await connection.close()
                connection = None
                if self.payments:
                    await asyncio.sleep(self._backoff * (started_s - self.payments[-1].done_s))
            await asyncio.sleep(PAUSE_S)


def abort(connection: psycopg.AsyncConnection[Any]) -> None:
    """Close an unresponsive connection. Cancelling the query would wait for the server."""
    with (
        suppress(OSError, psycopg.Error),
        socket.socket(fileno=os.dup(connection.fileno())) as duplicate,
    ):
        duplicate.shutdown(socket.SHUT_RDWR)


def overlaps(payments: Iterable[Payment]) -> int:
    """Count payments that started on an old timeline after a commit on the next one."""
    by_timeline: dict[int, list[Payment]] = {}
    for payment in payments:
        by_timeline.setdefault(payment.timeline, []).append(payment)
    ordered = [by_timeline[timeline] for timeline in sorted(by_timeline)]
    return sum(
        one.started_s > min(later.done_s for later in following)
        for earlier, following in pairwise(ordered)
        for one in earlier
    )
