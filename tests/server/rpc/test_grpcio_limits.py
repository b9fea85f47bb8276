"""grpcio enforces exactly the limits that coord expects of its version.

Run these tests with an old grpcio to check the versions in `grpcio_limits.FIRST_VERSION`.
"""

import asyncio
import gzip
import struct
import threading
from contextlib import asynccontextmanager

import grpc
import h2.connection
import h2.events
import pytest

from coord.server.rpc import grpcio_limits, transport
from coord.server.rpc.auth import MEMBER_REQUEST_BYTES_MAX

TIMEOUT_S = 20
EXHAUSTED = str(grpc.StatusCode.RESOURCE_EXHAUSTED.value[0]).encode()


def expected(limit):
    return limit not in grpcio_limits.missing_limits()


@asynccontextmanager
async def listening(connections_max=100):
    """A server with the node's options. Its methods read one message."""

    async def read(_requests, context):
        await context.read()
        return b""

    methods = dict.fromkeys(["Heartbeat", "Read"], grpc.stream_unary_rpc_method_handler(read))
    server, port = transport.create_server({"test": methods}, "127.0.0.1:0", None, connections_max)
    await server.start()
    try:
        async with asyncio.timeout(TIMEOUT_S):
            yield port
    finally:
        await server.stop(None)


async def status_of(port, body, *headers):
    """Sends the bytes as a whole request, and returns its grpc-status; None if it was reset."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    client = h2.connection.H2Connection()
    client.initiate_connection()
    request = {":method": "POST", ":scheme": "http", ":authority": "node", ":path": "/test/Read"}
    request |= {"content-type": "application/grpc", "te": "trailers"}
    client.send_headers(1, [*request.items(), *headers])
    client.send_data(1, body, end_stream=True)
    try:
        while True:
            writer.write(client.data_to_send())
            data = await reader.read(4096)
            assert data, "the connection was closed"
            for event in client.receive_data(data):
                if status := dict(getattr(event, "headers", ())).get(b"grpc-status"):
                    return status
                if isinstance(event, h2.events.StreamReset):
                    return None
    finally:
        writer.close()


def overflows(channel, wait_s):
    """Whether one of 20 calls is refused. Blocks the event loop, so the server accepts none."""
    ended = threading.Event()
    for _ in range(20):
        call = channel.unary_unary("/test/Read").future(b"")
        call.add_done_callback(lambda _, keep=call: ended.set())
    return ended.wait(wait_s)


@pytest.mark.slow
async def test_an_oversized_message_is_refused_by_its_declared_length():
    async with listening() as port:
        status = await status_of(port, struct.pack(">BI", 0, MEMBER_REQUEST_BYTES_MAX + 1))
    assert (status == EXHAUSTED) == expected(grpcio_limits.EARLY_SIZE_CHECK)


async def test_decompression_stops_at_the_size_limit():
    # Only a decompressor that reads to the end notices the wrong checksum.
    message = gzip.compress(bytes(2 * MEMBER_REQUEST_BYTES_MAX))[:-8] + bytes(8)
    async with listening() as port:
        body = struct.pack(">BI", 1, len(message)) + message
        status = await status_of(port, body, ("grpc-encoding", "gzip"))
    assert (status == EXHAUSTED) == expected(grpcio_limits.BOUNDED_DECOMPRESSION)


async def test_waiting_calls_are_bounded_and_heartbeats_have_their_own_queue(monkeypatch):
    for option in ("max_pending_requests", "max_pending_requests_hard_limit"):
        monkeypatch.setitem(transport.OPTIONS, f"grpc.server.{option}", 5)
    monkeypatch.setitem(transport.OPTIONS, "grpc.server_max_unrequested_time_in_server", 60)
    async with listening() as port:
        with grpc.insecure_channel(f"127.0.0.1:{port}") as channel:
            bounded = expected(grpcio_limits.BOUNDED_QUEUES)
            assert overflows(channel, TIMEOUT_S if bounded else 1) == bounded
            heartbeats = [channel.unary_unary("/test/Heartbeat").future(b"") for _ in range(3)]
            if bounded:
                assert overflows(channel, TIMEOUT_S)  # By now the heartbeats have arrived.
            served = [await asyncio.to_thread(call.exception) is None for call in heartbeats]
    assert all(served) == (expected(grpcio_limits.OWN_QUEUES) or not bounded)


async def test_connections_above_the_limit_are_closed():
    async with listening(connections_max=2) as port:
        writers, accepted = [], []
        for _ in range(3):
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            writers.append(writer)
            accepted.append(bool(await reader.read(1)))  # The server's HTTP/2 settings.
        for writer in writers:
            writer.close()
    assert accepted == [True, True, False]


def test_an_old_grpcio_causes_a_warning_with_the_version_to_install(caplog):
    grpcio_limits.warn_about_missing_limits("1.100.0rc1")
    assert not caplog.records
    grpcio_limits.warn_about_missing_limits("1.70.0")
    [record] = caplog.records
    wanted = record.message.partition("grpcio>=")[2].rstrip("'")
    assert grpcio_limits.missing_limits(wanted) == []
    assert grpcio_limits.OWN_QUEUES in record.not_enforced
