"""The agent's HTTP endpoint."""

import asyncio
import sys
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import aiohttp
import pytest

from coord import Replication, SyncMode
from coord import ReplicationState as State
from coord.agent.config.load import load
from coord.agent.health.condition import MemberCondition
from coord.agent.http import server
from coord.agent.http.routes import passes
from coord.agent.http.server import CONNECTIONS_MAX
from coord.client.witness import ask
from coord.daemon.local import _reserve_ports, spawn
from coord.errors import ConfigError, InvalidArgument
from tests.support.requirements import find_program
from tests.support.web.raw_client import MALFORMED_HTTP, exchange
from tools.polling import eventually

HAPROXY = Path(__file__).parents[3] / "deploy/haproxy/agents.cfg"
WRITES = {"", "primary", "master", "read-write", "leader"}
READS = {"read-only", "health", "readiness"}
QUORUM = {"quorum", "read-only-quorum"}
PATHS = WRITES | READS | QUORUM | {"replica", "sync", "async", "read-only-sync", "standby-leader"}
NAME_SERVER = """
import contextlib, os, socket, sys
server = socket.create_server(("127.0.0.1", int(sys.argv[1])))
while True:
    with contextlib.suppress(OSError), server.accept()[0] as client:
        client.sendall(os.environ["COORD_MEMBER"].encode())
"""


def standby(state=State.STREAMING, **fields):
    status = Replication(state=state, **fields)
    return MemberCondition(
        standby=True, running=True, connected=True, has_primary=True, replication=status
    )


@pytest.mark.parametrize(
    ("condition", "expected"),
    [
        (MemberCondition(), set()),
        (
            MemberCondition(leader=True, serving=True, running=True),
            WRITES | READS | {"read-only-sync", "read-only-quorum"},
        ),
        (MemberCondition(leader=True, running=True), {"leader", "health"}),
        (MemberCondition(leader=True, commits_wait=True), {"leader", "read-only"}),
        (MemberCondition(running=True), {"health"}),
        (standby(), READS | {"replica", "async"}),
        (standby(sync=SyncMode.SYNC), READS | {"replica", "sync", "read-only-sync"}),
        (replace(standby(sync=SyncMode.SYNC), quorum_commit=True), READS | QUORUM | {"replica"}),
        (replace(standby(), quorum_commit=True), READS | {"replica", "async"}),
        (standby(lag=2 << 20), {"replica", "async", "read-only", "health"}),
        (standby(State.STOPPED), {"health"}),
        (standby(State.PRIMARY), {"health"}),
        (standby(State.DISCONNECTED), {"health"}),
        (replace(standby(), problem="its disk is full"), {"health"}),
        (replace(standby(State.DISCONNECTED), connected=False), {"health", "read-only"}),
        (
            replace(standby(State.DISCONNECTED), has_primary=False),
            {"replica", "async", "read-only", "health"},
        ),
    ],
)
def test_which_paths_pass(condition, expected):
    assert {path for path in PATHS if passes(f"/{path}", {}, condition)} == expected


@pytest.mark.parametrize("limit", ["1048576", "1048576B", "1024kB", "1MB", "1 MB", "1.0MB"])
def test_lag_limits_have_units_and_an_unknown_lag_fails(limit):
    lags = (0, 1 << 20, (1 << 20) + 1, None)
    results = [passes("/replica", {"lag": limit}, standby(lag=lag)) for lag in lags]
    assert results == [True, True, False, False]


@pytest.mark.parametrize("limit", ["", "-1", "10s", "nan", "9" * 500])
def test_a_bad_lag_limit_is_rejected(limit):
    with pytest.raises(InvalidArgument):
        passes("/replica", {"lag": limit}, standby(lag=0))


@pytest.mark.parametrize("listen", ["", "8008", "127.0.0.1:0", "http://127.0.0.1:8008"])
def test_a_bad_listen_address_is_rejected(tmp_path, listen):
    (tmp_path / "agent.toml").write_text(f'[http]\nlisten = "{listen}"\n')
    with pytest.raises(ConfigError, match="must be host:port"):
        load(tmp_path / "agent.toml")


@pytest.fixture
def ports():
    reservation, first = _reserve_ports()
    with reservation:
        yield range(first + 1, first + 7)


def listen(port):
    return f'[http]\nlisten = "127.0.0.1:{port}"\n'


async def status(port, path, method="GET"):
    with suppress(aiohttp.ClientError):
        async with aiohttp.request(method, f"http://127.0.0.1:{port}{path}") as response:
            return response.status


async def test_the_endpoint_answers_after_any_number_of_attempts_to_listen(ports, monkeypatch):
    failures, open_port = [OSError("in use")] * sys.getrecursionlimit(), server.open_port

    async def open_in_the_end(*arguments, **options):
        if failures:
            raise failures.pop()
        return await open_port(*arguments, **options)

    monkeypatch.setattr(server, "open_port", open_in_the_end)
    monkeypatch.setattr(server, "BIND_RETRY_S", 0)
    member = SimpleNamespace(resumed=asyncio.Event(), condition=standby)
    member.resumed.set()
    listener = await server.HttpServer(("127.0.0.1", ports[0]), member)._listen()
    try:
        assert await asyncio.wait_for(status(ports[0], "/replica"), 20) == 200
    finally:
        await listener.close()


@pytest.mark.needs("haproxy")
async def test_haproxy_follows_a_failover(agent_group, ports, tmp_path):
    writes, reads, *rest = ports
    config = HAPROXY.read_text().replace("500ms", "100ms")
    config = config.replace("*:5000", f"127.0.0.1:{writes}").replace("*:5001", f"127.0.0.1:{reads}")

    async def leads_to(port, name):
        with suppress(OSError):
            for _ in range(4):
                reader, writer = await asyncio.open_connection("127.0.0.1", port)
                answer = await reader.read()
                writer.close()
                if answer != name:
                    return False
            return True

    async with agent_group() as agents:
        for number, role, port, http in ((1, "primary", *rest[:2]), (2, "standby", *rest[2:])):
            program = (sys.executable, "-ISc", NAME_SERVER, str(port))
            settings = f'[process]\nrun = "always"\n{listen(http)}'
            agent = await agents.agent(f"db-{number}", settings, *program)
            await agent.until(role=role)
            config = config.replace(
                f"10.0.0.1{number}:5432 check port 8008", f"127.0.0.1:{port} check port {http}"
            )
        assert "10.0.0." not in config
        (file := tmp_path / "haproxy.cfg").write_text(config)
        haproxy = await spawn(
            find_program("haproxy"), "-f", str(file), log=tmp_path / "haproxy.log"
        )
        agents.watch("haproxy", tmp_path, haproxy)
        await eventually(lambda: leads_to(writes, b"db-1"))
        await eventually(lambda: leads_to(reads, b"db-2"))
        agents.running[0].process.terminate()
        await eventually(lambda: leads_to(writes, b"db-2"))
        await eventually(lambda: leads_to(reads, b""))


@pytest.mark.slow
async def test_the_endpoint_survives_a_busy_port_idle_clients_and_a_reload(agent_group, ports):
    port = ports[0]
    async with agent_group() as agents:
        async with await asyncio.start_server(lambda *_: None, "127.0.0.1", port):
            agent = await agents.agent("a", listen(port))
            before = await agent.until(role="primary")

            async def http_state():
                return (await agent.status()).get("http")

            assert "cannot listen" in await eventually(http_state)
        await agent.until(http=f"127.0.0.1:{port}")
        idle = [
            await asyncio.open_connection("127.0.0.1", port) for _ in range(CONNECTIONS_MAX + 9)
        ]
        for method in ("GET", "HEAD", "OPTIONS"):
            assert await status(port, "/primary", method) == 200
            assert await status(port, "/replica", method) == 503
        await eventually(idle[0][0].at_eof)
        for _, writer in idle:
            writer.close()
        for request in MALFORMED_HTTP.values():
            await exchange(port, request)
        assert await status(port, "/switchover", "POST") == 405
        assert await status(port, "/nothing") == 404
        assert await status(port, "/replica?lag=much") == 400

        async def replaced():
            new = (await agent.status()).get("agent", before["agent"]) != before["agent"]
            code = await status(port, "/primary")
            assert code in (200, None)
            return new and code

        await ask(agent.socket, "reload")
        await eventually(replaced)
        assert (await agent.status())["pid"] == before["pid"]
        assert "Traceback" not in agent.log()
