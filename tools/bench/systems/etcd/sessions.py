"""etcd leases that are only renewed, one or several on each connection.

etcd has no message for several leases, and grpc.aio writes one message at a time: at 6,000 renewals
a second it would need most of the machine, and etcd's members would expire. So this client uses the
h2 library, and sends a connection's renewals in one write.

As in etcd's Go client (client/v3/lease.go), a lease runs from the reply, an unanswered renewal is
repeated every 500 ms, and a broken stream is opened again after 500 ms, here on the next node. Only
keepalive pings let that client leave a frozen node, so the model has them, as early as possible.

For the arguments, see `generators.sessions.run_members`.
"""

import asyncio
import os
import ssl
import time
from collections.abc import Sequence
from math import ceil
from typing import Any

import uvloop
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from h2.connection import H2Connection
from h2.events import (
    ConnectionTerminated,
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


def create_tls_context() -> ssl.SSLContext | None:
    if not (ca := os.environ.get("COORD_CA")):
        return None
    context = ssl.create_default_context(cafile=ca)
    context.set_alpn_protocols(["h2"])
    return context


TLS = create_tls_context()
RETRY_S = 0.5
SILENCE_S = 10 + 1
"""grpc-go pings after at least 10 s without data. The timeout of that ping is the user's choice."""
OK, LEASE_EXISTS = b"0", b"9"
"""gRPC status codes. A lease exists if the reply to an earlier attempt was lost."""


class Stream(Connection):
    """Grants its leases one by one, and renews them on one LeaseKeepAlive stream."""

    def __init__(self, stats: Stats, numbers: Sequence[int]) -> None:
        super().__init__(stats, numbers)
        self._writer: asyncio.StreamWriter | None = None
        # A lease's ID is its member's number plus one, because 0 lets etcd choose.
        self._renewals = {number: frame(KeepAliveRequest(ID=number + 1)) for number in numbers}
        self._unanswered: dict[int, float] = {}
        """When each member's oldest unanswered renewal was sent."""
        self._repeating: asyncio.TimerHandle | None = None

    def backoff_s(self, failures: int) -> float:
        return RETRY_S

    async def serve(self, address: str) -> None:
        host, _, port = address.rpartition(":")
        async with asyncio.timeout(SILENCE_S):
            reader, writer = await asyncio.open_connection(host, int(port), ssl=TLS)
        self._writer, self._http, self._received = writer, H2Connection(), bytearray()
        try:
            self._http.initiate_connection()
            self._keepalive = self._start_call("LeaseKeepAlive")
            self._grant_next()
            self._repeat()
            while data := await asyncio.wait_for(reader.read(1 << 16), SILENCE_S):
                for event in self._http.receive_data(data):
                    self._handle_event(event)
                if reply := self._http.data_to_send():
                    writer.write(reply)
        finally:
            self._writer = None
            writer.transport.abort()

    def _start_call(self, method: str) -> int:
        stream = self._http.get_next_available_stream_id()
        path, scheme = f"/etcdserverpb.Lease/{method}", "https" if TLS else "http"
        request = {":method": "POST", ":scheme": scheme, ":path": path, ":authority": "etcd"}
        headers = request | {"content-type": "application/grpc", "te": "trailers"}
        self._http.send_headers(stream, list(headers.items()))
        return stream

    def _grant_next(self) -> None:
        if len(self.joined) < len(self.numbers):
            self._granting = self.numbers[len(self.joined)]
            request = GrantRequest(TTL=ceil(self.stats.lease_s), ID=self._granting + 1)
            self._http.send_data(self._start_call("LeaseGrant"), frame(request), end_stream=True)

    def _handle_event(self, event: Event) -> None:
        match event:
            case DataReceived():
                self._http.acknowledge_received_data(event.flow_controlled_length, event.stream_id)
                if event.stream_id == self._keepalive:
                    self._receive(event.data)
            case StreamEnded() if event.stream_id == self._keepalive:
                raise ConnectionError("the node ended the stream")
            case StreamReset() if event.stream_id == self._keepalive or event.error_code:
                raise ConnectionError("the node reset a stream")
            case ConnectionTerminated():
                raise ConnectionError("the node ended the connection")
            case TrailersReceived() | ResponseReceived() if event.stream_ended:
                status = dict(event.headers).get(b"grpc-status")
                if event.stream_id == self._keepalive or status not in (OK, LEASE_EXISTS):
                    raise ConnectionError(f"a call ended with status {status!r}")
                self.opened(self._granting)
                self._grant_next()

    def _receive(self, data: bytes) -> None:
        received = self._received
        received += data
        while len(received) >= (end := PREFIX_BYTES + int.from_bytes(received[1:PREFIX_BYTES])):
            self._handle_reply(bytes(received[PREFIX_BYTES:end]))
            del received[:end]

    def _handle_reply(self, message: bytes) -> None:
        reply = KeepAliveResponse.FromString(message)
        number = reply.ID - 1
        if reply.TTL <= 0:
            # Until the first renewal, the leader may not know a follower's grant.
            if number in self.acked_s:
                self.lose(number, "expired")
        elif sent_s := self._unanswered.pop(number, None):
            self.renewed(number, sent_s=sent_s, lease_from_s=time.monotonic())

    def send_heartbeats(self) -> None:
        self._unanswered = dict.fromkeys(self.deadlines, time.monotonic()) | self._unanswered
        self._repeat()

    def _repeat(self) -> None:
        """Sends the unanswered renewals, now and again after RETRY_S."""
        if self._repeating:
            self._repeating.cancel()
        data = b"".join(self._renewals[one] for one in self._unanswered if one in self.deadlines)
        if data:
            self._repeating = self.loop.call_later(RETRY_S, self._repeat)
        if self._writer is None or self._writer.is_closing():
            return
        if len(data) <= self._http.local_flow_control_window(self._keepalive):
            size = self._http.max_outbound_frame_size
            for start in range(0, len(data), size):
                self._http.send_data(self._keepalive, data[start : start + size])
        if output := self._http.data_to_send():
            self._writer.write(output)


if __name__ == "__main__":
    uvloop.run(run_members(Stream))
