"""etcd leases that are only renewed, one or several on each connection.

etcd has no message for several leases, and grpc.aio writes one message at a time: at 6,000 renewals
a second it would need most of the machine, and etcd's members would expire. So this client uses the
h2 library, and sends a connection's renewals in one write.

For the arguments, see `generators.sessions.run_members`.
"""

import asyncio
import time
from collections import deque
from collections.abc import Sequence
from math import ceil
from typing import Any

import uvloop
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from h2.connection import H2Connection
from h2.events import (
    DataReceived,
    Event,
    ResponseReceived,
    StreamEnded,
    StreamReset,
    TrailersReceived,
)

from tools.bench.generators.sessions import Connection, Stats, run_members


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


PREFIX_BYTES = 5
"""Before each gRPC message: a compression flag and the length."""


def frame(message: Any) -> bytes:
    payload: bytes = message.SerializeToString()
    return b"\0" + len(payload).to_bytes(PREFIX_BYTES - 1) + payload


class Stream(Connection):
    """Grants its leases one by one, and renews them on one LeaseKeepAlive stream."""

    def __init__(self, stats: Stats, numbers: Sequence[int]) -> None:
        super().__init__(stats, numbers)
        self._http = H2Connection()
        self._received = bytearray()
        self._renewals: list[bytes] = []
        self._renewed_ids: set[int] = set()
        """Leases renewed at least once. Until then the leader may not know a follower's grant."""
        self._sent: deque[float] = deque()
        """When each unanswered renewal was sent: replies come in order."""

    async def serve(self, address: str) -> None:
        host, _, port = address.rpartition(":")
        reader, self._writer = await asyncio.open_connection(host, int(port))
        try:
            self._http.initiate_connection()
            self._keepalive = self._start_call("LeaseKeepAlive")
            self._grant_next()
            self._writer.write(self._http.data_to_send())
            while data := await reader.read(1 << 16):
                for event in self._http.receive_data(data):
                    self._handle_event(event)
                self._writer.write(self._http.data_to_send())
        finally:
            self._writer.close()

    def _start_call(self, method: str) -> int:
        stream = self._http.get_next_available_stream_id()
        path = f"/etcdserverpb.Lease/{method}"
        request = {":method": "POST", ":scheme": "http", ":path": path, ":authority": "etcd"}
        headers = request | {"content-type": "application/grpc", "te": "trailers"}
        self._http.send_headers(stream, list(headers.items()))
        return stream

    def _grant_next(self) -> None:
        if len(self._renewals) < len(self.numbers):
            self._granting = self.numbers[len(self._renewals)] + 1
            request = GrantRequest(TTL=ceil(self.stats.lease_s), ID=self._granting)
            self._http.send_data(self._start_call("LeaseGrant"), frame(request), end_stream=True)

    def _handle_event(self, event: Event) -> None:
        match event:
            case DataReceived():
                self._http.acknowledge_received_data(event.flow_controlled_length, event.stream_id)
                if event.stream_id == self._keepalive:
                    self._receive(event.data)
            case StreamEnded() | StreamReset() if event.stream_id == self._keepalive:
                self.lose("the stream failed")
            case TrailersReceived() | ResponseReceived() if event.stream_ended:
                if dict(event.headers).get(b"grpc-status") != b"0":
                    self.lose("a call failed")
                elif event.stream_id != self._keepalive:
                    self._renewals.append(frame(KeepAliveRequest(ID=self._granting)))
                    self.opened()
                    self._grant_next()

    def _receive(self, data: bytes) -> None:
        received = self._received
        received += data
        while len(received) >= (end := PREFIX_BYTES + int.from_bytes(received[1:PREFIX_BYTES])):
            self._handle_reply(bytes(received[PREFIX_BYTES:end]))
            del received[:end]

    def _handle_reply(self, message: bytes) -> None:
        reply, sent_s = KeepAliveResponse.FromString(message), self._sent.popleft()
        if reply.TTL > 0:
            self._renewed_ids.add(reply.ID)
            self.stats.acks += 1
            self.renewed(sent_s)
        elif reply.ID in self._renewed_ids:
            self.lose("expired")

    def send_heartbeats(self) -> None:
        data = b"".join(self._renewals)
        if len(data) > self._http.local_flow_control_window(self._keepalive):
            self.lose("too many unsent messages")
            return
        self._sent.extend([time.monotonic()] * len(self._renewals))
        size = self._http.max_outbound_frame_size
        for start in range(0, len(data), size):
            self._http.send_data(self._keepalive, data[start : start + size])
        self._writer.write(self._http.data_to_send())


if __name__ == "__main__":
    uvloop.run(run_members(Stream))
