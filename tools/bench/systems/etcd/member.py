"""One member in an etcd election, so that it can be killed: etcd's own recipe (a key under a lease,
the oldest key wins), with a lease that is renewed three times in its length.

python member_etcd.py GROUP NAME LEASE_MS
"""

import asyncio
import os
import time
from collections.abc import AsyncIterator
from contextlib import suppress

import grpc.aio
from aetcd.rpc import kv_pb2, rpc_pb2, rpc_pb2_grpc

from tools.bench.generators.members import arguments, tell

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
        """When the lease may have run out: nobody told this member otherwise."""

    async def keep_alive(self) -> None:
        """Until the lease has run out."""
        while time.monotonic() < self.deadline:
            sent: list[float] = []

            async def beats(sent: list[float] = sent) -> AsyncIterator[object]:
                while True:
                    sent.append(time.monotonic())
                    yield rpc_pb2.LeaseKeepAliveRequest(ID=self.lease)
                    await asyncio.sleep(self.lease_s / 3)

            with suppress(grpc.aio.AioRpcError, TimeoutError):
                async with asyncio.timeout_at(self.deadline):
                    async for answer in self.leases.LeaseKeepAlive(beats()):
                        if answer.TTL <= 0:
                            return
                        self.deadline = sent.pop(0) + self.lease_s
            await asyncio.sleep(PAUSE_S)

    async def win(self) -> int:
        """Returns when this member's key is the oldest; its revision is the term."""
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
        tell("joined")
        while True:
            end = self.prefix[:-1] + b"0"
            everybody = rpc_pb2.RangeRequest(key=self.prefix, range_end=end)
            found = await self.keys.Range(everybody, timeout=CALL_S)
            queue = sorted(found.kvs, key=lambda one: one.create_revision)
            place = [one.key for one in queue].index(key)
            if place == 0:
                return int(queue[0].create_revision)
            await self.gone(queue[place - 1].key, found.header.revision + 1)

    async def gone(self, key: bytes, revision: int) -> None:
        async def ask() -> AsyncIterator[object]:
            create = rpc_pb2.WatchCreateRequest(key=key, start_revision=revision)
            yield rpc_pb2.WatchRequest(create_request=create)
            await asyncio.Event().wait()

        async for answer in self.watches.Watch(ask()):
            if any(event.type == kv_pb2.Event.DELETE for event in answer.events):
                return


async def main() -> None:
    own = arguments()
    # One address after the other, until one answers.
    nodes = f"ipv4:{os.environ['COORD_ENDPOINTS']}"
    async with grpc.aio.insecure_channel(nodes, options=OPTIONS) as channel:
        while True:
            member = Member(channel, own.group, own.lease_s)
            sent = time.monotonic()
            with suppress(grpc.aio.AioRpcError):
                lease = rpc_pb2.LeaseGrantRequest(TTL=int(own.lease_s))
                member.lease = (await member.leases.LeaseGrant(lease, timeout=CALL_S)).ID
                member.deadline = sent + own.lease_s
                await live(member)
            await asyncio.sleep(PAUSE_S)


async def live(member: Member) -> None:
    """One lease long."""
    living = asyncio.create_task(member.keep_alive())
    term = 0
    while not living.done() and not term:
        winning = asyncio.create_task(member.win())
        await asyncio.wait({living, winning}, return_when=asyncio.FIRST_COMPLETED)
        if winning.done():
            with suppress(grpc.aio.AioRpcError, ValueError):  # The key may be gone, too.
                term = winning.result()
        else:
            winning.cancel()
    if term:
        tell("promoted", term)
        await living
        tell("demoted", term)


if __name__ == "__main__":
    asyncio.run(main())
