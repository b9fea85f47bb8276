"""Checks without a timeout tell slow programs from hung ones."""

import asyncio
import signal
import socket
import sys
from contextlib import ExitStack, asynccontextmanager, closing

import pytest

from coord.agent import timeouts
from coord.agent.health.checks import Checks
from coord.agent.settings import About, Check, CheckKind
from tools.polling import eventually

pytestmark = pytest.mark.slow

DEFAULT = timeouts.DefaultMs(1000)
KINDS = [CheckKind.HTTP, CheckKind.TCP, CheckKind.GRPC]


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
    settings = {"timeout_ms": DEFAULT, "interval_ms": 10, **settings}
    check, results = Check(name="it", kind=kind, target=(target,), **settings), asyncio.Queue()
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


async def test_a_program_that_is_slow_from_its_start_becomes_ready(listener):
    server = await asyncio.start_server(answer_slowly, sock=listener)
    async with server, checking(listener, starting=True) as (_, results):
        assert await results.get() == "no answer within 20 ms"
        assert "" in [await results.get() for _ in range(3)]


@pytest.mark.parametrize("kind", KINDS)
async def test_a_program_that_accepts_nothing_is_hung(listener, kind):
    async with checking(listener, kind) as (_, results):
        for _ in range(3):
            assert "no answer for" in await results.get()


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
    async with agent_group() as agents:

        async def is_reported():
            show = await asyncio.create_subprocess_exec(
                *(
                    sys.executable,
                    "-c",
                    "from coord.cli.main import main; main()",
                    "-e",
                    agents.endpoints[0],
                ),
                *("group", "show", agents.group),
                stdout=asyncio.subprocess.PIPE,
            )
            return b"a: the program is slow" in (await show.communicate())[0]

        agent = await agents.agent("a", settings, "sleep", "600")
        before = await agent.until(serving=True, warning="")
        busy.touch()
        await eventually(is_reported)
        warning = "the program is slow: check 'command' takes more than 1000 ms"
        await agent.until(serving=True, pid=before["pid"], warning=warning)
