"""Fill the disk with a MariaDB primary's binary log while a client writes, then free it.

With the argument "failed" the disk fails for good instead, which needs a loop device and root.
With the argument "mysql" it uses MySQL. Run it in private namespaces (see
`tools.chaos.namespaces`). It prints the number of lost commits once the standby has taken over and
a full disk's server is healthy again.
"""

import asyncio
import fcntl
import os
import sys
from contextlib import suppress
from pathlib import Path

import grpc.aio

from coord.api.v1.admin_pb2 import PauseRequest, ResumeRequest
from coord.api.v1.admin_pb2_grpc import AdminServiceStub
from tools.chaos.network import run
from tools.harness.group import MEMORY, until
from tools.harness.mysql import MariaDbGroup, MysqlGroup, MysqlPaymentClient
from tools.harness.servers import GROUP, Tables

DISK = "100m"
BLOCK = 1 << 20
FAILS = "failed" in sys.argv
EXT4_IOC_SHUTDOWN = 0x8004587D
"""Every later write to the file system fails with EIO."""
STUCK_S = 2.5
"""How long the primary keeps its role while a commit cannot be logged. Its agent records its
position twice in that time."""
TIMEOUT_S = 100
"""Less than a test's, so that the agents' logs are printed."""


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
            if FAILS:
                run("mkfs.ext4", "-q", f"{disk}.img", DISK)
                run("mount", "-o", "loop", f"{disk}.img", str(disk))
            else:
                run("mount", "-t", "tmpfs", "-o", f"size={DISK}", "none", str(disk))
            disk.chmod(0o777)
        await super().start(name)


class MysqlPair(Pair, MysqlGroup):
    pass


async def main(group_type: type[Pair]) -> None:
    run("ip", "link", "set", "lo", "up")
    run("mount", "-t", "tmpfs", "none", MEMORY)
    async with (
        asyncio.timeout(TIMEOUT_S),
        group_type(synchronous="strict", fsync=False, nodes=1) as pair,
        grpc.aio.insecure_channel(pair.cluster.endpoints[0]) as channel,
    ):
        client = MysqlPaymentClient(pair)
        await client.wait_for_payment()
        first = await pair.wait_until_healthy()
        await AdminServiceStub(channel).Pause(PauseRequest(group=GROUP))
        ballast = pair.disk(first) / "ballast"
        if FAILS:
            fcntl.ioctl(os.open(pair.disk(first), os.O_RDONLY), EXT4_IOC_SHUTDOWN, bytes(4))
        else:
            with ballast.open("wb", buffering=0) as file, suppress(OSError):
                while True:
                    file.write(bytes(BLOCK))
        message = "Input/output error" if FAILS else "Disk is full"
        await until(lambda: asyncio.to_thread(lambda: message in pair.log(first)))
        await asyncio.sleep(STUCK_S)
        await AdminServiceStub(channel).Resume(ResumeRequest(group=GROUP))
        await pair.primary(other_than=first)
        if not FAILS:
            ballast.unlink()
            # Commits wait for a standby, which is the old primary once it has free space.
            await client.wait_for_payment()
            await pair.wait_until_healthy()
        print(f"lost {len(await client.lost())}")


if __name__ == "__main__":
    asyncio.run(main(MysqlPair if "mysql" in sys.argv else Pair))
