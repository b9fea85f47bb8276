"""Programs under real agents in failsafe mode, while no node runs."""

import os
import signal
import time
from contextlib import asynccontextmanager
from pathlib import Path

import aiohttp
import pytest

from coord.client.failsafe.addresses import FailsafeAddresses
from coord.client.failsafe.incarnation import FailsafeIncarnation
from coord.client.transport.failsafe_links import GrpcLinks
from coord.client.witness import ask
from coord.daemon.local import LocalCluster
from coord.system import SystemRandomSource
from tests.support.agent.group import AgentGroup
from tools.polling import eventually

LEASE_MS = 3000
SETTINGS = """
[process]
run = "primary"
[http]
listen = "127.0.0.1:{port}"
[hooks]
on_promote = "sh -c 'echo promote >> {hooks}'"
on_demote = "sh -c 'echo demote >> {hooks}'"
"""


@asynccontextmanager
async def outage(folder):
    """Yields a primary and a standby whose only node has been dead for a lease."""
    settings = f'[[group]]\nname = "g"\nlease = "{LEASE_MS}ms"\nfailsafe = "1h"\n'
    async with LocalCluster(folder / "nodes", nodes=1, settings=settings) as cluster:
        agents = AgentGroup(folder, cluster.endpoints, "g")
        try:
            for name, port, role in zip(
                "ab", cluster.spare_ports, ("primary", "standby"), strict=False
            ):
                agent = await agents.agent(name, SETTINGS.format(port=port, hooks=folder / "hooks"))
                await agent.until(role=role, failsafe="on")
            await eventually(lambda: is_linked(agent))
            await cluster.kill("n1")
            for agent in agents.running:
                await agent.until(failsafe="active")
            yield cluster, agents
        finally:
            await agents.close()


def is_connected(address):
    """The primary's link tests open the only connections to a standby's failsafe port."""
    port = address.rpartition(":")[2]
    sockets = "".join(path.read_text() for path in Path("/proc/net").glob("tcp*"))
    return port.isdigit() and f":{int(port):04X} 01 " in sockets


async def is_linked(standby):
    return is_connected((await standby.status())["failsafe_port"])


async def probe(port, path):
    async with aiohttp.request("GET", f"http://127.0.0.1:{port}{path}") as response:
        return response.status


async def replace(agent, how):
    before = await agent.status()
    if how == "reload":
        await ask(agent.socket, "reload")
    else:
        os.kill(before["agent"], signal.SIGKILL)

    async def replaced():
        return (await agent.status()).get("agent") not in (None, before["agent"])

    await eventually(replaced)
    keys = ("role", "pid", "term", "primary", "failsafe", "failsafe_port")
    await agent.until(**{key: before[key] for key in keys})


async def wait_for_promise(primary):
    """Returns once a round that began after this call has extended the lease."""
    since_s = time.monotonic()

    async def extended():
        asked_s = time.monotonic()
        left_ms = (await primary.status()).get("lease_left_ms", 0)
        return left_ms > 0 and asked_s + (left_ms - LEASE_MS) / 1000 > since_s

    await eventually(extended)


@pytest.mark.slow
async def test_the_program_outlasts_an_outage_until_a_standby_is_lost(tmp_path, is_alive):
    async with outage(tmp_path) as (cluster, agents):
        primary, standby = agents.running
        before = await primary.status()
        for agent, how in ((primary, "kill"), (standby, "reload")):
            await replace(agent, how)
            await wait_for_promise(primary)
        ports = cluster.spare_ports
        assert await probe(ports[0], "/primary") == 200
        assert await probe(ports[1], "/primary") == 503

        await cluster.start("n1")
        await primary.until(failsafe="on")
        await standby.until(failsafe="on", primary="a")
        assert {entry[:2] for entry in agents.entries()} == {(before["term"], before["pid"])}
        assert (tmp_path / "hooks").read_text() == "promote\n"

        await cluster.kill("n1")
        await primary.until(failsafe="active")
        frozen = (await standby.status())["agent"]
        os.kill(frozen, signal.SIGSTOP)
        frozen_ns = time.monotonic_ns()
        try:
            await eventually(lambda: not is_alive(before["pid"]))
            assert agents.entries()[-1][2] < frozen_ns + LEASE_MS * 10**6
            assert await probe(ports[0], "/primary") == 503
        finally:
            os.kill(frozen, signal.SIGCONT)
        await eventually(lambda: "demote" in (tmp_path / "hooks").read_text())
        assert "PRIVATE KEY" not in primary.log() + standby.log()


async def test_a_random_incarnation_is_handed_to_the_next_agent(monkeypatch):
    cluster_id, rng = f"cluster-{os.getpid()}", SystemRandomSource()
    monkeypatch.setattr("coord.client.failsafe.incarnation.NETWORK_NAMESPACE", "/no/proc")
    namesake = FailsafeIncarnation(cluster_id, "g", "a", rng)
    listeners, endpoint = [], None
    for _ in range(2):
        links = GrpcLinks("g", "a", FailsafeAddresses("127.0.0.1"), rng, lambda *_: "")
        listener, endpoint = await links.open(cluster_id, (), endpoint)
        listeners.append(listener)
        await links.close()
    namesake.release()
    assert listeners[0] == listeners[1]
    assert listeners[0].incarnation != namesake.name
