"""A `DatabaseGroup` of MariaDB or MySQL servers, and a client that writes."""

import asyncio
import time
from contextlib import suppress

import pymysql

from tools.harness.group import LOGIN_POLL_S, PASSWORD, DatabaseGroup, until
from tools.harness.servers import Tables, bin_dir

FIRST_SQL = """CREATE DATABASE shop;
CREATE TABLE shop.payments (id BIGINT PRIMARY KEY);
"""
NO_MYSQL = "MySQL is not installed: run scripts/setup"
PAUSE_S = 0.01


class MariaDbGroup(DatabaseGroup):
    database = "mariadb"
    first_sql = FIRST_SQL
    clients = "Rpl_semi_sync_master_clients"

    def open(self, name: str) -> pymysql.Connection:
        return pymysql.connect(
            host=self.places[name].address,
            port=self.ports[name],
            user="coord",
            password=PASSWORD,
            autocommit=True,
            connect_timeout=2,
            read_timeout=5,
            ssl_disabled=True,
        )

    def query(self, name: str, query: str) -> list[tuple[object, ...]]:
        """Raises pymysql.Error."""
        with self.open(name) as connection, connection.cursor() as cursor:
            cursor.execute(query)
            return list(cursor.fetchall())

    def is_replicating(self, name: str) -> bool:
        """Return whether the server is replicating."""
        return self.query(name, "SHOW STATUS LIKE 'Slave_running'") == [("Slave_running", "ON")]

    async def wait_until_healthy(self) -> str:
        """Wait until all standbys replicate from the primary, and return the primary."""

        async def check() -> str:
            primary = await self.primary()
            with suppress(pymysql.Error):
                replicating = [
                    await asyncio.to_thread(self.is_replicating, name)
                    for name in self.members
                    if name != primary
                ]
                clients = f"SHOW STATUS LIKE '{self.clients}'"
                waiting = (await asyncio.to_thread(self.query, primary, clients))[0][1]
                if all(replicating) and waiting in (str(len(self.members) - 1), "0"):
                    return str(primary)
            return ""

        return await until(check, interval_s=LOGIN_POLL_S)

    def server_pid(self, name: str) -> int:
        return int((self.folder / name / "data/server.pid").read_text())


class MysqlGroup(MariaDbGroup):
    """The same group with MySQL."""

    database = "mysql"
    clients = "Rpl_semi_sync_source_clients"

    def tables(self, name: str) -> Tables:
        tables = super().tables(name)
        tables["mysql"]["programs"] = bin_dir("mysql")
        return tables

    def is_replicating(self, name: str) -> bool:
        # Replica_IO_Running and Replica_SQL_Running.
        return [row[10:12] for row in self.query(name, "SHOW REPLICA STATUS")] == [("Yes", "Yes")]


class MysqlPaymentClient:
    """Inserts payments on whichever server is writable."""

    def __init__(self, group: MariaDbGroup) -> None:
        self.acknowledged: set[int] = set()
        self._group = group
        self._stopped = False
        self._paying = asyncio.create_task(self._run())

    async def wait_for_payment(self) -> None:
        """Wait until another payment is acknowledged."""
        before = len(self.acknowledged)

        async def check() -> bool:
            return len(self.acknowledged) > before

        await until(check)

    async def lost(self) -> set[int]:
        """Stop, and return the acknowledged payments that the primary does not have."""
        self._stopped = True
        await self._paying
        primary = await self._group.primary()
        rows = await asyncio.to_thread(self._group.query, primary, "SELECT id FROM shop.payments")
        return self.acknowledged - {int(str(row[0])) for row in rows}

    async def _run(self) -> None:
        try:
            await asyncio.to_thread(self._pay)
        finally:
            self._stopped = True  # Cancelling the task does not stop the thread.

    def _pay(self) -> None:
        number = 0
        while not self._stopped:
            for name in self._group.members:
                with suppress(pymysql.Error, OSError), self._group.open(name) as connection:
                    while not self._stopped:
                        number += 1
                        with connection.cursor() as cursor:
                            cursor.execute("SELECT @@read_only")
                            # read_only does not stop superusers.
                            if cursor.fetchone() not in ((0,), ("OFF",)):
                                break
                            cursor.execute(f"INSERT INTO shop.payments VALUES ({number})")
                        self.acknowledged.add(number)
                        time.sleep(PAUSE_S)
            time.sleep(PAUSE_S)
