"""Who gets a link, who does not, and when it ends."""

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
from coord.engine.transport.peers import INBOUND_MAX, split_address
from coord.errors import ConfigError
from coord.store.v1.peer_pb2 import Envelope, Hello
from tests.engine.linked import (
    N1,
    N2,
    N3,
    Node,
    book,
    call_in,
    framed,
    hung_up,
    pair,
    refusal_in,
    running,
    until,
)


@pytest.fixture(autouse=True)
def _short_ticks(monkeypatch: pytest.MonkeyPatch) -> None:
    """A second of silence takes less."""
    monkeypatch.setattr(peers, "TICK_S", 0.05)


@pytest.fixture(autouse=True)
def _nothing_went_wrong_unseen(caplog: pytest.LogCaptureFixture) -> Iterator[None]:
    yield
    assert [record for record in caplog.get_records("call") if record.name == "asyncio"] == []


# ---- members ----


async def test_every_pair_is_linked() -> None:
    addresses = book(N1, N2, N3)
    nodes = [Node(name, addresses) for name in addresses]
    async with running(*nodes):
        await until(lambda: all(len(node.links.connected) == 2 for node in nodes))


async def test_simultaneous_calls_settle_on_one_link() -> None:
    def greet(one: Node, two: Node) -> None:
        one.say(N2, "hello")
        two.say(N1, "hello")

    for _ in range(5):
        one, two = Node(N1, book(N1, N2)), Node(N2, book(N1, N2))
        async with running(one, two):
            one.addresses[N2], two.addresses[N1] = two.links.address, one.links.address
            await until(lambda a=one, b=two: (a.heard and b.heard) or greet(a, b))
            # The node with the lower name called, and that call won, whoever was first.
            assert one.events == ["+n2"]
            assert two.events[-1] == "+n1"


@pytest.mark.parametrize("reachable", [N1, N2])
async def test_one_reachable_side_is_enough(reachable: NodeName) -> None:
    one, two = Node(N1, book(N1, N2)), Node(N2, book(N1, N2))
    async with running(one, two):
        called, caller = (one, two) if reachable == N1 else (two, one)
        caller.addresses[reachable] = called.links.address
        await until(lambda: one.linked(N2) and two.linked(N1))


async def test_a_restarted_peer_is_linked_again() -> None:
    async with pair() as (one, two):
        await two.links.close()
        await until(lambda: one.events == ["+n2", "-n2"])
        assert not one.say(N2, "nobody there")
        again = Node(N2, book(N1, N2))
        async with running(again):
            one.addresses[N2] = again.links.address
            await until(lambda: one.events == ["+n2", "-n2", "+n2"])


async def test_a_name_that_nobody_knows_is_told_once_and_looked_up_until_somebody_does(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    asked: list[str] = []
    known: set[str] = set()
    real = socket.getaddrinfo

    def look_up(host: str, *more: Any, **options: Any) -> Any:
        if host != "n2.site":
            return real(host, *more, **options)
        asked.append(host)
        if host not in known:
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return real("127.0.0.1", *more, **options)

    monkeypatch.setattr(socket, "getaddrinfo", look_up)
    one, two, three = (Node(name, book(N1, N2, N3)) for name in (N1, N2, N3))
    async with running(one, two, three):
        port = two.links.address.rpartition(":")[2]
        one.addresses[N2], one.addresses[N3] = f"n2.site:{port}", three.links.address
        await until(lambda: one.linked(N3) and len(asked) >= 3)
        reasons = [reason for reason in _reasons(caplog) if "n2.site" in reason]
        assert reasons == [f"n2.site:{port}: [Errno -2] Name or service not known"]
        known.add("n2.site")
        await until(lambda: one.linked(N2, N3))


class Relay:
    """A cable between two nodes that may go dead without anyone being told."""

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


async def test_a_dead_cable_is_noticed_at_both_ends_and_a_new_link_made() -> None:
    one, two = Node(N1, book(N1, N2)), Node(N2, book(N1, N2))
    async with running(one, two), Relay(two.links.address) as relay:
        one.addresses[N2] = relay.address
        await until(lambda: one.linked(N2) and two.linked(N1))
        relay.alive.clear()
        await until(lambda: one.events == ["+n2", "-n2"] and two.events == ["+n1", "-n1"])
        two.addresses[N1] = one.links.address
        await until(lambda: one.linked(N2) and two.linked(N1))


async def test_an_idle_link_stays() -> None:
    async with pair() as (one, two):
        await asyncio.sleep(2 * peers.SILENT_TICKS * peers.TICK_S)
        assert (one.events, two.events) == (["+n2"], ["+n1"])


async def test_nobody_is_judged_for_a_stall_of_ones_own() -> None:
    async with pair() as (one, two):
        time.sleep(2 * peers.SILENT_TICKS * peers.TICK_S)  # noqa: ASYNC251 - that is the stall.
        one.say(N2, "still here")
        await until(lambda: two.heard)
        assert (one.events, two.events) == (["+n2"], ["+n1"])


async def test_an_address_in_use_is_told_with_the_remedy() -> None:
    async with pair() as (one, _two):
        late = Node(N3, book(N1, N3))
        late.links.address = one.links.address
        with pytest.raises(ConfigError, match=r"n3 cannot listen .* another `peer` address"):
            await late.links.start()
        await late.links.close()


@pytest.mark.parametrize(
    "scene",
    [
        test_every_pair_is_linked,
        test_simultaneous_calls_settle_on_one_link,
        test_a_restarted_peer_is_linked_again,
        test_a_dead_cable_is_noticed_at_both_ends_and_a_new_link_made,
    ],
)
def test_it_is_the_same_in_uvloop(scene: Callable[[], Coroutine[None, None, None]]) -> None:
    uvloop.run(scene())


# ---- those who do not belong here ----


async def test_a_member_gets_in_past_any_number_of_silent_strangers(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(peers, "HELLO_TIMEOUT_S", 60.0)
    one, two = Node(N1, book(N1, N2)), Node(N2, book(N1, N2))
    async with running(one, two):
        strangers = [await call_in(two) for _ in range(INBOUND_MAX + 10)]
        one.addresses[N2] = two.links.address
        await until(lambda: one.linked(N2) and two.linked(N1))
        for reader, _ in strangers[:10]:  # The first ones had to make room.
            assert await hung_up(reader) == b""
        for _, writer in strangers:
            writer.close()


async def test_a_silent_stranger_is_hung_up_on_in_the_end(monkeypatch: pytest.MonkeyPatch) -> None:
    async with pair() as (_one, two):
        monkeypatch.setattr(peers, "HELLO_TIMEOUT_S", 0.05)
        reader, writer = await call_in(two)
        assert await hung_up(reader) == b""
        writer.close()


async def test_a_link_that_was_given_up_is_not_taken_up_by_a_late_frame() -> None:
    node = Node(N1, book(N1, N3))
    link = Link(node.links)
    link.peer = N3
    link.established.cancel()  # The greeting took too long, or this node is closing.
    node.links.received(link, b"")
    assert (node.events, link.ready) == ([], False)


@pytest.mark.parametrize(
    ("hello", "reason"),
    [
        (Hello(cluster_id="c2", node="n3", to="n1", config_digest=b"same"), "another cluster"),
        (Hello(cluster_id="c1", node="n9", to="n1", config_digest=b"same"), "no peer of your name"),
        (Hello(cluster_id="c1", node="n1", to="n1", config_digest=b"same"), "no peer of your name"),
        (Hello(cluster_id="c1", node="n3", to="n2", config_digest=b"same"), "third node's address"),
        (Hello(cluster_id="c1", node="n3", to="n1", config_digest=b"old"), "configurations"),
    ],
    ids=["other cluster", "unknown name", "own name", "wrong address", "other configuration"],
)
async def test_whoever_does_not_belong_here_is_told_why(hello: Hello, reason: str) -> None:
    node = Node(N1, book(N1, N3))
    async with running(node):
        reader, writer = await call_in(node)
        writer.write(framed(Envelope(hello=hello)))
        assert reason in refusal_in(await hung_up(reader))
        writer.close()
        assert node.events == []


async def test_another_program_on_the_port_is_hung_up_on_and_told_once(
    caplog: pytest.LogCaptureFixture,
) -> None:
    node = Node(N1, book(N1, N2))
    async with running(node):
        for _ in range(3):
            reader, writer = await call_in(node)
            writer.write(b"GET / HTTP/1.1\r\n\r\n")
            assert await hung_up(reader) == b""
            writer.close()
    assert [record.msg for record in caplog.records].count("no node speaks here") == 1


async def test_a_refused_peer_tells_the_reason_once_however_often_it_calls(
    caplog: pytest.LogCaptureFixture,
) -> None:
    calls: list[bytes] = []

    def refuse(_peer: NodeName, hello: Hello) -> str:
        calls.append(hello.incarnation)
        return "n1 has lost its disk"

    one, two = Node(N1, book(N1, N2)), Node(N2, book(N1, N2), on_hello=refuse)
    with caplog.at_level(logging.INFO, "coord.peers"):
        async with running(one, two):
            one.addresses[N2] = two.links.address
            await until(lambda: len(calls) >= 4)
    assert (one.events, two.events, set(calls)) == ([], [], {b"n1"})
    told = [vars(record) for record in caplog.records if record.msg == "refused by node"]
    assert [(line["peer"], line["reason"]) for line in told] == [("n2", "n1 has lost its disk")]


# ---- certificates ----


def contexts(folder: Path, name: str) -> tuple[ssl.SSLContext, ssl.SSLContext]:
    """For being called and for calling, as the node `name`."""
    files = issue(folder, name)
    called, calling = (
        ssl.create_default_context(purpose, cafile=str(folder / "ca.crt"))
        for purpose in (ssl.Purpose.CLIENT_AUTH, ssl.Purpose.SERVER_AUTH)
    )
    called.verify_mode = ssl.CERT_REQUIRED
    for context in (called, calling):
        context.load_cert_chain(*files)
    return called, calling


async def test_with_certificates_members_are_linked_and_others_get_nowhere(tmp_path: Path) -> None:
    create_authority(tmp_path)
    one = Node(N1, book(N1, N2, N3), tls=contexts(tmp_path, "n1"))
    two = Node(N2, book(N1, N2, N3), tls=contexts(tmp_path, "n2"))
    async with running(one, two):
        one.addresses[N2] = two.links.address
        await until(lambda: one.linked(N2) and two.linked(N1))
        one.say(N2, "secret", bytes(2 << 20))
        await until(lambda: two.heard == [(N1, "secret")])

        hello = framed(
            Envelope(hello=Hello(cluster_id="c1", node="n1", to="n2", config_digest=b"same"))
        )
        nameless = ssl.create_default_context(cafile=str(tmp_path / "ca.crt"))
        for tls in (None, nameless):
            with suppress(OSError):
                reader, writer = await call_in(two, tls)
                writer.write(hello)
                assert b"same" not in await hung_up(reader)
                writer.close()
        # Another node's certificate, and a client's that calls itself n1.
        clients = shutil.copytree(
            tmp_path, tmp_path / "clients", ignore=lambda *_: ["n1.crt", "n1.key"]
        )
        named_like_n1 = ssl.create_default_context(cafile=str(tmp_path / "ca.crt"))
        named_like_n1.load_cert_chain(*issue(clients, "n1", kind="client"))
        for tls in (contexts(tmp_path, "n3")[1], named_like_n1):
            reader, writer = await call_in(two, tls)
            writer.write(hello)
            assert "does not name you as n1" in refusal_in(await hung_up(reader))
            writer.close()
        assert (one.events, two.events) == (["+n2"], ["+n1"])


async def test_a_caller_is_not_fooled_by_another_node_at_the_address(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    create_authority(tmp_path)
    one = Node(N1, book(N1, N2), tls=contexts(tmp_path, "n1"))
    impostor = Node(N2, book(N1, N2), tls=contexts(tmp_path, "n3"))
    async with running(one, impostor):
        one.addresses[N2] = impostor.links.address
        await until(lambda: "certificate is not valid for 'n2'" in str(_reasons(caplog)))
        assert (one.events, impostor.events) == ([], [])


def _reasons(caplog: pytest.LogCaptureFixture) -> list[str]:
    return [vars(record).get("reason", "") for record in caplog.records]
