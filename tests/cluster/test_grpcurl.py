"""grpcurl (gRPC for Go) with TLS, directly and through nginx. It knows the API by reflection."""

import asyncio
import json
import shutil
from asyncio.subprocess import PIPE, STDOUT
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from pathlib import Path

import pytest

from tests.support.cluster.nginx import ROOT, find_nginx, nginx
from tests.support.cluster.routes import ROUTES, Route, open_route
from tools.harness.secure_cluster import SecureCluster

GRPCURL = shutil.which(ROOT / ".venv/grpcurl/bin/grpcurl") or shutil.which("grpcurl")
GET_PRIMARY = "coord.api.v1.DiscoveryService/GetPrimary"
SESSION = "coord.api.v1.MemberService/Session"
TIMEOUT_S = 30

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(not GRPCURL, reason="no grpcurl: scripts/setup installs it"),
]


class Call:
    def __init__(self, process: asyncio.subprocess.Process) -> None:
        self.process = process

    def send(self, request: dict) -> None:
        self.process.stdin.write(json.dumps(request).encode() + b"\n")

    async def receive(self, field: str) -> dict:
        """Returns the next message that has this field."""
        text = ""
        async with asyncio.timeout(TIMEOUT_S):
            async for line in self.process.stdout:
                text += line.decode()
                if line == b"}\n":
                    message, text = json.loads(text), ""
                    if field in message:
                        return message
        raise AssertionError(f"the stream ended without '{field}': {text}")


@asynccontextmanager
async def grpcurl(route: Route, *arguments: str) -> AsyncIterator[Call]:
    variables = route.variables
    options = ["-cacert", variables["COORD_CA"]]
    if "COORD_TOKEN" in variables:
        options += ["-H", f"authorization: Bearer {variables['COORD_TOKEN']}"]
    if "COORD_CERT" in variables:
        options += ["-cert", variables["COORD_CERT"], "-key", variables["COORD_KEY"]]
    if "/" in arguments[0]:
        options += ["-d", "@"]
    process = await asyncio.create_subprocess_exec(
        GRPCURL, *options, route.endpoints[0], *arguments, stdin=PIPE, stdout=PIPE, stderr=STDOUT
    )
    try:
        yield Call(process)
    finally:
        with suppress(ProcessLookupError):
            process.kill()
        await process.communicate()


async def run(route: Route, *arguments: str, **request: object) -> str:
    async with grpcurl(route, *arguments) as call, asyncio.timeout(TIMEOUT_S):
        output, _ = await call.process.communicate(json.dumps(request).encode())
        return output.decode()


@pytest.mark.parametrize("kind", ROUTES)
async def test_unary_calls_and_streams(tmp_path: Path, kind: str) -> None:
    async with open_route(tmp_path, kind) as route:
        await check_reflection_health_unary_calls_and_error_details(route)
        await check_a_session_becomes_primary_and_a_watch_sees_it(route)


async def check_reflection_health_unary_calls_and_error_details(route: Route) -> None:
    services = {f"coord.api.v1.{name}Service" for name in ("Admin", "Discovery", "Member")}
    assert services | {"grpc.health.v1.Health"} <= set((await run(route, "list")).split())
    described = await run(route, "describe", "coord.api.v1.MemberService")
    assert "rpc Session ( stream .coord.api.v1.SessionRequest )" in described
    assert '"SERVING"' in await run(route, "grpc.health.v1.Health/Check")
    assert json.loads(await run(route, GET_PRIMARY, group="payments"))["header"]["leader"]

    error = await run(route, GET_PRIMARY, group="ledger")
    assert "Code: NotFound" in error
    assert "google.rpc.ErrorInfo" in error
    assert '"domain": "coord"' in error
    assert "Code: PermissionDenied" in await run(route, "coord.api.v1.AdminService/Pause")


async def check_a_session_becomes_primary_and_a_watch_sees_it(route: Route) -> None:
    async with (
        grpcurl(route, "coord.api.v1.DiscoveryService/Watch") as watch,
        grpcurl(route, SESSION) as session,
    ):
        watch.send({"group": "payments"})
        watch.process.stdin.close()
        assert (await watch.receive("complete"))["groups"]

        session.send({"open": {"group": "payments", "member": "gateway-1", "request_id": "1"}})
        session_id = (await session.receive("opened"))["opened"]["session_id"]

        async def heartbeat() -> None:
            for sequence in range(1, 1000):
                beat = {"session_id": session_id, "sequence": sequence, "health": "HEALTH_HEALTHY"}
                session.send({"beats": {"beats": [beat]}})
                await asyncio.sleep(0.3)

        sender = asyncio.create_task(heartbeat())
        while "owned" not in (await session.receive("roles"))["roles"]:
            pass
        assert (await session.receive("acks"))["acks"]["acks"][0]["session_id"] == session_id
        assert "gateway-1" in json.dumps((await watch.receive("transitions"))["transitions"])
        sender.cancel()


async def test_nginx_passes_a_stream_beyond_its_default_body_size(tmp_path: Path) -> None:
    async with open_route(tmp_path, "nginx") as route, grpcurl(route, SESSION) as session:
        session.send({"open": {"group": "payments", "member": "gateway-1", "request_id": "1"}})
        session_id = (await session.receive("opened"))["opened"]["session_id"]
        for sequence in range(1, 25):
            beat = {"session_id": session_id, "sequence": sequence, "detail": "x" * 50_000}
            session.send({"beats": {"beats": [beat]}})
            assert (await session.receive("acks"))["acks"]["acks"][0]["sequence"] == str(sequence)


async def test_nginx_grants_nothing_without_a_token_and_skips_a_dead_node(tmp_path: Path) -> None:
    async with open_route(tmp_path, "nginx") as route:
        anonymous = replace(route, variables={"COORD_CA": route.variables["COORD_CA"]})
        assert "'nginx' has no [[access]] entry" in await run(
            anonymous, GET_PRIMARY, group="payments"
        )
        await route.cluster.kill("n1")
        await route.cluster.ready()
        for _ in route.cluster.nodes:
            assert '"slot"' in await run(route, GET_PRIMARY, group="payments")


async def test_nginx_refuses_nodes_whose_certificates_lack_the_name(tmp_path: Path) -> None:
    find_nginx()
    cluster = SecureCluster(tmp_path, "")
    # Each address then belongs to another node than nginx expects.
    cluster.nodes = {name: cluster.nodes[name] for name in ("n2", "n3", "n1")}
    async with cluster, nginx(cluster) as address:
        assert "502" in await run(Route(cluster, [address], cluster.variables("member")), "list")
        assert "certificate does not match" in (tmp_path / "nginx.log").read_text()
