"""The results of address probes, and which members are probed."""

import asyncio
from typing import Any

import grpc
import pytest
from grpc_health.v1 import health, health_pb2, health_pb2_grpc

from coord.core.events import GroupChanged
from coord.core.ids import GroupName
from coord.server.monitoring.probes import (
    INTERVAL_MS,
    SILENT_INTERVAL_MS,
    Prober,
    probe_address,
    probe_interval_ms,
)
from tests.support.waiting import until

TIMEOUT_MS = 5_000


async def http_server(status: bytes) -> asyncio.Server:
    """Answers every connection with this line."""

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readline()
        writer.write(status + b"\r\n\r\n")
        writer.close()

    return await asyncio.start_server(serve, "127.0.0.1", 0)


def address_of(server: asyncio.Server) -> str:
    return f"127.0.0.1:{server.sockets[0].getsockname()[1]}"


@pytest.mark.parametrize(
    ("spec", "status", "expected"),
    [
        ("tcp", b"", (True, "tcp {} answers")),
        ("http:/health", b"HTTP/1.1 200 OK", (True, "http {}/health answers 200")),
        ("http:/health", b"HTTP/1.1 503 No", (False, "http {}/health: status 503")),
        ("http:/", b"SSH-2.0", (False, "http {}/: the response is not http")),
    ],
)
async def test_a_probe_describes_the_response(
    spec: str, status: bytes, expected: tuple[bool, str]
) -> None:
    async with await http_server(status) as server:
        address = address_of(server)
        healthy, result = await probe_address(address, spec, TIMEOUT_MS)
        assert (healthy, result) == (expected[0], expected[1].format(address))


async def test_a_closed_port_is_reported_as_refused() -> None:
    async with await http_server(b"") as server:
        closed = address_of(server)
    assert await probe_address(closed, "tcp", TIMEOUT_MS) == (False, f"tcp {closed} refused")
    assert await probe_address(closed, "grpc", TIMEOUT_MS) == (False, f"grpc {closed} refused")


async def test_a_grpc_probe_reports_the_serving_status() -> None:
    server, servicer = grpc.aio.server(), health.aio.HealthServicer()
    health_pb2_grpc.add_HealthServicer_to_server(servicer, server)
    address = f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}"
    await server.start()
    await servicer.set("", health_pb2.HealthCheckResponse.SERVING)
    assert await probe_address(address, "grpc", TIMEOUT_MS) == (
        True,
        f"grpc {address} reports SERVING",
    )
    await servicer.set("", health_pb2.HealthCheckResponse.NOT_SERVING)
    healthy, result = await probe_address(address, "grpc", TIMEOUT_MS)
    assert not healthy
    assert "not_serving" in result
    await server.stop(None)


@pytest.mark.parametrize("address", ["", "gateway-1", "host:0", "host:99999", "-f:80"])
async def test_an_invalid_address_fails_the_probe_without_raising(address: str) -> None:
    assert not (await probe_address(address, "ping", TIMEOUT_MS))[0]


async def test_a_probe_timeout_is_reported() -> None:
    async def mute(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.read()
        writer.close()

    async with await asyncio.start_server(mute, "127.0.0.1", 0) as server:
        address = address_of(server)
        result = (await probe_address(address, "http:/", 50))[1]
        assert result == f"http {address}/ does not answer within 50 ms"


async def test_only_groups_that_enable_probes_are_probed(serving: Any) -> None:
    async with serving() as env, await http_server(b"") as server:
        env.node.create("payments", probe="tcp")
        env.node.create("orders")
        for group in ("payments", "orders"):
            await env.connect().join(group, "gateway-1", address=address_of(server))
        session = env.node.state.session_of("payments", "gateway-1").handle
        await until(lambda: env.node.probes)
        assert env.node.probes.keys() == {session}
        assert env.node.facts(session).probe == f"tcp {address_of(server)} answers"


def test_a_late_heartbeat_invalidates_earlier_probes() -> None:
    assert probe_interval_ms(silent_ms=400, lease_ms=1000) == INTERVAL_MS
    # Probed 100 ms after its last heartbeat, and killed 50 ms later.
    assert probe_interval_ms(silent_ms=450, lease_ms=1000) < 350
    # Probed 450 ms after its last heartbeat.
    assert probe_interval_ms(silent_ms=600, lease_ms=1000) > 150
    assert probe_interval_ms(silent_ms=6000, lease_ms=10_000) == SILENT_INTERVAL_MS


async def test_a_follower_starts_no_probes(one_node: Any) -> None:
    node = one_node()
    node.create("payments", probe="tcp")
    node.leading = False
    prober = Prober(node)
    prober._on_events([GroupChanged(GroupName("payments"))])
    prober.start_due_probes()
    assert not prober._running
