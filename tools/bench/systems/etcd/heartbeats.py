"""Members of etcd that only heartbeat: each renews a lease on a connection of its own."""

import asyncio
from collections.abc import AsyncIterator

import grpc.aio
from aetcd.rpc import rpc_pb2, rpc_pb2_grpc

from tools.bench.generators.members import HEARTBEAT_S, LEASE_S, Count, gather

OPTIONS = (("grpc.http2.bdp_probe", 0), ("grpc.use_local_subchannel_pool", 1))
"""As coord's members have it: no ping after each answer. And else all channels to one node would
share a connection."""
count = Count()


async def live(address: str, number: int) -> None:
    async with grpc.aio.insecure_channel(address, options=OPTIONS) as channel:
        leases = rpc_pb2_grpc.LeaseStub(channel)
        lease = (await leases.LeaseGrant(rpc_pb2.LeaseGrantRequest(TTL=LEASE_S))).ID

        async def beats() -> AsyncIterator[object]:
            due = asyncio.get_running_loop().time()
            while True:
                yield rpc_pb2.LeaseKeepAliveRequest(ID=lease)
                due += HEARTBEAT_S
                await asyncio.sleep(due - asyncio.get_running_loop().time())

        async for answer in leases.LeaseKeepAlive(beats()):
            if answer.TTL <= 0:
                break
            count.acks += 1
    count.lost += 1


if __name__ == "__main__":
    asyncio.run(gather(live, count))
