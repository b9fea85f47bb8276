"""An application on the workstation, which uses a deployed database through its routers."""

import asyncio
import shlex
from dataclasses import dataclass
from itertools import cycle
from uuid import uuid4

from tools.vm.checks import Failure, eventually, require
from tools.vm.guest import Guest
from tools.vm.testbed import Testbed

TIMEOUT_S = 10
WRITE_INTERVAL_S = 0.2


@dataclass(frozen=True)
class Database:
    name: str
    client: str
    """A command that takes a statement as its last argument."""

    async def sql(
        self,
        testbed: Testbed,
        statement: str,
        router: Guest | None = None,
        timeout_s: int = TIMEOUT_S,
    ) -> str:
        client = self.client.format(
            host=(router or testbed.guests[0]).address,
            password=f"$(cat services/{self.name}/app-password)",
        )
        return await testbed.workstation.run(
            f"timeout {timeout_s} env {client} {shlex.quote(statement)}"
        )

    async def create_table(self, testbed: Testbed) -> None:
        await self.sql(testbed, "CREATE TABLE items (id char(32) PRIMARY KEY)")

    async def rows(self, testbed: Testbed) -> set[str]:
        return set((await eventually(lambda: self.sql(testbed, "SELECT id FROM items"))).split())

    async def insert(self, testbed: Testbed, router: Guest | None = None) -> str:
        row = uuid4().hex
        await self.sql(testbed, f"INSERT INTO items VALUES ('{row}')", router)
        return row

    async def keep_inserting(self, testbed: Testbed, acknowledged: set[str]) -> None:
        """Until it is cancelled. After a failure, it uses the next router."""
        for router in cycle(testbed.guests):
            try:
                while True:
                    await asyncio.sleep(WRITE_INTERVAL_S)
                    acknowledged.add(await self.insert(testbed, router))
            except Failure:
                continue

    async def require_rows(self, testbed: Testbed, rows: set[str]) -> None:
        lost = set(rows) - await self.rows(testbed)
        require(not lost, f"{self.name} has lost {len(lost)} acknowledged rows")


ORDERS = Database("orders", "PGPASSWORD={password} psql -XAt -h {host} -p 6432 -U orders -c")
STOCK = Database(
    "stock",
    "MYSQL_PWD={password} mariadb --no-defaults --ssl-ca certs/ca.crt -NB -h {host} -P 6306 "
    "-u stock stock -e",
)
DATABASES = (ORDERS, STOCK)
