"""One candidate in an etcd election, in its own process so that it can be killed.

It follows etcd's recipe: each candidate puts a key under a lease, and the oldest key wins. The
lease is renewed three times per TTL.

Arguments: GROUP NAME LEASE_MS
"""

import asyncio
import os
import time
from collections.abc import AsyncIterator
from contextlib import suppress

import grpc.aio
from aetcd.rpc import kv_pb2, rpc_pb2, rpc_pb2_grpc

from tools.bench.generators.members import parse_arguments, print_event

PAUSE_S = 0.02
CALL_S = 1.0
OPTIONS = (
    ("grpc.initial_reconnect_backoff_ms", 50),
    ("grpc.min_reconnect_backoff_ms", 50),
    ("grpc.max_reconnect_backoff_ms", 200),
)


class Member:
    def __init__(self, channel: grpc.aio.Channel, group: str, lease_s: float) -> None:
        self.prefix, self.lease_s = f"{group}/".encode(), lease_s
        self.leases = rpc_pb2_grpc.LeaseStub(channel)
        self.keys = rpc_pb2_grpc.KVStub(channel)
        self.watches = rpc_pb2_grpc.WatchStub(channel)
        self.lease = 0
        self.deadline = 0.0
        """When the lease may expire unless a renewal is acknowledged."""

    async def keep_alive(self) -> None:
        """Renew the lease until it expires."""
        while time.monotonic() < self.deadline:
            sent: list[float] = []

            async def generate_heartbeats(sent: list[float] = sent) -> AsyncIterator[object]:
                while True:
                    sent.append(time.monotonic())
                    yield rpc_pb2.LeaseKeepAliveRequest(ID=self.lease)
                    await asyncio.sleep(self.lease_s / 3)

            with suppress(grpc.aio.AioRpcError, TimeoutError):
                async with asyncio.timeout_at(self.deadline):
                    async for reply in self.leases.LeaseKeepAlive(generate_heartbeats()):
                        if reply.TTL <= 0:
                            return
                        self.deadline = sent.pop(0) + self.lease_s
            await asyncio.sleep(PAUSE_S)

    async def campaign(self) -> int:
        """Wait until this member's key is the oldest. Return its revision as the term."""
        key = self.prefix + f"{self.lease:x}".encode()
        absent = rpc_pb2.Compare(
            result=rpc_pb2.Compare.EQUAL,
            target=rpc_pb2.Compare.CREATE,
            key=key,
            create_revision=0,
        )
        put = rpc_pb2.PutRequest(key=key, lease=self.lease)
        await self.keys.Txn(
            rpc_pb2.TxnRequest(compare=[absent], success=[rpc_pb2.RequestOp(request_put=put)]),
            timeout=CALL_S,
        )
        print_event("joined")
        while True:
            end = self.prefix[:-1] + b"0"
            all_keys = rpc_pb2.RangeRequest(key=self.prefix, range_end=end)
            found = await self.keys.Range(all_keys, timeout=CALL_S)
            queue = sorted(found.kvs, key=lambda one: one.create_revision)
            position = [one.key for one in queue].index(key)
            if position == 0:
                return int(queue[0].create_revision)
            await self.wait_for_deletion(queue[position - 1].key, found.header.revision + 1)

    async def wait_for_deletion(self, key: bytes, revision: int) -> None:
        async def generate_requests() -> AsyncIterator[object]:
            create = rpc_pb2.WatchCreateRequest(key=key, start_revision=revision)
            yield rpc_pb2.WatchRequest(create_request=create)
            await asyncio.Event().wait()

        async for reply in self.watches.Watch(generate_requests()):
            if any(event.type == kv_pb2.Event.DELETE for event in reply.events):
                return


async def main() -> None:
    args = parse_arguments()
    # gRPC tries these addresses in order until one answers.
    nodes = f"ipv4:{os.environ['COORD_ENDPOINTS']}"
    async with grpc.aio.insecure_channel(nodes, options=OPTIONS) as channel:
        while True:
            member = Member(channel, args.group, args.lease_s)
            sent = time.monotonic()
            with suppress(grpc.aio.AioRpcError):
                lease = rpc_pb2.LeaseGrantRequest(TTL=int(args.lease_s))
                member.lease = (await member.leases.LeaseGrant(lease, timeout=CALL_S)).ID
                member.deadline = sent + args.lease_s
                await run_lease(member)
            await asyncio.sleep(PAUSE_S)


async def run_lease(member: Member) -> None:
    """Campaign and hold the role for as long as one lease lasts."""
    renewing = asyncio.create_task(member.keep_alive())
    term = 0
    while not renewing.done() and not term:
        winning = asyncio.create_task(member.campaign())
        await asyncio.wait({renewing, winning}, return_when=asyncio.FIRST_COMPLETED)
        if winning.done():
            with suppress(grpc.aio.AioRpcError, ValueError):  # The key may have been deleted.
                term = winning.result()
        else:
            winning.cancel()
    if term:
        print_event("promoted", term)
        await renewing
        print_event("demoted", term)


if __name__ == "__main__":
    asyncio.run(main())
