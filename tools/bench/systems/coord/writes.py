"""Write load for coord: small changes to one group, and watchers of it."""

import asyncio
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from itertools import cycle

import grpc.aio

from coord.api.v1 import admin_pb2, admin_pb2_grpc, discovery_pb2, discovery_pb2_grpc
from coord.client.transport.channel import metadata_for
from tools.bench.cluster import GROUP
from tools.bench.generators.grpc_client import credentials_from_environment
from tools.bench.generators.writes import run_benchmark


class CoordStore:
    def __init__(self, channels: list[grpc.aio.Channel]) -> None:
        self._admin = admin_pb2_grpc.AdminServiceStub(channels[0])
        self._nodes = [discovery_pb2_grpc.DiscoveryServiceStub(channel) for channel in channels]
        self._watchers = 0
        # One identity would run into its rate limit.
        self._callers = cycle(map(metadata_for, os.environ.get("WRITER_TOKENS", "").split(",")))

    async def write(self) -> None:
        await self._admin.Pause(admin_pb2.PauseRequest(group=GROUP), metadata=next(self._callers))

    async def watch(self) -> AsyncIterator[None]:
        self._watchers += 1
        node = self._nodes[self._watchers % len(self._nodes)]
        request = discovery_pb2.WatchRequest(group=GROUP)
        async for _ in node.Watch(request, metadata=next(self._callers)):
            yield


@asynccontextmanager
async def open_store() -> AsyncIterator[CoordStore]:
    credentials, _ = credentials_from_environment()
    channels = [
        grpc.aio.secure_channel(address, credentials)
        if credentials
        else grpc.aio.insecure_channel(address)
        for address in os.environ["COORD_ENDPOINTS"].split(",")
    ]
    try:
        yield CoordStore(channels)
    finally:
        for channel in channels:
            await channel.close()


if __name__ == "__main__":
    asyncio.run(run_benchmark(open_store))
