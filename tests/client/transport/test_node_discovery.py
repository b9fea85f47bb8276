"""The SDK against real servers in this process, whose node lists the tests control."""

import asyncio
import hashlib
import socket
from contextlib import AsyncExitStack, aclosing
from dataclasses import replace
from types import SimpleNamespace

import pytest

import coord
from coord.agent.witness.registry import MonitoredMember
from coord.agent.witness.reporter import Reporter
from coord.api.v1 import discovery_pb2
from coord.client import discovery
from coord.client.transport import pool, survey
from coord.core.nodes import Node, Roster
from coord.errors import Unavailable
from coord.server import watch
from coord.server.node_list import build_node_list
from tests.support.server.one_node import OneNode
from tests.support.server.serving import serving
from tools.polling import eventually


@pytest.fixture
async def start():
    """Starts a node with the group "g". Nodes do not replicate to each other."""
    async with AsyncExitStack() as stack:

        async def start_node(name, cluster_id="c-1"):
            node = OneNode(name)
            node.reports = []
            node.state.settings = replace(node.state.settings, cluster_id=cluster_id)
            node.create("g")
            env = await stack.enter_async_context(serving(node))
            env.address = f"127.0.0.1:{env.server.port}"
            return env

        yield start_node


@pytest.fixture
def silent():
    """An address that accepts connections and never answers."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        yield SimpleNamespace(address=f"127.0.0.1:{listener.getsockname()[1]}")


async def announce(env, *others):
    """Makes a node list itself and `others`."""
    nodes = [Node(name=env.node.name, api=env.address)]
    nodes += [Node(name=f"other-{n}", api=other.address) for n, other in enumerate(others)]
    epoch = env.node.state.roster.epoch + 1
    env.node.state.roster = Roster(epoch=epoch, nodes=tuple(nodes))
    await env.node.read_barrier()
    await eventually(lambda: env.server.discovery._headers.node_list.epoch == epoch)


async def test_a_session_stream_carries_the_list_once_per_change(start, silent):
    env = await start("n1")
    await announce(env)
    client = env.connect()

    async def lists_until_acknowledged(session):
        await client.beat(session)
        sizes = []
        while True:
            response = await client.call.read()
            if response.header.HasField("node_list"):
                sizes.append(len(response.header.node_list.nodes))
            if response.HasField("acks"):
                return sizes

    session = (await client.join("g", "a")).session_id
    assert await lists_until_acknowledged(session) == []
    await announce(env, silent)
    assert await lists_until_acknowledged(session) == [2]
    assert await lists_until_acknowledged(session) == []


def test_a_wildcard_is_replaced_by_the_host_of_the_peer_address():
    node = OneNode()
    node.reports = []
    node.state.roster = Roster(epoch=1, nodes=(Node(name="n1", api="0.0.0.0:2", peer="host:1"),))
    assert [entry.api for entry in build_node_list(node).nodes] == ["host:2"]


@pytest.mark.parametrize("method", ["primary", "members"])
async def test_one_call_teaches_a_client_the_reachable_nodes(start, silent, method):
    first, second = await start("n1"), await start("n2")
    await announce(first, silent, second)
    async with coord.Client(first.address) as client:
        await getattr(client, method)("g")
        await first.server.stop()
        await getattr(client, method)("g")
        assert set(client._pool.endpoints) == {first.address, second.address}


async def test_an_idle_client_follows_changes(start, monkeypatch):
    monkeypatch.setattr(pool, "REFRESH_S", 0.02)
    first, second = await start("n1"), await start("n2")
    async with coord.Client(first.address) as client:
        await client.primary("g")
        await announce(first, second)
        await eventually(lambda: second.address in client._pool.endpoints)


@pytest.mark.slow
async def test_another_cluster_at_a_learned_address_is_not_joined(start):
    own, foreign = await start("n1"), await start("n2", "other")
    await announce(own, foreign)
    async with (
        coord.Member("g", "a", endpoints=own.address) as member,
        coord.Client(own.address, timeout_ms=1500) as client,
    ):
        await member.until_primary()
        await client.primary("g")
        await own.server.stop()
        with pytest.raises(Unavailable, match="does not belong to the cluster"):
            await client.primary("g")
        assert foreign.node.heartbeats_received == 0
        assert not foreign.node.state.sessions


@pytest.mark.slow
async def test_a_client_without_discovery_stays_on_its_endpoints(start):
    first, second = await start("n1"), await start("n2")
    await announce(first, second)
    async with coord.Client(first.address, discover=False, timeout_ms=1000) as client:
        await client.primary("g")
        await first.server.stop()
        with pytest.raises(Unavailable):
            await client.primary("g")


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["no majority", "silence"])
async def test_a_watch_leaves_a_node_that_misses_changes(start, monkeypatch, fault):
    monkeypatch.setattr(watch, "ISOLATED_MS", 250)
    if fault == "silence":
        monkeypatch.setattr(discovery, "SILENCE_S", 0.5)
        monkeypatch.setattr(watch, "PROGRESS_MS", 10**6)
    first, second = await start("n1"), await start("n2")
    await announce(first, second)
    await announce(second, first)
    async with coord.Client(first.address) as client, aclosing(client.watch()) as changes:
        before = await anext(changes)
        first.node.quorum = fault != "no majority"
        second.node.create("later")
        after = await asyncio.wait_for(anext(changes), 20)
        assert (after.group, after.index > before.index) == ("later", True)


async def test_progress_messages_go_only_to_watchers_that_ask(start, monkeypatch):
    monkeypatch.setattr(watch, "PROGRESS_MS", 250)
    env = await start("n1")
    plain, asking = (
        env.discovery.Watch(discovery_pb2.WatchRequest(progress=asks)) for asks in (False, True)
    )
    assert not (await plain.read()).HasField("progress_interval")
    assert (await asking.read()).HasField("progress_interval")
    assert (await asking.read()).progress
    env.node.create("later")
    assert [group.name for group in (await plain.read()).groups] == ["later"]


@pytest.mark.slow
async def test_only_grpc_proxy_diverts_connections(start, silent, monkeypatch):
    env = await start("n1")
    for name in ("no_proxy", "no_grpc_proxy", "grpc_proxy"):
        monkeypatch.delenv(name, raising=False)
    for name in ("http_proxy", "https_proxy"):
        monkeypatch.setenv(name, f"http://{silent.address}")
    async with coord.Client(env.address) as client:
        assert await client.primary("g") is None
    monkeypatch.setenv("grpc_proxy", f"http://user:password@{silent.address}")
    async with coord.Client(env.address, timeout_ms=2000) as client:
        with pytest.raises(Unavailable, match=f"through the proxy {silent.address}"):
            await client.primary("g")


@pytest.mark.slow
async def test_a_failed_lookup_is_reported_as_dns():
    class NoSuchName(asyncio.DatagramProtocol):
        def connection_made(self, transport):
            self.transport = transport

        def datagram_received(self, query, sender):
            self.transport.sendto(query[:2] + b"\x81\x83" + query[4:], sender)

    loop = asyncio.get_running_loop()
    server, _ = await loop.create_datagram_endpoint(NoSuchName, ("127.0.0.1", 0))
    endpoint = f"dns://127.0.0.1:{server.get_extra_info('sockname')[1]}/node.invalid:7101"
    try:
        async with coord.Client(endpoint, timeout_ms=1000) as client:
            with pytest.raises(Unavailable, match="DNS lookup failed"):
                await client.primary("g")
    finally:
        server.close()


async def test_a_witness_reports_through_a_learned_node(start):
    first, second = await start("n1"), await start("n2")
    await announce(first, second)
    await second.connect().join("g", "a", witness=hashlib.sha256(b"secret").hexdigest())
    reporter = Reporter([first.address], tls=None, token="")
    try:
        reporter.warm_up()
        await eventually(lambda: second.address in reporter._nodes.endpoints)
        await first.server.stop()
        reporter.report(MonitoredMember(group="g", member="a", secret=b"secret".hex()))
        await eventually(lambda: not second.node.state.sessions)
    finally:
        await reporter.close()


@pytest.mark.slow
async def test_a_hung_node_does_not_use_up_the_timeout_of_a_first_call(start, silent, monkeypatch):
    env, ask = await start("n1"), pool.ChannelPool._ask

    async def ask_or_hang(self, endpoint):
        return await (asyncio.Future() if endpoint == silent.address else ask(self, endpoint))

    monkeypatch.setattr(pool.ChannelPool, "_ask", ask_or_hang)
    monkeypatch.setattr(survey, "STRAGGLERS_S", 60)
    async with coord.Client([env.address, silent.address]) as client:
        assert await client.primary("g") is None
