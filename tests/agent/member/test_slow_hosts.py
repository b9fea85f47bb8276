"""Default timeouts grow with the nodes' election timeout, and configured ones do not."""

import asyncio
import signal
import sys

import pytest

from coord.cli.options import CliSettings
from coord.cli.rpc.endpoints import create_client
from coord.client import witness
from coord.daemon.local import LocalCluster
from coord.errors import Unavailable
from tests.support.agent.group import AgentGroup
from tests.support.directories import coordctl
from tools.polling import eventually

pytestmark = pytest.mark.slow

TIMING = '\n[timing]\nlease_default = "30s"\nelection_max = "1500ms"\n'
HANGS = '[[check]]\nkind = "command"\ncommand = "sleep 600"\n'
BUSY_AGENT = """
import socket, sys, time
server = socket.create_server(sys.argv[1], family=socket.AF_UNIX)
print(flush=True)
while connection := server.accept()[0]:
    connection.recv(1000)
    end = time.monotonic() + 1
    while time.monotonic() < end:
        pass
    connection.send(b'{"role": "primary"}\\n')
"""


async def test_only_an_agents_defaults_grow(tmp_path):
    settings = f'{TIMING}[[group]]\nname = "g"\n'
    async with LocalCluster(tmp_path / "nodes", nodes=1, settings=settings) as cluster:
        group = AgentGroup(tmp_path, cluster.endpoints, "g")
        try:
            checks = f'{HANGS}name = "default"\n{HANGS}name = "set"\ntimeout = "1s"\n'
            agent = await group.agent("a", checks, "sleep", "600")
            for name, ms in (("default", 1500), ("set", 1000)):
                line = f"check '{name}' does not pass yet: no answer within {ms} ms"
                await eventually(lambda line=line: line in agent.log())
            assert "'set' does not pass yet: no answer within 1500" not in agent.log()
        finally:
            await group.close()


@pytest.mark.parametrize(
    ("timing", "option_ms", "timeout_s"), [("", None, 10), (TIMING, None, 15), (TIMING, 2000, 2)]
)
def test_only_the_default_of_coordctl_grows(tmp_path, timing, option_ms, timeout_s):
    coordctl(tmp_path, "init shop 127.0.0.1 127.0.0.2 127.0.0.3")
    file = tmp_path / "shop/cluster.toml"
    file.write_text(file.read_text() + timing)
    client = create_client(CliSettings(config=file, timeout=option_ms))
    client.close()
    assert client.timeout_s() == timeout_s


async def test_a_request_waits_for_a_busy_agent_but_not_for_a_stopped_one(tmp_path, monkeypatch):
    monkeypatch.setattr(witness, "BUSY_TIMEOUT_S", 600, raising=False)
    monkeypatch.chdir(tmp_path)
    agent = await asyncio.create_subprocess_exec(
        sys.executable, "-c", BUSY_AGENT, "socket", stdout=asyncio.subprocess.PIPE
    )
    try:
        await agent.stdout.readline()
        assert await witness.ask("socket", "status") == {"role": "primary"}
        agent.send_signal(signal.SIGSTOP)
        with pytest.raises(Unavailable, match="no answer in time"):
            await asyncio.wait_for(witness.ask("socket", "status"), 60)
    finally:
        agent.kill()
        await agent.wait()
