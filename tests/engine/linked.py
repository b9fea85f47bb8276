"""Nodes with nothing but links, on real sockets of the loopback."""

import asyncio
import ssl
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress

from coord.core.ids import NodeName
from coord.engine.transport.peers import HelloCheck, PeerLinks, split_address
from coord.store.v1.peer_pb2 import Call, Envelope, Hello, Talk

N1, N2, N3 = (NodeName(f"n{i}") for i in (1, 2, 3))
NOWHERE = "127.0.0.1:1"


async def until(condition: Callable[[], object]) -> None:
    async with asyncio.timeout(20):
        while not condition():  # noqa: ASYNC110 - what is waited for knows no events.
            await asyncio.sleep(0.002)


class InStep:
    """Chance that leaves nothing to chance: all nodes retry in the same rhythm."""

    def fraction(self) -> float:
        return 0.5

    def token(self, size: int) -> bytes:
        return bytes(size)


class Node:
    """One node's links, and everything they report."""

    def __init__(
        self,
        name: NodeName,
        addresses: dict[NodeName, str],
        *,
        on_hello: HelloCheck | None = None,
        tls: tuple[ssl.SSLContext, ssl.SSLContext] | None = None,
    ) -> None:
        self.name = name
        self.addresses = addresses
        self.heard: list[tuple[NodeName, str]] = []
        self.events: list[str] = []
        self.removed: list[str] = []
        self.links = PeerLinks(
            name=name,
            addresses=addresses,
            listen="127.0.0.1:0",
            hello=Hello(cluster_id="c1", incarnation=name.encode(), config_digest=b"same"),
            rng=InStep(),
            on_message=lambda peer, envelope: self.heard.append((peer, envelope.talk.call.method)),
            on_connected=lambda peer: self.events.append(f"+{peer}"),
            on_disconnected=lambda peer: self.events.append(f"-{peer}"),
            on_hello=on_hello,
            on_removed=self.removed.append,
            tls=tls,
        )

    def say(self, peer: NodeName, word: str, padding: bytes = b"") -> bool:
        return self.links.send(peer, message(word, padding))

    def linked(self, *peers: NodeName) -> bool:
        return self.links.connected.keys() == set(peers)


def message(word: str, padding: bytes = b"") -> Envelope:
    return Envelope(talk=Talk(call=Call(method=word, request=padding)))


def book(*names: NodeName) -> dict[NodeName, str]:
    """Addresses that are not known yet."""
    return dict.fromkeys(names, NOWHERE)


@asynccontextmanager
async def running(*nodes: Node) -> AsyncIterator[None]:
    """Starts them, and writes each one's address into the book that it was given."""
    try:
        for node in nodes:
            await node.links.start()
        for node in nodes:
            node.addresses[node.name] = node.links.address
        yield
    finally:
        for node in nodes:
            await node.links.close()


@asynccontextmanager
async def pair() -> AsyncIterator[tuple[Node, Node]]:
    """n1 and n2 with a link, for which n1 called: n2 does not know n1's address."""
    one, two = Node(N1, book(N1, N2)), Node(N2, book(N1, N2))
    async with running(one, two):
        one.addresses[N2] = two.links.address
        await until(lambda: one.linked(N2) and two.linked(N1))
        yield one, two


async def call_in(
    node: Node, tls: ssl.SSLContext | None = None
) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    """A bare connection to a node's port."""
    host, port = split_address(node.links.address)
    return await asyncio.open_connection(
        host, port, ssl=tls, server_hostname=node.name if tls else None
    )


async def hung_up(reader: asyncio.StreamReader) -> bytes:
    """What the node still said before it closed the connection."""
    with suppress(ConnectionError, ssl.SSLError):
        async with asyncio.timeout(20):
            return await reader.read()
    return b""


def framed(envelope: Envelope) -> bytes:
    frame = envelope.SerializeToString()
    return len(frame).to_bytes(4, "big") + frame


def refusal_in(data: bytes) -> str:
    return Envelope.FromString(data[4:]).refusal.reason
