"""Each kind of check, against what it looks at."""

import asyncio
import signal
import socket
from typing import Any

import grpc
import pytest
from aiohttp import web
from grpc_health.v1 import health, health_pb2, health_pb2_grpc

from coord.agent.config.member import Check, CheckKind
from coord.agent.health.checks import Checks


class Nothing:
    """Runs no commands."""


async def looked(kind: CheckKind, *target: str, pid: int = 0, **more: Any) -> tuple[bool, str]:
    """The first verdict."""
    verdict: asyncio.Future[tuple[bool, str]] = asyncio.get_running_loop().create_future()

    def heard(name: str, good: bool, why: str) -> None:
        if not verdict.done():
            verdict.set_result((good, why))

    check = Check(name="it", kind=kind, target=target, timeout_ms=20_000, **more)
    checks = Checks((check,), Nothing(), heard)  # type: ignore[arg-type]
    checks.begin(pid)
    try:
        return await verdict
    finally:
        checks.close()


async def test_a_stopped_process_is_not_well() -> None:
    sleeper = await asyncio.create_subprocess_exec("sleep", "1000")
    try:
        assert await looked(CheckKind.PROCESS, pid=sleeper.pid) == (True, "")
        sleeper.send_signal(signal.SIGSTOP)
        verdict = (True, "")
        while verdict[0]:  # The signal takes its time.
            verdict = await looked(CheckKind.PROCESS, pid=sleeper.pid)
        assert verdict == (False, "the process is stopped")
    finally:
        sleeper.kill()
        await sleeper.wait()


async def test_a_port_must_be_open() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        address = f"127.0.0.1:{server.getsockname()[1]}"
        assert await looked(CheckKind.TCP, address) == (True, "")
    good, why = await looked(CheckKind.TCP, address)
    assert not good
    assert "refused" in why or "Connect" in why


@pytest.mark.parametrize(
    ("path", "asked", "verdict"),
    [
        ("/", {}, (True, "")),
        ("/", {"status": 204}, (False, "status 200")),
        ("/", {"body": "ready"}, (True, "")),
        ("/", {"body": "happy"}, (False, "'happy' is not in the answer")),
        ("/missing", {}, (False, "status 404")),
    ],
)
async def test_a_web_server_must_answer_as_asked(
    path: str, asked: dict[str, Any], verdict: tuple[bool, str]
) -> None:
    async def ready(request: web.Request) -> web.Response:
        return web.Response(text="ready to serve")

    app = web.Application()
    app.router.add_get("/", ready)
    runner = web.AppRunner(app)
    await runner.setup()
    site = web.TCPSite(runner, "127.0.0.1", 0)
    await site.start()
    host, port = runner.addresses[0]
    assert await looked(CheckKind.HTTP, f"http://{host}:{port}{path}", **asked) == verdict
    await runner.cleanup()


async def test_a_grpc_server_must_say_that_it_serves() -> None:
    server = grpc.aio.server()
    servicer = health.aio.HealthServicer()
    health_pb2_grpc.add_HealthServicer_to_server(servicer, server)
    address = f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}"
    await server.start()
    assert await looked(CheckKind.GRPC, address) == (True, "")
    await servicer.set("", health_pb2.HealthCheckResponse.NOT_SERVING)
    assert await looked(CheckKind.GRPC, address) == (False, "NOT_SERVING")
    await server.stop(None)
