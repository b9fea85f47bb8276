"""Resource limits of the peer port."""

import asyncio
import os
import socket

import pytest
import uvloop

from coord.config.certs import create_authority
from coord.core.ids import NodeName
from coord.engine.transport import peers
from coord.net.addresses import split_address
from coord.store.v1.peer_pb2 import Append, Envelope, Hello, Raft, Refusal
from tests.support.engine.linked_nodes import (
    N1,
    N2,
    Node,
    address_table,
    connect_raw,
    contexts,
    framed,
    read_until_closed,
    running,
)
from tests.support.engine.single_engine import SingleEngine
from tests.support.waiting import until

RESERVED_DESCRIPTORS = 128


@pytest.fixture(autouse=True)
def _no_timeouts(monkeypatch):
    monkeypatch.setattr(peers, "HELLO_TIMEOUT_S", 60.0)
    monkeypatch.setattr(peers, "SILENT_TICKS", 1_000_000)


def descriptors():
    return len(os.listdir("/proc/self/fd"))


@pytest.mark.slow
@pytest.mark.parametrize("run", [asyncio.run, uvloop.run], ids=["asyncio", "uvloop"])
@pytest.mark.parametrize("sent", [b"", b"\x16\x03\x01", b"\xff" * 64], ids=["idle", "slow", "junk"])
def test_unfinished_handshakes_cost_no_link_and_few_descriptors(run, sent, tmp_path, caplog):
    async def scenario():
        create_authority(tmp_path)
        one, two = (
            Node(name, address_table(N1, N2), tls=contexts(tmp_path, name)) for name in (N1, N2)
        )
        async with running(one, two):
            before, clients = descriptors(), []
            for number in range(400):
                if number == 200:
                    one.addresses[N2] = two.links.address
                    await until(lambda: one.linked(N2) and two.linked(N1))
                client = socket.socket()
                clients.append(client)
                client.setblocking(False)
                address = split_address(two.links.address)
                await asyncio.get_running_loop().sock_connect(client, address)
                client.send(sent)
                await asyncio.sleep(0.001)
                assert descriptors() - before - len(clients) <= 70
            one.send(N2, "still linked")
            await until(lambda: two.received)
            assert two.events == ["+n1"]
            for client in clients:
                client.close()

    run(scenario())
    assert [record.msg for record in caplog.records if record.msg != "cannot reach node"] == []


async def test_links_with_nodes_of_a_newer_configuration_are_bounded():
    node = Node(N1, address_table(N1))
    async with running(node):
        before, writers = descriptors(), []
        for number in range(150):
            reader, writer = await connect_raw(node)
            writers.append(writer)
            hello = Hello(cluster_id="c1", node=f"new{number}", to="n1", epoch=2)
            writer.write(framed(Envelope(hello=hello)) + bytes(4))
            await asyncio.gather(reader.read(1), return_exceptions=True)
        assert descriptors() - before - len(writers) <= RESERVED_DESCRIPTORS // 2
        for writer in writers:
            writer.close()
        await until(lambda: not node.links.connected)
        assert not node.links._disconnected


async def test_a_refusal_before_the_hello_does_not_remove_the_node():
    node = Node(N1, address_table(N1, N2))
    async with running(node):
        reader, writer = await connect_raw(node)
        writer.write(framed(Envelope(refusal=Refusal(reason="go", removed=True))))
        assert await read_until_closed(reader) == b""
        writer.close()
    assert node.removed == []


async def test_refusals_are_logged_at_a_limited_rate_but_not_silenced_for_good(caplog):
    node = Node(N1, address_table(N1))
    async with running(node):
        for number in range(100):
            reader, writer = await connect_raw(node)
            writer.write(framed(Envelope(hello=Hello(cluster_id="c1", node=f"x{number}"))))
            await read_until_closed(reader)
            writer.close()
    assert peers.WARNINGS_MAX < len(caplog.records) < peers.WARNINGS_MAX + 10


def test_messages_that_wait_for_a_step_are_bounded_by_size():
    node = SingleEngine()
    append = Append(previous_index=9, previous_term=1)
    append.entries.add(index=10, raft_term=1, command=bytes(1 << 20))
    for _ in range(2):
        for _ in range(100):
            node.engine.receive(NodeName("n2"), Raft(raft_term=1, append=append))
        assert 60 <= len(node.step().outbox) <= 64
