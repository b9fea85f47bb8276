"""Which connections become links, and when links end."""

import asyncio
import logging
import shutil
import socket
import ssl
import time
from collections.abc import Callable, Coroutine, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
import uvloop

from coord.config.certs import create_authority, issue
from coord.core.ids import NodeName
from coord.engine.transport import peers
from coord.engine.transport.connection import Link
from coord.engine.transport.peers import INBOUND_MAX
from coord.errors import ConfigError
from coord.net.addresses import split_address
from coord.store.v1.peer_pb2 import Envelope, Hello
from tests.support.engine.linked_nodes import (
    N1,
    N2,
    N3,
    Node,
    address_table,
    connect_raw,
    contexts,
    framed,
    pair,
    read_until_closed,
    refusal_in,
    running,
)
from tests.support.waiting import until


@pytest.fixture(autouse=True)
def _short_ticks(monkeypatch: pytest.MonkeyPatch) -> None:
    """Shortens the keepalive timeout."""
    monkeypatch.setattr(peers, "TICK_S", 0.05)


@pytest.fixture(autouse=True)
def _no_asyncio_errors(caplog: pytest.LogCaptureFixture) -> Iterator[None]:
    yield
    assert [record for record in caplog.get_records("call") if record.name == "asyncio"] == []


# ---- cluster nodes ----


async def test_every_pair_is_linked() -> None:
    addresses = address_table(N1, N2, N3)
    nodes = [Node(name, addresses) for name in addresses]
    async with running(*nodes):
        await until(lambda: all(len(node.links.connected) == 2 for node in nodes))


async def test_simultaneous_dials_settle_on_one_link() -> None:
    def greet(one: Node, two: Node) -> None:
        one.send(N2, "hello")
        two.send(N1, "hello")

    for _ in range(5):
        one, two = Node(N1, address_table(N1, N2)), Node(N2, address_table(N1, N2))
        async with running(one, two):
            one.addresses[N2], two.addresses[N1] = two.links.address, one.links.address
            await until(lambda a=one, b=two: (a.received and b.received) or greet(a, b))
            # The link dialed by the lower name wins, whichever came first.
            assert one.events == ["+n2"]
            assert two.events[-1] == "+n1"


@pytest.mark.parametrize("reachable", [N1, N2])
async def test_one_reachable_side_is_enough(reachable: NodeName) -> None:
    one, two = Node(N1, address_table(N1, N2)), Node(N2, address_table(N1, N2))
    async with running(one, two):
        called, caller = (one, two) if reachable == N1 else (two, one)
        caller.addresses[reachable] = called.links.address
        await until(lambda: one.linked(N2) and two.linked(N1))


async def test_a_restarted_peer_is_linked_again() -> None:
    async with pair() as (one, two):
        await two.links.close()
        await until(lambda: one.events == ["+n2", "-n2"])
        assert not one.send(N2, "nobody there")
        again = Node(N2, address_table(N1, N2))
        async with running(again):
            one.addresses[N2] = again.links.address
            await until(lambda: one.events == ["+n2", "-n2", "+n2"])


@pytest.mark.slow
async def test_an_unresolvable_host_is_logged_once_and_retried(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    lookups: list[str] = []
    known: set[str] = set()
    real = socket.getaddrinfo

    def resolve(host: str, *more: Any, **options: Any) -> Any:
        if host != "n2.site":
            return real(host, *more, **options)
        lookups.append(host)
        if host not in known:
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return real("127.0.0.1", *more, **options)

    monkeypatch.setattr(socket, "getaddrinfo", resolve)
    one, two, three = (Node(name, address_table(N1, N2, N3)) for name in (N1, N2, N3))
    async with running(one, two, three):
        port = two.links.address.rpartition(":")[2]
        one.addresses[N2], one.addresses[N3] = f"n2.site:{port}", three.links.address
        await until(lambda: one.linked(N3) and len(lookups) >= 3)
        reasons = [reason for reason in _reasons(caplog) if "n2.site" in reason]
        assert reasons == [f"n2.site:{port}: [Errno -2] Name or service not known"]
        known.add("n2.site")
        await until(lambda: one.linked(N2, N3))


async def test_a_name_is_resolved_again_when_its_link_ends(monkeypatch: pytest.MonkeyPatch) -> None:
    one, before, after = (Node(name, address_table(N1, N2)) for name in (N1, N2, N2))
    real, named = socket.getaddrinfo, [before]

    def resolve(host: str, port: int, *more: Any, **options: Any) -> Any:
        if host == "n2.site":
            host, _, text = named[0].links.address.rpartition(":")
            port = int(text)
        return real(host, port, *more, **options)

    monkeypatch.setattr(socket, "getaddrinfo", resolve)
    async with running(one, before, after):
        one.addresses[N2] = "n2.site:1"
        await until(lambda: before.linked(N1))
        named[0] = after
        await before.links.close()
        await until(lambda: after.linked(N1))


class Relay:
    """A TCP relay between two nodes that can stop forwarding silently."""

    def __init__(self, to: str) -> None:
        self.alive = asyncio.Event()
        self.alive.set()
        self._to = to
        self._tasks: list[asyncio.Task[None]] = []

    async def __aenter__(self) -> "Relay":
        self._server = await asyncio.start_server(self._join, "127.0.0.1", 0)
        self.address = "{}:{}".format(*self._server.sockets[0].getsockname())
        return self

    async def __aexit__(self, *_: object) -> None:
        self._server.close()
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    async def _join(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        other_reader, other_writer = await asyncio.open_connection(*split_address(self._to))
        self._tasks += [
            asyncio.create_task(self._carry(reader, other_writer)),
            asyncio.create_task(self._carry(other_reader, writer)),
        ]

    async def _carry(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            while data := await reader.read(65536):
                await self.alive.wait()
                writer.write(data)
                await writer.drain()
        finally:
            writer.close()


@pytest.mark.slow
async def test_a_silent_link_is_closed_at_both_ends_and_replaced() -> None:
    one, two = Node(N1, address_table(N1, N2)), Node(N2, address_table(N1, N2))
    async with running(one, two), Relay(two.links.address) as relay:
        one.addresses[N2] = relay.address
        await until(lambda: one.linked(N2) and two.linked(N1))
        relay.alive.clear()
        await until(lambda: one.events == ["+n2", "-n2"] and two.events == ["+n1", "-n1"])
        two.addresses[N1] = one.links.address
        await until(lambda: one.linked(N2) and two.linked(N1))


@pytest.mark.slow
async def test_a_link_may_be_silent_for_as_long_as_the_election_timeout() -> None:
    one, two = (Node(name, address_table(N1, N2), election_max_ms=600_000) for name in (N1, N2))
    async with running(one, two), Relay(two.links.address) as relay:
        one.addresses[N2] = relay.address
        await until(lambda: one.linked(N2) and two.linked(N1))
        link = one.links.connected[N2]
        relay.alive.clear()
        await until(lambda: link.silent_ticks > 2 * peers.SILENT_TICKS or not one.linked(N2))
        assert (one.events, two.events) == (["+n2"], ["+n1"])


@pytest.mark.slow
async def test_an_idle_link_stays() -> None:
    async with pair() as (one, two):
        await asyncio.sleep(2 * peers.SILENT_TICKS * peers.TICK_S)
        assert (one.events, two.events) == (["+n2"], ["+n1"])


@pytest.mark.slow
async def test_a_stall_of_this_process_closes_no_link() -> None:
    async with pair() as (one, two):
        time.sleep(2 * peers.SILENT_TICKS * peers.TICK_S)  # noqa: ASYNC251 - that is the stall.
        one.send(N2, "still here")
        await until(lambda: two.received)
        assert (one.events, two.events) == (["+n2"], ["+n1"])


@pytest.mark.parametrize("closing", [N1, N2])
@pytest.mark.parametrize("tls", [False, True])
async def test_a_busy_peer_gets_the_last_message_of_a_closing_node(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, closing: NodeName, tls: bool
) -> None:
    monkeypatch.setattr(peers, "SILENT_TICKS", 1000)
    monkeypatch.setattr(peers, "CLOSE_TIMEOUT_S", 60)
    create_authority(tmp_path)
    one, two = (
        Node(name, address_table(N1, N2), tls=contexts(tmp_path, name) if tls else None)
        for name in (N1, N2)
    )
    async with running(one, two), asyncio.timeout(30):
        one.addresses[N2] = two.links.address
        await until(lambda: one.linked(N2) and two.linked(N1))
        leaving, busy = (one, two) if closing == N1 else (two, one)
        transport = busy.links.connected[closing]._transport
        transport.pause_reading()
        leaving.send(busy.name, "last")
        closed = asyncio.create_task(leaving.links.close())
        for _ in range(10):  # It writes before it reads.
            await asyncio.sleep(0.01)
            busy.send(closing, "too late")
        assert busy.linked(closing)
        transport.resume_reading()
        await closed
        assert (busy.received, leaving.received) == ([(closing, "last")], [])
        await until(busy.linked)
        assert leaving.events == [f"+{busy.name}"]


async def test_nodes_that_close_together_do_not_wait_for_each_other(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(peers, "CLOSE_TIMEOUT_S", 60)
    async with pair() as (one, two), asyncio.timeout(30):
        links = (one.links.connected[N2], two.links.connected[N1])
        await asyncio.gather(one.links.close(), two.links.close())
        assert all(link.closed.is_set() for link in links)


async def test_a_hung_peer_does_not_prevent_closing(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(peers, "SILENT_TICKS", 1000)
    monkeypatch.setattr(peers, "CLOSE_TIMEOUT_S", 0.05)
    async with pair() as (one, two), asyncio.timeout(30):
        link = one.links.connected[N2]
        two.links.connected[N1]._transport.pause_reading()
        await one.links.close()
        assert link.closed.is_set()


async def test_an_address_in_use_is_reported_with_the_remedy() -> None:
    async with pair() as (one, _two):
        late = Node(N3, address_table(N1, N3))
        late.links.address = one.links.address
        with pytest.raises(ConfigError, match=r"n3 cannot listen .* another `peer` address"):
            await late.links.start()
        await late.links.close()


@pytest.mark.slow
@pytest.mark.parametrize(
    "scenario",
    [
        test_every_pair_is_linked,
        test_simultaneous_dials_settle_on_one_link,
        test_a_restarted_peer_is_linked_again,
        test_a_silent_link_is_closed_at_both_ends_and_replaced,
    ],
)
def test_it_is_the_same_in_uvloop(scenario: Callable[[], Coroutine[None, None, None]]) -> None:
    uvloop.run(scenario())


# ---- refused connections ----


async def test_a_node_connects_despite_many_idle_connections(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(peers, "HELLO_TIMEOUT_S", 60.0)
    one, two = Node(N1, address_table(N1, N2)), Node(N2, address_table(N1, N2))
    async with running(one, two):
        idle = [await connect_raw(two) for _ in range(INBOUND_MAX + 10)]
        one.addresses[N2] = two.links.address
        await until(lambda: one.linked(N2) and two.linked(N1))
        for reader, _ in idle[:10]:  # The oldest ones were evicted.
            assert await read_until_closed(reader) == b""
        for _, writer in idle:
            writer.close()


async def test_an_idle_connection_is_closed_after_the_hello_timeout(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async with pair() as (_one, two):
        monkeypatch.setattr(peers, "HELLO_TIMEOUT_S", 0.05)
        reader, writer = await connect_raw(two)
        assert await read_until_closed(reader) == b""
        writer.close()


async def test_a_late_frame_does_not_establish_a_timed_out_link() -> None:
    node = Node(N1, address_table(N1, N3))
    link = Link(node.links)
    link.peer = N3
    link.established.cancel()  # The handshake timed out, or this node is closing.
    node.links.received(link, b"")
    assert (node.events, link.ready) == ([], False)


@pytest.mark.parametrize(
    ("hello", "reason"),
    [
        (Hello(cluster_id="c2", node="n3", to="n1", nodes_digest=b"same"), "another cluster"),
        (Hello(cluster_id="c1", node="n9", to="n1", nodes_digest=b"same"), "has no peer named"),
        (Hello(cluster_id="c1", node="n1", to="n1", nodes_digest=b"same"), "has no peer named"),
        (Hello(cluster_id="c1", node="n3", to="n2", nodes_digest=b"same"), "third node's address"),
        (Hello(cluster_id="c1", node="n3", to="n1", nodes_digest=b"old"), "configurations"),
    ],
    ids=["other cluster", "unknown name", "own name", "wrong address", "other configuration"],
)
async def test_a_refused_node_is_sent_the_reason(hello: Hello, reason: str) -> None:
    node = Node(N1, address_table(N1, N3))
    async with running(node):
        reader, writer = await connect_raw(node)
        writer.write(framed(Envelope(hello=hello)))
        assert reason in refusal_in(await read_until_closed(reader))
        writer.close()
        assert node.events == []


async def test_another_protocol_on_the_port_is_disconnected_and_logged_once(
    caplog: pytest.LogCaptureFixture,
) -> None:
    node = Node(N1, address_table(N1, N2))
    async with running(node):
        for _ in range(3):
            reader, writer = await connect_raw(node)
            writer.write(b"GET / HTTP/1.1\r\n\r\n")
            assert await read_until_closed(reader) == b""
            writer.close()
    assert [record.msg for record in caplog.records].count(
        "closed a connection that does not use the peer protocol"
    ) == 1


@pytest.mark.slow
async def test_a_refused_peer_logs_the_reason_once_however_often_it_dials(
    caplog: pytest.LogCaptureFixture,
) -> None:
    calls: list[bytes] = []

    def refuse(_peer: NodeName, hello: Hello) -> str:
        calls.append(hello.incarnation)
        return "n1 has lost its disk"

    one, two = Node(N1, address_table(N1, N2)), Node(N2, address_table(N1, N2), on_hello=refuse)
    with caplog.at_level(logging.INFO, "coord.peers"):
        async with running(one, two):
            one.addresses[N2] = two.links.address
            await until(lambda: len(calls) >= 4)
    assert (one.events, two.events, set(calls)) == ([], [], {b"n1"})
    logged = [vars(record) for record in caplog.records if record.msg == "refused by node"]
    assert [(line["peer"], line["reason"]) for line in logged] == [("n2", "n1 has lost its disk")]


# ---- certificates ----


async def test_with_tls_only_nodes_with_their_own_certificate_are_linked(tmp_path: Path) -> None:
    create_authority(tmp_path)
    one = Node(N1, address_table(N1, N2, N3), tls=contexts(tmp_path, "n1"))
    two = Node(N2, address_table(N1, N2, N3), tls=contexts(tmp_path, "n2"))
    async with running(one, two):
        one.addresses[N2] = two.links.address
        await until(lambda: one.linked(N2) and two.linked(N1))
        one.send(N2, "secret", bytes(2 << 20))
        await until(lambda: two.received == [(N1, "secret")])

        hello = framed(
            Envelope(hello=Hello(cluster_id="c1", node="n1", to="n2", nodes_digest=b"same"))
        )
        nameless = ssl.create_default_context(cafile=str(tmp_path / "ca.crt"))
        for tls in (None, nameless):
            with suppress(OSError):
                reader, writer = await connect_raw(two, tls)
                writer.write(hello)
                assert b"same" not in await read_until_closed(reader)
                writer.close()
        # Another node's certificate, and a client certificate named n1.
        clients = shutil.copytree(
            tmp_path, tmp_path / "clients", ignore=lambda *_: ["n1.crt", "n1.key"]
        )
        named_like_n1 = ssl.create_default_context(cafile=str(tmp_path / "ca.crt"))
        named_like_n1.load_cert_chain(*issue(clients, "n1", kind="client"))
        for tls in (contexts(tmp_path, "n3")[1], named_like_n1):
            reader, writer = await connect_raw(two, tls)
            writer.write(hello)
            assert "not valid for node n1" in refusal_in(await read_until_closed(reader))
            writer.close()
        assert (one.events, two.events) == (["+n2"], ["+n1"])


async def test_the_dialer_rejects_another_nodes_certificate(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    create_authority(tmp_path)
    one = Node(N1, address_table(N1, N2), tls=contexts(tmp_path, "n1"))
    impostor = Node(N2, address_table(N1, N2), tls=contexts(tmp_path, "n3"))
    async with running(one, impostor):
        one.addresses[N2] = impostor.links.address
        await until(lambda: "certificate is not valid for 'n2'" in str(_reasons(caplog)))
        assert (one.events, impostor.events) == ([], [])


def _reasons(caplog: pytest.LogCaptureFixture) -> list[str]:
    return [vars(record).get("reason", "") for record in caplog.records]


async def test_a_lost_link_is_dialed_again_before_an_unanswered_dial_ends(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    addresses, connect, unanswered = address_table(N1, N2), peers._connect, {}
    one, two = Node(N1, addresses), Node(N2, addresses)

    async def lose_first(address: str, timeout_s: float) -> socket.socket:
        if address not in unanswered:
            unanswered[address] = asyncio.Future()
            await unanswered[address]
        return await connect(address, timeout_s)

    async with running(one, two):
        waits = (one.links._disconnected[N2], two.links._disconnected[N1])
        await until(lambda: all(event._waiters for event in waits))  # Both dialers are idle.
        monkeypatch.setattr(peers, "_connect", lose_first)
        (old := one.links.connected[N2]).abort()
        await until(lambda: one.links.connected.get(N2) not in (None, old))
        await until(lambda: all(future.cancelled() for future in unanswered.values()))
