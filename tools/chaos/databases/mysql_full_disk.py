"""Fills the disk of a MariaDB primary while a customer pays, and frees it again; with the argument
"mysql", of a MySQL primary.

To be run alone in namespaces (see campaign.py). Prints how much was lost, once the other server has
taken over and both are well.
"""

import asyncio
import sys
from contextlib import suppress

from tools.chaos.network import run
from tools.harness.mysql import MariaDbGroup, MysqlGroup, MysqlPaymentClient
from tools.harness.postgres import MEMORY

DISK = "700m"
BLOCK = 1 << 20


class Pair(MariaDbGroup):
    """Each server has a disk of its own."""

    members = ("db-1", "db-2")

    async def start(self, name: str) -> None:
        home = self.folder / name
        if not home.exists():
            home.mkdir()
            run("mount", "-t", "tmpfs", "-o", f"size={DISK},mode=755", "none", str(home))
        await super().start(name)


class MysqlPair(Pair, MysqlGroup):
    pass


async def main(pair_of: type[Pair]) -> None:
    run("ip", "link", "set", "lo", "up")
    run("mount", "-t", "tmpfs", "none", MEMORY)
    async with pair_of(synchronous="strict", fsync=False, nodes=1) as pair:
        payer = MysqlPaymentClient(pair)
        await payer.wait_for_payment()
        first = await pair.wait_until_healthy()
        ballast = pair.folder / first / "ballast"
        with ballast.open("wb", buffering=0) as file, suppress(OSError):
            while True:
                file.write(bytes(BLOCK))
        await pair.primary(other_than=first)
        ballast.unlink()
        # Commits wait for a standby: the old primary, once it has room.
        await payer.wait_for_payment()
        await pair.wait_until_healthy()
        print(f"lost {len(await payer.lost())}")


if __name__ == "__main__":
    asyncio.run(main(MysqlPair if "mysql" in sys.argv else Pair))
