"""Members and nodes, when some paths between them fail silently."""

import asyncio
import signal
from contextlib import asynccontextmanager, suppress

import grpc.aio
import pytest

import coord
from coord.api.v1 import member_pb2, member_pb2_grpc
from coord.client.transport.channel import OPTIONS, open_channel
from coord.daemon.local import LOOPBACK, LocalCluster
from coord.system import SystemRandomSource
from tests.support.client.fake_cluster import FakeCluster

pytestmark = pytest.mark.slow

SETTINGS = '[[group]]\nname = "g"\nlease = "4s"\n'


class InOrder(SystemRandomSource):
    def fraction(self):
        return 0.0


class Gateway:
    """Forwards connections to a node, except those that it has forgotten."""

    def __init__(self, node):
        self._node, self.accepted, self.forgotten = node, 0, 0

    async def serve(self, reader, writer):
        number, self.accepted = self.accepted, self.accepted + 1

        async def copy(source, sink):
            with suppress(ConnectionError):
                while data := await source.read(1 << 16):
                    if number >= self.forgotten:
                        sink.write(data)
            sink.close()

        node_reader, node_writer = await asyncio.open_connection(*self._node.split(":"))
        await asyncio.gather(copy(reader, node_writer), copy(node_reader, writer))


@asynccontextmanager
async def behind(gateways):
    servers = [await asyncio.start_server(one.serve, LOOPBACK, 0) for one in gateways]
    try:
        yield [f"{LOOPBACK}:{server.sockets[0].getsockname()[1]}" for server in servers]
    finally:
        for server in servers:
            server.close()


async def test_a_primary_replaces_a_dropped_connection_to_its_only_address(tmp_path):
    async with LocalCluster(tmp_path, nodes=1, settings=SETTINGS) as cluster:
        gateway = Gateway(cluster.endpoints[0])
        async with (
            behind([gateway]) as endpoints,
            coord.Member("g", "a", endpoints=endpoints, discover=False) as member,
        ):
            term = (await member.until_primary()).term
            gateway.forgotten = gateway.accepted
            await asyncio.sleep(member.lease_left_ms() / 1000 + 0.5)
            assert member.term() == term


async def test_a_primary_keeps_its_term_when_three_of_seven_nodes_hang():
    async with (
        FakeCluster(nodes=7, lease_ms=3000, heartbeat_ms=1000) as cluster,
        coord.Member("payments", "a", endpoints=cluster.endpoints, rng=InOrder()) as member,
    ):
        term = (await member.until_primary()).term
        for node in cluster.nodes[:3]:
            node.unresponsive = True
        await asyncio.sleep(member.lease_left_ms() / 1000 + 0.5)
        assert member.term() == term


async def test_an_isolated_node_says_that_it_waits_and_ends_its_used_streams_once(tmp_path):
    async with (
        LocalCluster(tmp_path, settings=SETTINGS) as cluster,
        asyncio.timeout(60),
        open_channel(cluster.nodes["n1"].api, None, OPTIONS) as channel,
    ):
        spare = member_pb2_grpc.MemberServiceStub(channel).Session()
        call = member_pb2_grpc.MemberServiceStub(channel).Session()
        await call.write(member_pb2.SessionRequest(open={"group": "g", "member": "a"}))
        beat = {"session_id": (await call.read()).opened.session_id, "sequence": 1}
        request = member_pb2.SessionRequest(beats={"beats": [beat], "accept_waiting": True})
        others = [cluster.nodes[name].process for name in ("n2", "n3")]
        for process in others:
            process.send_signal(signal.SIGSTOP)
        try:
            await call.write(request)
            while not (await call.read()).HasField("waiting"):
                pass
            with pytest.raises(grpc.aio.AioRpcError, match="hears from no majority"):
                await call.read()
            for call in (spare, member_pb2_grpc.MemberServiceStub(channel).Session()):
                for _ in range(3):
                    await call.write(request)
                    while not (await call.read()).HasField("waiting"):
                        pass
        finally:
            for process in others:
                process.send_signal(signal.SIGCONT)
