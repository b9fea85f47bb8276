"""Drills kill and freeze real processes, and record the result."""

import asyncio
import sys
from pathlib import Path

import grpc.aio
import pytest

import coord
from coord.api.v1 import admin_pb2, admin_pb2_grpc
from coord.daemon.local import LocalCluster, spawn

pytestmark = pytest.mark.slow

TIMEOUT_S = 60
SETTINGS = '[[group]]\nname = "payments"\nlease = "1s"\nprobe = "tcp"\nobjective = "30s"\n'
SERVICE = """
import socket, sys, time
import coord.sync
with socket.create_server(("127.0.0.1", 0)) as server:
    address = "127.0.0.1:%d" % server.getsockname()[1]
    with coord.sync.Member("payments", sys.argv[1], address=address, drillable=True):
        time.sleep(600)
"""


async def wait_for_primary(client: coord.Client, members: int) -> str:
    """Waits until there is a primary and all members are live; returns the primary."""
    async with asyncio.timeout(TIMEOUT_S):
        while True:
            live = [one for one in await client.members("payments") if one.role]
            primary = [one.member for one in live if one.role == "primary"]
            if primary and len(live) == members:
                return primary[0]
            await asyncio.sleep(0.05)


@pytest.mark.parametrize("kind", ["crash", "freeze"])
async def test_a_drill_crashes_or_freezes_the_primary(tmp_path: Path, kind: str) -> None:
    async with LocalCluster(tmp_path, settings=SETTINGS) as cluster:
        services = {}
        for name in ("gateway-1", "gateway-2"):
            services[name] = await spawn(
                *(sys.executable, "-c", SERVICE, name),
                log=tmp_path / f"{name}.log",
                endpoints=cluster.endpoints,
            )
        async with (
            coord.Client(cluster.endpoints) as client,
            grpc.aio.insecure_channel(cluster.endpoints[0]) as channel,
        ):
            old = await wait_for_primary(client, 2)
            admin = admin_pb2_grpc.AdminServiceStub(channel)
            request = admin_pb2.RunDrillRequest(group="payments", kind=kind)
            drill = (await admin.RunDrill(request, timeout=TIMEOUT_S)).drill
            assert drill.passed, drill.detail
            new = next(name for name in services if name != old)
            assert drill.detail.startswith(f"{old} to {new}: no heartbeat for ")
            assert drill.delay.ToMilliseconds() >= 1000, "failover waits for the lease"
            if kind == "crash":
                assert await services[old].wait() != 0
                assert "refused" in drill.detail, "the probe result is recorded"
            else:
                assert await wait_for_primary(client, 2) == new, (
                    "the old primary resumes as a standby"
                )
        for service in services.values():
            if service.returncode is None:
                service.kill()
                await service.wait()
