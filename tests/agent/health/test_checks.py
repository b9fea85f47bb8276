"""Each kind of health check, against a real target."""

import asyncio
import signal
import socket
import ssl
import sys
from contextlib import asynccontextmanager, suppress
from typing import Any

import grpc
import pytest
from aiohttp import web
from grpc_health.v1 import health, health_pb2, health_pb2_grpc

from coord.agent.health.checks import BODY_MAX, Checks
from coord.agent.process.exit_status import ExitStatus
from coord.agent.process.linux import describe_exit
from coord.agent.settings import Check, CheckKind
from tests.support import pki


class NoProcesses:
    """Runs no commands."""


async def run_check(kind: CheckKind, *target: str, pid: int = 0, **more: Any) -> tuple[bool, str]:
    """The first result of a check."""
    result: asyncio.Future[tuple[bool, str]] = asyncio.get_running_loop().create_future()

    def on_result(name: str, passed: bool, reason: str) -> None:
        if not result.done():
            result.set_result((passed, reason))

    check = Check(name="it", kind=kind, target=target, timeout_ms=20_000, **more)
    checks = Checks((check,), NoProcesses(), on_result)  # type: ignore[arg-type]
    checks.start(pid)
    try:
        return await result
    finally:
        checks.close()


async def test_a_process_check_fails_for_a_stopped_process() -> None:
    sleeper = await asyncio.create_subprocess_exec("sleep", "1000")
    try:
        assert await run_check(CheckKind.PROCESS, pid=sleeper.pid) == (True, "")
        sleeper.send_signal(signal.SIGSTOP)
        result = (True, "")
        while result[0]:  # Signal delivery is asynchronous.
            result = await run_check(CheckKind.PROCESS, pid=sleeper.pid)
        assert result == (False, "the process is stopped")
    finally:
        sleeper.kill()
        await sleeper.wait()


async def test_a_tcp_check_needs_an_open_port() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        address = f"127.0.0.1:{server.getsockname()[1]}"
        assert await run_check(CheckKind.TCP, address) == (True, "")
    passed, reason = await run_check(CheckKind.TCP, address)
    assert not passed
    assert "Connection refused" in reason


@pytest.mark.parametrize(
    ("path", "options", "result"),
    [
        ("/", {}, (True, "")),
        ("/", {"status": 204}, (False, "status 200")),
        ("/", {"body": "ready"}, (True, "")),
        ("/", {"body": "happy"}, (False, "'happy' is not in the response body")),
        ("/missing", {}, (False, "status 404")),
    ],
)
async def test_an_http_check_compares_status_and_body(
    path: str, options: dict[str, Any], result: tuple[bool, str]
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
    assert await run_check(CheckKind.HTTP, f"http://{host}:{port}{path}", **options) == result
    await runner.cleanup()


@asynccontextmanager
async def responding(*parts, tls=None):
    """The address of a server that sends its response in these parts."""

    async def respond(reader, writer):
        with suppress(ConnectionError):
            await reader.readuntil(b"\r\n\r\n")
            for part in parts:
                writer.write(part)
                await writer.drain()
                await asyncio.sleep(0.02)
        writer.close()

    async with await asyncio.start_server(respond, "127.0.0.1", 0, ssl=tls) as server:
        yield f"127.0.0.1:{server.sockets[0].getsockname()[1]}"


OK = b"HTTP/1.1 200 OK\r\n"


@pytest.mark.parametrize(
    ("parts", "failure"),
    [
        ((OK + b"Content-Length: 5\r\n\r\nis U", b"P"), ""),
        ((OK + b"Transfer-Encoding: chunked\r\n\r\n1\r\nU\r\n", b"1\r\nP\r\n0\r\n\r\n"), ""),
        ((OK + b"\r\n", b"x" * (BODY_MAX - 2), b"UP and more"), ""),
        ((OK + b"\r\n", b"x" * BODY_MAX, b"UP"), "not in the first 1 MiB"),
        ((OK + b"Content-Length: 50\r\n\r\nUP",), "not completed"),
    ],
    ids=["split", "chunked", "without a length", "too long", "cut short"],
)
async def test_an_http_check_reads_the_whole_bounded_body(parts, failure):
    async with responding(*parts) as address:
        passed, reason = await run_check(CheckKind.HTTP, f"http://{address}", body="UP")
    assert passed == (not failure)
    assert failure in reason


async def test_an_http_check_can_expect_a_redirect():
    async with responding(b"HTTP/1.1 302 Found\r\nLocation: /login\r\n\r\n") as address:
        assert await run_check(CheckKind.HTTP, f"http://{address}", status=302) == (True, "")


async def test_http_and_grpc_checks_verify_the_server_with_their_ca(tmp_path):
    authority = pki.authority("ours")
    leaf = pki.leaf(authority)
    ours, other, chain = (tmp_path / name for name in ("ours", "other", "chain"))
    ours.write_bytes(authority.pem)
    other.write_bytes(pki.authority("other").pem)
    chain.write_bytes(leaf.pem + leaf.key)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(chain)
    server = grpc.aio.server()
    health_pb2_grpc.add_HealthServicer_to_server(health.aio.HealthServicer(), server)
    port = server.add_secure_port(
        "127.0.0.1:0", grpc.ssl_server_credentials([(leaf.key, leaf.pem)])
    )
    await server.start()
    async with responding(OK + b"Content-Length: 0\r\n\r\n", tls=tls) as address:
        targets = {CheckKind.HTTP: f"https://{address}", CheckKind.GRPC: f"127.0.0.1:{port}"}
        for kind, target in targets.items():
            results = [(await run_check(kind, target, ca=ca))[0] for ca in (ours, other, None)]
            assert results == [True, False, False]
    await server.stop(None)


CHECK_AND_HOOK = """
import asyncio, sys, types, uvloop
from coord.agent.drivers.base import Refused
from coord.agent.drivers.hooks import _post
from coord.agent.health.checks import _check_http
from coord.agent.settings import Check, CheckKind

url = sys.argv[1]
try:
    hook = uvloop.run(_post(url, types.SimpleNamespace(environment=dict), 60_000))
except Refused as error:
    hook = error
try:
    check = asyncio.run(_check_http(Check(name="it", kind=CheckKind.HTTP, target=(url,))))
except OSError as error:
    check = error
sys.exit(bool(hook) + bool(check))
"""


@pytest.mark.slow
async def test_checks_and_hooks_trust_a_system_ca_without_a_key_usage(tmp_path, monkeypatch):
    authority = pki.authority("ours")
    leaf = pki.leaf(authority)
    (tmp_path / "chain").write_bytes(leaf.pem + leaf.key)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(tmp_path / "chain")
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "system"))
    async with responding(OK + b"Content-Length: 0\r\n\r\n", tls=tls) as address:
        for trusted, failures in ((authority, 0), (pki.authority("other"), 2)):
            (tmp_path / "system").write_bytes(trusted.pem)
            # A process reads the system's CAs only once.
            command = (sys.executable, "-c", CHECK_AND_HOOK, f"https://{address}")
            process = await asyncio.create_subprocess_exec(*command)
            assert await process.wait() == failures


async def test_a_grpc_check_needs_the_status_serving() -> None:
    server = grpc.aio.server()
    servicer = health.aio.HealthServicer()
    health_pb2_grpc.add_HealthServicer_to_server(servicer, server)
    address = f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}"
    await server.start()
    assert await run_check(CheckKind.GRPC, address) == (True, "")
    await servicer.set("", health_pb2.HealthCheckResponse.NOT_SERVING)
    assert await run_check(CheckKind.GRPC, address) == (False, "NOT_SERVING")
    await server.stop(None)


@pytest.mark.needs("ping")
async def test_a_ping_check_that_passes_logs_nothing(capfd) -> None:
    class Processes:
        async def call(self, argv, env):
            process = await asyncio.create_subprocess_exec(*argv)
            return ExitStatus.parse(describe_exit(await process.wait()))

    results: asyncio.Queue[bool] = asyncio.Queue()
    check = Check(name="it", kind=CheckKind.PING, target=("127.0.0.1",), timeout_ms=20_000)
    checks = Checks((check,), Processes(), lambda _, passed, __: results.put_nowait(passed))
    checks.start(0)
    try:
        assert await results.get()
    finally:
        checks.close()
    assert capfd.readouterr() == ("", "")
