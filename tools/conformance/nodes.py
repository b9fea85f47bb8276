"""The three nodes and their faults, and a second cluster of one node."""

import asyncio
import secrets
import signal
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import grpc.aio

from coord.api.v1 import admin_pb2, admin_pb2_grpc
from coord.daemon.local import NO_PROXY, LocalCluster
from tools.polling import eventually


def connect(address: str) -> grpc.aio.Channel:
    """A new connection, which does not wait because earlier ones have failed."""
    return grpc.aio.insecure_channel(address, (*NO_PROXY, ("grpc.use_local_subchannel_pool", 1)))


async def administer(cluster: LocalCluster, method: str, **fields: Any) -> None:
    """Makes a call of AdminService."""
    request = getattr(admin_pb2, f"{method}Request")(request_id=secrets.token_hex(), **fields)

    async def call() -> Any:
        async with connect(cluster.endpoints[0]) as channel:
            return await getattr(admin_pb2_grpc.AdminServiceStub(channel), method)(request)

    await eventually(call, ignoring=(grpc.aio.AioRpcError,))


async def uid_of(cluster: LocalCluster) -> str:
    """A new cluster gets its UID shortly after its first election."""

    async def agreed() -> str:
        replies = [await cluster.status(name) for name in cluster.nodes]
        return min(reply.header.cluster_uid if reply else "" for reply in replies)

    return await eventually(agreed)


@dataclass(frozen=True)
class Nodes:
    own: LocalCluster
    other: LocalCluster
    """It has the same name."""

    async def kill(self, name: str, lease_s: float) -> None:
        await self.own.kill(name)
        await asyncio.sleep(lease_s)
        await self.own.start(name)

    async def freeze(self, name: str, lease_s: float) -> None:
        process = self.own.nodes[name].process
        assert process
        process.send_signal(signal.SIGSTOP)
        await asyncio.sleep(1.2 * lease_s)
        process.send_signal(signal.SIGCONT)

    async def kill_all(self, _: str, lease_s: float) -> None:
        await asyncio.gather(*(self.kill(name, lease_s) for name in self.own.nodes))


@asynccontextmanager
async def running_nodes(folder: Path) -> AsyncIterator[Nodes]:
    async with (
        LocalCluster(folder / "nodes", settings="") as own,
        LocalCluster(folder / "other-cluster", nodes=1, settings="") as other,
    ):
        await uid_of(own)
        yield Nodes(own, other)
