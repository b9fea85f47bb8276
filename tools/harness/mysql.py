"""Three MariaDB or MySQL servers with their agents on this machine, and a client that writes.

It extends the PostgreSQL harness with what is specific to these servers.
"""

import asyncio
import os
import shutil
import sys
import time
from contextlib import suppress
from pathlib import Path

import pymysql

from coord.daemon.local import LOOPBACK
from tools.harness.postgres import PASSWORD, PostgresGroup, until

AGENT = """
[member]
group = "{group}"
id = "{name}"
address = "{address}"

[mariadb]
data = "data"
password_file = "password"
first_sql = "first.sql"
listen = "127.0.0.1"
synchronous = "{synchronous}"
options = ["innodb-buffer-pool-size=16M", "innodb-log-file-size=8M", "performance-schema=OFF"]

[agent]
state = "state"
"""
FIRST_SQL = """CREATE DATABASE shop;
CREATE TABLE shop.payments (id BIGINT PRIMARY KEY);
"""
MYSQL = str(Path(sys.prefix) / "mysql/bin")
"""Where scripts/setup installs MySQL if the system has none."""
NO_MYSQL = "MySQL is not installed: run scripts/setup"
PAUSE_S = 0.01


def find_mysql_bin_dir() -> str:
    """Return the directory with MySQL's binaries, or "". MariaDB's have the same names."""
    for found in (f"{MYSQL}/mysqld", shutil.which("mysqld") or ""):
        server = Path(found).resolve()
        # The server runs as another user, who needs access to the whole path.
        paths = (server, *server.parents)
        if (
            server.name == "mysqld"
            and server.exists()
            and all(os.stat(one).st_mode & 1 for one in paths)
        ):
            return str(Path(found).parent)
    return ""


class MariaDbGroup(PostgresGroup):
    agent = AGENT
    first_sql = FIRST_SQL
    clients = "Rpl_semi_sync_master_clients"

    def open(self, name: str) -> pymysql.Connection:
        return pymysql.connect(
            host=LOOPBACK,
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

        return await until(check)

    def server_pid(self, name: str) -> int:
        return int((self.folder / name / "data/server.pid").read_text())


class MysqlGroup(MariaDbGroup):
    """The same group with MySQL."""

    agent = AGENT.replace("[mariadb]", f'[mysql]\nprograms = "{find_mysql_bin_dir()}"').replace(
        "innodb-log-file-size=8M", "innodb-redo-log-capacity=16M"
    )
    clients = "Rpl_semi_sync_source_clients"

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
                            if cursor.fetchone() != (0,):  # read_only does not stop superusers.
                                break
                            cursor.execute(f"INSERT INTO shop.payments VALUES ({number})")
                        self.acknowledged.add(number)
                        time.sleep(PAUSE_S)
            time.sleep(PAUSE_S)
