"""Starting: a clear error, or a server."""

import gc
from typing import Any

import grpc
import pytest
from grpc_health.v1 import health_pb2, health_pb2_grpc

from coord.api.v1 import discovery_pb2
from coord.errors import ConfigError
from coord.server.member.outbox import Outbox


async def test_a_port_in_use_is_a_configuration_error(serving: Any) -> None:
    async with serving() as world:
        with pytest.raises(ConfigError, match=f"127.0.0.1:{world.server.port}: the port is in use"):
            async with serving(address=f"127.0.0.1:{world.server.port}"):
                pass


async def test_an_ended_stream_is_freed_without_the_garbage_collector(
    serving: Any, eventually: Any
) -> None:
    """Nodes run for years, and their garbage collector hardly ever looks at what is old."""

    def left() -> list[object]:
        return [one for one in gc.get_objects() if isinstance(one, Outbox)]

    async with serving() as world:
        world.node.create("payments")
        service = world.connect()
        gc.collect()
        gc.disable()
        try:
            session = (await service.join("payments", "gateway-1")).session_id
            await service.beat(session)
            await service.read("acks")
            assert len(left()) == 1
            service.call.cancel()
            await eventually(lambda: not left())
        finally:
            gc.enable()


async def test_a_graceful_stop_ends_streams_with_unavailable_and_no_goaway_error(
    serving: Any, capfd: pytest.CaptureFixture[str]
) -> None:
    """grpcio clients print a line to stderr for each GOAWAY frame with an error code."""
    async with serving() as world:
        world.node.create("payments")
        member = world.connect()
        await member.join("payments", "gateway-1")
        health = health_pb2_grpc.HealthStub(world.channel)
        streams = [
            member.call,
            world.discovery.Watch(discovery_pb2.WatchRequest()),
            health.Watch(health_pb2.HealthCheckRequest()),
        ]
        for stream in streams:
            await stream.read()
        capfd.readouterr()

        await world.server.stop(grace_s=5)

        for stream in streams:
            with pytest.raises(grpc.aio.AioRpcError, match="node n1 is stopping") as ended:  # noqa: PT012
                while True:
                    await stream.read()
            assert ended.value.code() is grpc.StatusCode.UNAVAILABLE
        assert "goaway" not in capfd.readouterr().err
