"""etcd's lock, with the calls that `concurrency.Mutex` of its Go client makes.

One transaction puts a key under a lease and reads the oldest key, which holds the lock. A waiter
watches the key before its own on a stream that stays open, and at last checks that its own key
still exists.

Arguments: those of `generators.locks`, and then "kept" or "per-use" for the lease. A lease for one
use is revoked instead of deleting the key, which saves etcd a commit. No run lasts long enough for
a lease to need a renewal.
"""

import asyncio
import os
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import grpc.aio
from aetcd.rpc import kv_pb2, rpc_pb2, rpc_pb2_grpc

from tools.bench.generators.locks import run_benchmark
from tools.bench.systems.etcd.writes import CA

PREFIX, PREFIX_END = b"lock/", b"lock0"
LEASE_S = 60
"""The Go client's default."""


def first_key(order: str, max_create_revision: int = 0) -> Any:
    return rpc_pb2.RangeRequest(
        key=PREFIX,
        range_end=PREFIX_END,
        limit=1,
        sort_target="CREATE",
        sort_order=order,
        max_create_revision=max_create_revision,
    )


class Mutex:
    def __init__(self, channel: grpc.aio.Channel) -> None:
        self._leases = rpc_pb2_grpc.LeaseStub(channel)
        self._keys = rpc_pb2_grpc.KVStub(channel)
        self._watches = rpc_pb2_grpc.WatchStub(channel).Watch()
        self._kept = 0

    @asynccontextmanager
    async def with_kept_lease(self) -> AsyncIterator[int]:
        self._kept = self._kept or await self._grant()
        yield await self._acquire(self._kept)
        await self._keys.DeleteRange(rpc_pb2.DeleteRangeRequest(key=PREFIX + b"%x" % self._kept))

    @asynccontextmanager
    async def with_own_lease(self) -> AsyncIterator[int]:
        lease = await self._grant()
        yield await self._acquire(lease)
        await self._leases.LeaseRevoke(rpc_pb2.LeaseRevokeRequest(ID=lease))

    async def _grant(self) -> int:
        return int((await self._leases.LeaseGrant(rpc_pb2.LeaseGrantRequest(TTL=LEASE_S))).ID)

    async def _acquire(self, lease: int) -> int:
        """Returns the revision at which the key was created."""
        key = PREFIX + b"%x" % lease
        absent = rpc_pb2.Compare(result="EQUAL", target="CREATE", key=key, create_revision=0)
        steps = [
            rpc_pb2.RequestOp(request_put=rpc_pb2.PutRequest(key=key, lease=lease)),
            rpc_pb2.RequestOp(request_range=first_key("ASCEND")),
        ]
        reply = await self._keys.Txn(rpc_pb2.TxnRequest(compare=[absent], success=steps))
        revision = int(reply.header.revision)
        if reply.responses[1].response_range.kvs[0].create_revision != revision:
            while (ahead := await self._keys.Range(first_key("DESCEND", revision - 1))).kvs:
                await self._wait_for_deletion(ahead.kvs[0].key, ahead.header.revision)
            if not (await self._keys.Range(rpc_pb2.RangeRequest(key=key))).kvs:
                raise RuntimeError("the lease has expired")
        return revision

    async def _wait_for_deletion(self, key: bytes, revision: int) -> None:
        # From a past revision, etcd would deliver events only in its next round of 100 ms.
        create = rpc_pb2.WatchCreateRequest(key=key, start_revision=revision + 1)
        await self._watches.write(rpc_pb2.WatchRequest(create_request=create))
        while True:
            reply = await self._watches.read()
            if any(one.type == kv_pb2.Event.DELETE for one in reply.events):
                cancel = rpc_pb2.WatchCancelRequest(watch_id=reply.watch_id)
                await self._watches.write(rpc_pb2.WatchRequest(cancel_request=cancel))
                return


async def main() -> None:
    address = os.environ["COORD_ENDPOINTS"]
    async with (
        grpc.aio.secure_channel(address, grpc.ssl_channel_credentials(CA))
        if CA
        else grpc.aio.insecure_channel(address)
    ) as channel:
        mutex = Mutex(channel)
        locks = {"kept": mutex.with_kept_lease, "per-use": mutex.with_own_lease}
        await run_benchmark(locks[sys.argv[3]])


if __name__ == "__main__":
    asyncio.run(main())
