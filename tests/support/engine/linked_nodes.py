"""Nodes that consist only of `PeerLinks`, on real loopback sockets."""

import asyncio
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path

from coord.config.certs import issue
from coord.core.ids import NodeName
from coord.engine.transport.peers import HelloCheck, PeerLinks
from coord.net.addresses import split_address
from coord.store.v1.peer_pb2 import Call, Envelope, Hello, NodeMessage
from tests.support.waiting import until

N1, N2, N3 = (NodeName(f"n{i}") for i in (1, 2, 3))
UNREACHABLE = "127.0.0.1:1"


class ConstantRandom:
    """A constant random source: all nodes retry at the same times."""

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
        election_max_ms: int = 0,
    ) -> None:
        self.name = name
        self.addresses = addresses
        self.received: list[tuple[NodeName, str]] = []
        self.events: list[str] = []
        self.removed: list[str] = []
        self.links = PeerLinks(
            name=name,
            addresses=addresses,
            listen="127.0.0.1:0",
            hello=Hello(cluster_id="c1", incarnation=name.encode(), nodes_digest=b"same"),
            rng=ConstantRandom(),
            on_message=lambda peer, envelope: self.received.append(
                (peer, envelope.node_message.call.method)
            ),
            on_connected=lambda peer: self.events.append(f"+{peer}"),
            on_disconnected=lambda peer: self.events.append(f"-{peer}"),
            on_hello=on_hello,
            on_removed=self.removed.append,
            tls=tls,
            election_max_ms=election_max_ms,
        )

    def send(self, peer: NodeName, text: str, padding: bytes = b"") -> bool:
        return self.links.send(peer, message(text, padding))

    def linked(self, *peers: NodeName) -> bool:
        return self.links.connected.keys() == set(peers)


def message(text: str, padding: bytes = b"") -> Envelope:
    return Envelope(node_message=NodeMessage(call=Call(method=text, request=padding)))


def address_table(*names: NodeName) -> dict[NodeName, str]:
    """An address table in which no node is reachable yet."""
    return dict.fromkeys(names, UNREACHABLE)


@asynccontextmanager
async def running(*nodes: Node) -> AsyncIterator[None]:
    """Starts the nodes, and enters each one's address in its own address table."""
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
    """n1 and n2 with a link that n1 dialed: n2 does not know n1's address."""
    one, two = Node(N1, address_table(N1, N2)), Node(N2, address_table(N1, N2))
    async with running(one, two):
        one.addresses[N2] = two.links.address
        await until(lambda: one.linked(N2) and two.linked(N1))
        yield one, two


async def connect_raw(
    node: Node, tls: ssl.SSLContext | None = None
) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    """A bare connection to a node's port."""
    host, port = split_address(node.links.address)
    return await asyncio.open_connection(
        host, port, ssl=tls, server_hostname=node.name if tls else None
    )


async def read_until_closed(reader: asyncio.StreamReader) -> bytes:
    """Waits until the node closes the connection, and returns what it sent."""
    with suppress(ConnectionError, ssl.SSLError):
        async with asyncio.timeout(20):
            return await reader.read()
    return b""


def framed(envelope: Envelope) -> bytes:
    frame = envelope.SerializeToString()
    return len(frame).to_bytes(4, "big") + frame


def refusal_in(data: bytes) -> str:
    return Envelope.FromString(data[4:]).refusal.reason


def contexts(folder: Path, name: str) -> tuple[ssl.SSLContext, ssl.SSLContext]:
    """The server and client TLS contexts of the node `name`."""
    files = issue(folder, name)
    called, calling = (
        ssl.create_default_context(purpose, cafile=str(folder / "ca.crt"))
        for purpose in (ssl.Purpose.CLIENT_AUTH, ssl.Purpose.SERVER_AUTH)
    )
    called.verify_mode = ssl.CERT_REQUIRED
    for context in (called, calling):
        context.load_cert_chain(*files)
    return called, calling
