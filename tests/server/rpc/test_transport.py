"""What the gRPC library is configured to do for clients, and to refuse."""

import asyncio
import gc

import grpc
import h2.connection
import h2.events
import pytest

from coord.api.v1 import admin_pb2, discovery_pb2, member_pb2
from coord.server.rpc.transport import CALLS_PER_CONNECTION, HEADERS_MAX
from tests.support.objects import new_objects
from tests.support.server.calls import code
from tests.support.waiting import until


@pytest.mark.slow
async def test_gzip_is_accepted_and_limited_by_its_decompressed_size(serving):
    async with serving() as env:
        env.node.create("payments")

        def get(size):
            request = discovery_pb2.GetPrimaryRequest(group="payments", key="k" * size)
            return code(env.discovery.GetPrimary(request, compression=grpc.Compression.Gzip))

        assert await get(1000) is grpc.StatusCode.OK
        assert await get(20 << 20) is grpc.StatusCode.RESOURCE_EXHAUSTED


async def test_an_invalid_first_message_is_reported_when_it_comes_with_the_headers(serving):
    beats = member_pb2.Beats(beats=[member_pb2.Beat(session_id=b"short", sequence=1)])
    async with serving() as env:
        for _ in range(30):
            call = env.members.Session([member_pb2.SessionRequest(beats=beats)])
            assert await call.code() is grpc.StatusCode.INVALID_ARGUMENT


@pytest.mark.slow
async def test_oversized_headers_are_refused(serving):
    async with serving() as env:
        padding = (("x-padding", "x" * HEADERS_MAX),)
        call = env.admin.GetStatus(admin_pb2.GetStatusRequest(), metadata=padding)
        assert await code(call) is grpc.StatusCode.RESOURCE_EXHAUSTED


async def test_the_server_announces_its_limits_on_streams_and_unread_bytes(serving):
    async with serving() as env:
        reader, writer = await asyncio.open_connection("127.0.0.1", env.server.port)
        client, events = h2.connection.H2Connection(), []
        client.initiate_connection()
        writer.write(client.data_to_send())
        while not any(isinstance(event, h2.events.RemoteSettingsChanged) for event in events):
            events += client.receive_data(await reader.read(4096))
        writer.close()
        assert client.remote_settings.max_concurrent_streams == CALLS_PER_CONNECTION
        assert client.remote_settings.initial_window_size == 16 << 10


@pytest.mark.parametrize("group", ["payments", "unknown"])
async def test_an_ended_call_is_freed_without_the_garbage_collector(serving, group):
    """A node rarely collects old objects, and a stream is old when it ends."""
    calls = new_objects("_ServicerContext")
    async with serving() as env:
        env.node.create("payments")
        gc.collect()
        gc.disable()
        try:
            watch = env.discovery.Watch(discovery_pb2.WatchRequest(group=group))
            if await code(watch.read()) is grpc.StatusCode.OK:
                assert calls()
                watch.cancel()
            await until(lambda: not calls())
        finally:
            gc.enable()
