"""Checks without a timeout tell slow programs from hung ones."""

import asyncio
import signal
import socket
from contextlib import ExitStack, asynccontextmanager, closing

import grpc
import pytest
from grpc_health.v1 import health, health_pb2_grpc

from coord.agent.health.checks import Checks
from coord.agent.settings import About, Check, CheckKind
from coord.system import timeouts
from tests.support.agent.group import MEDIUM
from tests.support.cluster.coordctl import invoke_coordctl
from tools.polling import eventually

pytestmark = pytest.mark.slow

DEFAULT = timeouts.DefaultMs(1000)


@pytest.fixture(autouse=True)
def short_defaults(monkeypatch):
    """A program is slow after 20 ms, and hung after 1 s."""
    monkeypatch.setattr(timeouts, "_factor", 0.02)


@pytest.fixture
def listener():
    with socket.create_server(("127.0.0.1", 0), backlog=32) as server:
        yield server


@asynccontextmanager
async def checking(listener, kind=CheckKind.HTTP, *, pid=0, starting=False, **settings):
    """Yields the checks, and a queue with each run's failure."""
    target = f"{'http://' * (kind == CheckKind.HTTP)}127.0.0.1:{listener.getsockname()[1]}"
    settings = {"timeout_ms": DEFAULT, "interval_ms": 10, "target": (target,), **settings}
    check, results = Check(name="it", kind=kind, **settings), asyncio.Queue()
    checks = Checks(
        (check,), None, lambda *result: results.put_nowait(result[2]), awaited=lambda _: starting
    )
    with closing(checks):
        checks.start(pid)
        async with asyncio.timeout(60):
            yield checks, results


async def answer_slowly(reader, writer):
    with closing(writer):
        await reader.read(1000)
        await asyncio.sleep(0.2)
        writer.write(b"HTTP/1.0 200 OK\r\n\r\n")


@pytest.mark.parametrize(
    ("settings", "failure"),
    [
        ({}, ""),
        ({"timeout_ms": 20}, "no answer within 20 ms"),
        ({"about": About.HOST}, "no answer within 20 ms"),
    ],
)
async def test_a_slow_answer_fails_only_a_set_limit_or_a_host(listener, settings, failure):
    server = await asyncio.start_server(answer_slowly, sock=listener)
    async with server, checking(listener, **settings) as (_, results):
        assert await results.get() == failure


async def test_a_database_counts_as_unanswered_until_its_check_passes():
    answers, seen = asyncio.Queue(), asyncio.Queue()
    check = Check(
        name="db", kind=CheckKind.COMMAND, timeout_ms=DEFAULT, by_driver=True, interval_ms=10
    )

    def on_result(name, passed, failure):
        if not failure.startswith("no answer"):
            seen.put_nowait(checks.unanswered)

    with closing(checks := Checks((check,), None, on_result, answers.get)):
        checks.start(0)
        await eventually(checks.warnings)
        for answer in ("the backlog is full", "the backlog is full", "", "access denied"):
            answers.put_nowait(answer)
        assert [await seen.get() for _ in range(4)] == [True, True, False, False]


async def test_a_program_that_is_slow_from_its_start_becomes_ready(listener):
    server = await asyncio.start_server(answer_slowly, sock=listener)
    async with server, checking(listener, starting=True) as (_, results):
        assert await results.get() == "no answer within 20 ms"
        assert "" in [await results.get() for _ in range(3)]


@pytest.mark.parametrize("kind", [CheckKind.HTTP, CheckKind.GRPC])
async def test_a_program_that_accepts_nothing_is_hung(listener, kind):
    async with checking(listener, kind) as (_, results):
        for _ in range(3):
            assert "no answer for" in await results.get()


async def test_a_tcp_check_passes_during_a_long_request_until_its_caller_gives_up(listener):
    with socket.create_connection(listener.getsockname()) as caller, listener.accept()[0]:
        async with checking(listener, CheckKind.TCP) as (checks, results):
            assert await results.get() == ""
            assert checks.warnings()
            caller.close()
            for _ in range(3):
                assert "no answer for" in await results.get()


async def test_a_tcp_check_fails_for_a_program_that_has_ceased_to_accept(listener):
    async with checking(listener, CheckKind.TCP) as (_, results):
        (await asyncio.to_thread(listener.accept))[0].close()
        assert await results.get() == ""
        assert "no answer for" in await results.get()


async def test_a_program_that_never_accepts_passes_a_tcp_check_until_its_backlog_is_full(listener):
    listener.listen(0)
    async with checking(listener, CheckKind.TCP) as (_, results):
        assert await results.get() == ""
        assert "no answer for" in await results.get()


@pytest.mark.parametrize(
    ("status", "settings", "failure"),
    [
        (429, {}, ""),
        (429, {"status": 200}, "status 429"),
        (429, {"body": "up"}, "status 429"),
        (429, {"timeout_ms": 60_000}, "status 429"),
        (503, {}, "status 503"),
    ],
)
async def test_too_many_requests_are_no_failure_by_default(listener, status, settings, failure):
    async def reject(reader, writer):
        with closing(writer):
            await reader.read(1000)
            writer.write(b"HTTP/1.0 %d No\r\n\r\n" % status)

    server = await asyncio.start_server(reject, sock=listener)
    async with server, checking(listener, **settings) as (checks, results):
        assert await results.get() == failure
        assert failure or checks.warnings()


async def test_a_grpc_server_at_its_limit_is_only_slow(listener, monkeypatch):
    class Full(health.aio.HealthServicer):
        async def Check(self, request, context):  # noqa: N802
            await context.abort(grpc.StatusCode.RESOURCE_EXHAUSTED, "too many calls")

    monkeypatch.setattr(timeouts, "_factor", 1)
    server = grpc.aio.server()
    health_pb2_grpc.add_HealthServicer_to_server(Full(), server)
    target = (f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}",)
    await server.start()
    try:
        async with checking(listener, CheckKind.GRPC, target=target) as (checks, results):
            assert await results.get() == ""
            assert checks.warnings()
    finally:
        await server.stop(None)


async def test_accepting_without_answering_passes_only_a_tcp_check(listener):
    with ExitStack() as held:
        server = await asyncio.start_server(lambda _, one: held.callback(one.close), sock=listener)
        held.callback(server.close)
        for kind, failure in ((CheckKind.TCP, ""), (CheckKind.HTTP, "no answer for 1 s")):
            async with checking(listener, kind) as (_, results):
                assert await results.get() == failure


async def test_a_full_backlog_is_no_failure_until_it_stands_still(listener):
    def call():
        socket.create_connection(listener.getsockname()).close()

    for _ in range(22):
        call()
    listener.listen(1)
    async with checking(listener) as (checks, results):
        for _ in range(20):
            await asyncio.sleep(0.1)
            listener.accept()[0].close()
        assert results.empty()
        assert checks.warnings()
        assert await results.get() == "no answer for 1 s"


async def test_a_port_that_closes_ends_the_wait(listener):
    async with checking(listener) as (checks, results):
        with (await asyncio.to_thread(listener.accept))[0]:
            await eventually(checks.warnings)
            listener.close()
            assert await results.get() == "no answer, and the port is closed"


async def test_a_stopped_process_ends_the_wait(listener):
    program = await asyncio.create_subprocess_exec("sleep", "600")
    try:
        program.send_signal(signal.SIGSTOP)
        async with checking(listener, pid=program.pid) as (_, results):
            assert await results.get() == "no answer, and the process is stopped"
    finally:
        program.kill()
        await program.wait()


async def test_operators_are_told_of_a_slow_program_which_keeps_serving(agent_group, tmp_path):
    busy = tmp_path / "busy"
    command = f"sh -c 'while test -e {busy}; do sleep 0.1; done'"
    settings = f'[[check]]\nkind = "command"\ncommand = "{command}"\nfall = 1\n'
    async with agent_group(MEDIUM) as agents:

        async def is_reported():
            show = await invoke_coordctl(agents, f"group show {agents.group}")
            return "a: the program is slow" in show.stdout

        agent = await agents.agent("a", settings, "sleep", "600")
        before = await agent.until(serving=True, warning="")
        busy.touch()
        await eventually(is_reported, interval_s=0.2)
        warning = "the program is slow: check 'command' takes more than 1000 ms"
        await agent.until(serving=True, pid=before["pid"], warning=warning)
