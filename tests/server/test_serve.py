"""Starting and stopping the server."""

import gc
from typing import Any

import grpc
import pytest
from grpc_health.v1 import health_pb2, health_pb2_grpc

from coord.api.v1 import discovery_pb2
from coord.errors import ConfigError
from tests.support.objects import new_objects
from tests.support.waiting import until


async def test_a_port_in_use_is_a_configuration_error(serving: Any) -> None:
    async with serving() as env:
        with pytest.raises(ConfigError, match=f"127.0.0.1:{env.server.port}: the port is in use"):
            async with serving(address=f"127.0.0.1:{env.server.port}"):
                pass


async def test_an_ended_stream_is_freed_without_the_garbage_collector(serving: Any) -> None:
    """Nodes run for years and rarely collect old objects, so a reference cycle would be a leak."""
    outboxes = new_objects("Outbox")
    async with serving() as env:
        env.node.create("payments")
        stream = env.connect()
        gc.collect()
        gc.disable()
        try:
            session = (await stream.join("payments", "gateway-1")).session_id
            await stream.beat(session)
            await stream.read("acks")
            assert len(outboxes()) == 1
            stream.call.cancel()
            await until(lambda: not outboxes())
        finally:
            gc.enable()


async def test_a_graceful_stop_ends_streams_with_unavailable_and_no_goaway_error(
    serving: Any, capfd: pytest.CaptureFixture[str]
) -> None:
    """grpcio clients print a line to stderr for each GOAWAY frame with an error code."""
    async with serving() as env:
        env.node.create("payments")
        member = env.connect()
        await member.join("payments", "gateway-1")
        health = health_pb2_grpc.HealthStub(env.channel)
        streams = [
            member.call,
            env.discovery.Watch(discovery_pb2.WatchRequest()),
            health.Watch(health_pb2.HealthCheckRequest()),
        ]
        for stream in streams:
            await stream.read()
        capfd.readouterr()

        await env.server.stop(grace_s=5)

        for stream in streams:
            with pytest.raises(grpc.aio.AioRpcError, match="node n1 is stopping") as ended:  # noqa: PT012
                while True:
                    await stream.read()
            assert ended.value.code() is grpc.StatusCode.UNAVAILABLE
        assert "goaway" not in capfd.readouterr().err
