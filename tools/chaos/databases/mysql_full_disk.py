"""Fill the disk with a MariaDB primary's binary log while a client writes, then free it.

With the argument "mysql" it uses MySQL. Run it in private namespaces (see
`tools.chaos.namespaces`). It prints the number of lost commits once the standby has taken over and
both servers are healthy.
"""

import asyncio
import sys
from contextlib import suppress
from pathlib import Path

from tools.chaos.network import run
from tools.harness.group import MEMORY
from tools.harness.mysql import MariaDbGroup, MysqlGroup, MysqlPaymentClient
from tools.harness.servers import Tables

DISK = "100m"
BLOCK = 1 << 20


class Pair(MariaDbGroup):
    """Two servers with a disk each for the binary log."""

    members = ("db-1", "db-2")

    def disk(self, name: str) -> Path:
        return self.folder / f"{name}-binlog"

    def tables(self, name: str) -> Tables:
        tables = super().tables(name)
        tables[self.database]["options"].append(f"log-bin={self.disk(name)}/bin")
        return tables

    async def start(self, name: str) -> None:
        if not (disk := self.disk(name)).exists():
            disk.mkdir()
            run("mount", "-t", "tmpfs", "-o", f"size={DISK},mode=777", "none", str(disk))
        await super().start(name)


class MysqlPair(Pair, MysqlGroup):
    pass


async def main(group_type: type[Pair]) -> None:
    run("ip", "link", "set", "lo", "up")
    run("mount", "-t", "tmpfs", "none", MEMORY)
    async with group_type(synchronous="strict", fsync=False, nodes=1) as pair:
        client = MysqlPaymentClient(pair)
        await client.wait_for_payment()
        first = await pair.wait_until_healthy()
        ballast = pair.disk(first) / "ballast"
        with ballast.open("wb", buffering=0) as file, suppress(OSError):
            while True:
                file.write(bytes(BLOCK))
        await pair.primary(other_than=first)
        ballast.unlink()
        # Commits wait for a standby, which is the old primary once it has free space.
        await client.wait_for_payment()
        await pair.wait_until_healthy()
        print(f"lost {len(await client.lost())}")


if __name__ == "__main__":
    asyncio.run(main(MysqlPair if "mysql" in sys.argv else Pair))
