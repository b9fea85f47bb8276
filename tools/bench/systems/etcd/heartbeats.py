"""Members of etcd that only send heartbeats: each renews a lease on its own connection."""

import asyncio
from collections.abc import AsyncIterator

import grpc.aio
from aetcd.rpc import rpc_pb2, rpc_pb2_grpc

from tools.bench.generators.members import HEARTBEAT_S, LEASE_S, Count, run_members

OPTIONS = (("grpc.http2.bdp_probe", 0), ("grpc.use_local_subchannel_pool", 1))
"""As for coord's members: no ping after each reply, and a separate connection for each channel."""
count = Count()


async def run_member(address: str, number: int) -> None:
    async with grpc.aio.insecure_channel(address, options=OPTIONS) as channel:
        leases = rpc_pb2_grpc.LeaseStub(channel)
        lease = (await leases.LeaseGrant(rpc_pb2.LeaseGrantRequest(TTL=LEASE_S))).ID

        async def generate_heartbeats() -> AsyncIterator[object]:
            due = asyncio.get_running_loop().time()
            while True:
                yield rpc_pb2.LeaseKeepAliveRequest(ID=lease)
                due += HEARTBEAT_S
                await asyncio.sleep(due - asyncio.get_running_loop().time())

        async for reply in leases.LeaseKeepAlive(generate_heartbeats()):
            if reply.TTL <= 0:
                break
            count.acks += 1
    count.lost += 1


if __name__ == "__main__":
    asyncio.run(run_members(run_member, count))
