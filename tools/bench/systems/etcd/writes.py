"""Write load for etcd: small changes to one key, and watchers of it."""

import asyncio
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import grpc.aio
from aetcd.rpc import rpc_pb2, rpc_pb2_grpc

from tools.bench.generators.writes import run_benchmark

KEY = b"load"
CA = Path(os.environ["COORD_CA"]).read_bytes() if "COORD_CA" in os.environ else None


class EtcdStore:
    def __init__(self, channels: list[grpc.aio.Channel]) -> None:
        self._keys = rpc_pb2_grpc.KVStub(channels[0])
        self._watches = [rpc_pb2_grpc.WatchStub(channel) for channel in channels]
        self._watchers = 0

    async def write(self) -> None:
        await self._keys.Put(rpc_pb2.PutRequest(key=KEY, value=bytes(50)))

    async def watch(self) -> AsyncIterator[None]:
        async def generate_requests() -> AsyncIterator[object]:
            created = rpc_pb2.WatchCreateRequest(key=KEY)
            yield rpc_pb2.WatchRequest(create_request=created)
            await asyncio.Event().wait()

        self._watchers += 1
        async for _ in self._watches[self._watchers % len(self._watches)].Watch(
            generate_requests()
        ):
            yield


@asynccontextmanager
async def open_store() -> AsyncIterator[EtcdStore]:
    channels = [
        grpc.aio.secure_channel(address, grpc.ssl_channel_credentials(CA))
        if CA
        else grpc.aio.insecure_channel(address)
        for address in os.environ["COORD_ENDPOINTS"].split(",")
    ]
    try:
        yield EtcdStore(channels)
    finally:
        for channel in channels:
            await channel.close()


if __name__ == "__main__":
    asyncio.run(run_benchmark(open_store))
