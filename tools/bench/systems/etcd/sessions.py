"""etcd leases that are only renewed, one or several on each connection.

For the arguments, see `generators.sessions.run_members`.
"""

import time
from collections import deque
from collections.abc import Sequence
from math import ceil
from typing import Any

import grpc.aio
import uvloop
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory

from tools.bench.generators.grpc_client import GrpcConnection
from tools.bench.generators.sessions import Stats, run_members


def define_message(name: str, **fields: int) -> Any:
    """Returns a message class with int64 fields of these numbers. (aetcd, which has etcd's
    messages, is not installed in this environment.)"""
    file = descriptor_pb2.FileDescriptorProto(name=f"{name}.proto", syntax="proto3")
    message = file.message_type.add(name=name)
    for field, number in fields.items():
        message.field.add(name=field, number=number, type="TYPE_INT64", label="LABEL_OPTIONAL")
    pool = descriptor_pool.DescriptorPool()
    pool.Add(file)
    return message_factory.GetMessageClass(pool.FindMessageTypeByName(name))


GrantRequest = define_message("LeaseGrantRequest", TTL=1, ID=2)
KeepAliveRequest = define_message("LeaseKeepAliveRequest", ID=1)
KeepAliveResponse = define_message("LeaseKeepAliveResponse", ID=2, TTL=3)


class Stream(GrpcConnection):
    path = "/etcdserverpb.Lease/LeaseKeepAlive"

    def __init__(self, stats: Stats, numbers: Sequence[int]) -> None:
        super().__init__(stats, numbers)
        self._renewals: list[bytes] = []
        self._renewed_ids: set[int] = set()
        """Leases renewed at least once. Until then the leader may not know a follower's grant."""
        self._sent: deque[float] = deque()
        """When each unanswered renewal was sent: replies come in order."""

    async def join(self, channel: grpc.aio.Channel) -> None:
        grant: Any = channel.unary_unary("/etcdserverpb.Lease/LeaseGrant")
        for number in self.numbers:
            request = GrantRequest(TTL=ceil(self.stats.lease_s), ID=number + 1)
            await grant(request.SerializeToString())
            self._renewals.append(KeepAliveRequest(ID=request.ID).SerializeToString())
            self.opened()

    def handle(self, message: bytes) -> None:
        reply, sent_s = KeepAliveResponse.FromString(message), self._sent.popleft()
        if reply.TTL > 0:
            self._renewed_ids.add(reply.ID)
            self.stats.acks += 1
            self.renewed(sent_s)
        elif reply.ID in self._renewed_ids:
            self.lose("expired")

    def send_heartbeats(self) -> None:
        # etcd has no message for several leases.
        self._sent.extend([time.monotonic()] * len(self._renewals))
        for renewal in self._renewals:
            self.send(renewal)


if __name__ == "__main__":
    uvloop.run(run_members(Stream))
