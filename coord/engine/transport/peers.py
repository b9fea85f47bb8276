"""The links between the nodes: one for each pair, however it came about.

Every node calls every other one that it has no link with, because a firewall may let calls pass in
one direction only. The caller says who it is and whom it wants, the called one does the same, and
the caller's next frame seals the link. If two links of a pair come about at once, both nodes keep
the one that the node with the lower name called for; of two calls by the same node, the later.

A node is who its certificate says (mutual TLS), and belongs here if cluster and configuration
agree. Whoever does not is told why and gets no further. The number of inbound connections is
bounded: the oldest one without an accepted hello is closed for the next. Members need milliseconds.
"""

import asyncio
import logging
import socket
import ssl
from collections.abc import Callable, Coroutine, Iterable, Mapping

from google.protobuf.message import DecodeError

from coord.core.ids import NodeName
from coord.engine.transport.connection import Link
from coord.errors import ConfigError
from coord.limits.listener import Connection, Listener
from coord.limits.logs import RateLimitedLog
from coord.ports import RandomSource
from coord.store.v1 import peer_pb2

log = logging.getLogger("coord.peers")

CONNECT_S = 0.5
"""Twice the longest way round the earth. The kernel would ask only once a second, and a healed
network is to be noticed sooner."""
HELLO_TIMEOUT_S = 2.0
"""For TLS and both hellos; inbound, for each of the two. A busy machine takes a tenth of it."""
INBOUND_MAX = 63
"""Inbound connections in any state. With the listener's own two descriptors and one outbound
connection to each of at most 63 other nodes, the peer port needs at most 128."""
BACKLOG = 128
RETRY_MIN_S, RETRY_MAX_S = 0.1, 0.5
"""Between calls; up to half of it is left out by chance, so that nodes do not call in step."""
TICK_S = 0.2
"""Each link says something at least this often."""
SILENT_TICKS = 5
"""A peer that was not heard for so many ticks (1 s) is gone. Counted in ticks, not read from a
clock: after a stall of this process the frames that wait are read before anyone is judged."""
WARNINGS_MAX = 16
"""So many different ones about each peer are logged while there is no link with it, and so many
about all strangers together. Further ones are rate-limited."""

_REMOVED = "you were removed from the cluster; to come back, a node begins with an empty directory"

Hearing = Callable[[NodeName, peer_pb2.Envelope], None]
Meeting = Callable[[NodeName], None]
HelloCheck = Callable[[NodeName, peer_pb2.Hello], str | None]


class PeerLinks:
    """This node's links. Use in one event loop; callbacks are called in it and must not block."""

    def __init__(
        self,
        *,
        name: NodeName,
        addresses: Mapping[NodeName, str],
        listen: str,
        hello: peer_pb2.Hello,
        rng: RandomSource,
        on_message: Hearing,
        on_connected: Meeting,
        on_disconnected: Meeting,
        on_hello: HelloCheck | None = None,
        on_removed: Callable[[str], None] | None = None,
        tls: tuple[ssl.SSLContext, ssl.SSLContext] | None = None,
    ) -> None:
        """`addresses`: host:port of every node, read anew for each call. `hello`: this node's
        facts; the names are filled in here. `on_hello` may refuse a peer by a reason, which the
        peer is told. `tls`: contexts for being called and for calling; both must demand
        certificates. `on_removed` hears that this node is no longer wanted."""
        self.name = name
        self.address = listen
        """Where this node really listens, once started: port 0 lets the system choose."""
        self._addresses = addresses
        self._hello = hello
        self._rng = rng
        self._on_message = on_message
        self._on_connected = on_connected
        self._on_disconnected = on_disconnected
        self._on_hello = on_hello
        self._on_removed = on_removed
        self._tls = tls
        self._links: dict[NodeName, Link] = {}
        self._absent = {peer: asyncio.Event() for peer in addresses if peer != name}
        self._calling: dict[NodeName, asyncio.Task[None]] = {}
        self._removed: frozenset[bytes] = frozenset()
        self._tasks: set[asyncio.Task[None]] = set()
        self._warnings: dict[NodeName | None, set[str]] = {}
        self._limited_log = RateLimitedLog(log)
        self._listener: Listener | None = None

    @property
    def connected(self) -> Mapping[NodeName, Link]:
        return self._links

    def send(self, peer: NodeName, envelope: peer_pb2.Envelope) -> bool:
        """False: there is no link, or the peer is too slow and its link was cut. True promises
        nothing but the order: what arrives on one link does so in the order of sending."""
        link = self._links.get(peer)
        return link is not None and link.send(envelope)

    def reload_tls(self, tls: tuple[ssl.SSLContext, ssl.SSLContext]) -> None:
        """These count from the next connection on. What is linked stays so."""
        self._tls = tls
        if self._listener is not None:
            self._listener.tls = tls[0]

    async def start(self) -> None:
        """Listens and begins to call. ConfigError if the address cannot be had."""
        host, port = split_address(self.address)
        family = socket.AF_INET6 if ":" in host else socket.AF_INET
        try:
            sock = socket.create_server((host, port), family=family, backlog=BACKLOG)
        except OSError as error:
            unknown = isinstance(error, socket.gaierror)
            remedy = "Is the host's name right?" if unknown else "Is it running already?"
            raise ConfigError(
                f"node {self.name} cannot listen for its peers at {self.address}: "
                f"{error.strerror}. {remedy} Else give it another `peer` address",
                address=self.address,
            ) from error
        bound = sock.getsockname()
        self.address = f"[{bound[0]}]:{bound[1]}" if ":" in bound[0] else f"{bound[0]}:{bound[1]}"
        self._listener = Listener(
            sock,
            self._accept,
            limit=INBOUND_MAX,
            tls=self._tls[0] if self._tls else None,
            handshake_timeout_s=HELLO_TIMEOUT_S,
        )
        self._begin(self._watch())
        self._call_all()

    def update_peers(self, addresses: Mapping[NodeName, str], removed: Iterable[bytes]) -> None:
        """The cluster's nodes are these now. Who was removed is told so, as often as it comes."""
        self._addresses, self._removed = addresses, frozenset(removed)
        for peer in self._calling.keys() - addresses.keys():
            self._calling.pop(peer).cancel()
        for peer, link in list(self._links.items()):
            if link.incarnation in self._removed:
                link.close_with(_refusal(_REMOVED, removed=True))
            elif peer not in addresses:
                link.abort()
        for peer in self._absent.keys() - addresses.keys():
            del self._absent[peer]
        self._call_all()

    def _call_all(self) -> None:
        for peer in sorted(self._addresses.keys() - self._calling.keys() - {self.name}):
            absent = self._absent.setdefault(peer, asyncio.Event())
            if peer not in self._links:
                absent.set()
            self._calling[peer] = self._begin(self._call(peer, absent))

    async def close(self) -> None:
        """Ends all links, without telling `on_disconnected`."""
        tasks = list(self._tasks)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        links = list(self._links.values())
        self._links.clear()
        for link in links:
            link.abort()
        if self._listener is not None:
            await self._listener.close()
        await asyncio.sleep(0)  # Transports close their sockets in the next iteration.

    # ---- calling and being called ----

    async def _call(self, peer: NodeName, absent: asyncio.Event) -> None:
        wait_s = RETRY_MIN_S
        while True:
            await absent.wait()
            wait_s = RETRY_MIN_S if await self._reach(peer) else min(2 * wait_s, RETRY_MAX_S)
            await asyncio.sleep(wait_s * (1 - self._rng.fraction() / 2))

    async def _reach(self, peer: NodeName) -> bool:
        link = Link(self, dialed=peer)
        address = self._addresses[peer]
        try:
            connection = await _connect(address)
            async with asyncio.timeout(HELLO_TIMEOUT_S):
                await asyncio.get_running_loop().create_connection(
                    lambda: link,
                    sock=connection,
                    ssl=self._tls[1] if self._tls else None,
                    server_hostname=peer if self._tls else None,
                )
                return await link.established
        except (OSError, ValueError) as error:
            self._complain("cannot reach node", peer, f"{address}: {str(error) or 'no answer'}")
            return False
        finally:
            if not link.ready:
                link.abort()

    def _accept(self, connection: Connection) -> Link:
        """Until its hello is accepted, a connection can be evicted and has a deadline."""
        link = Link(self)

        def expire() -> None:
            if not link.ready:
                link.established.cancel()
                connection.abort()

        def settle(_: object) -> None:
            deadline.cancel()
            connection.in_use = link.ready

        deadline = asyncio.get_running_loop().call_later(HELLO_TIMEOUT_S, expire)
        link.established.add_done_callback(settle)
        return link

    async def _watch(self) -> None:
        while True:
            await asyncio.sleep(TICK_S)
            for link in list(self._links.values()):
                if link.silent_ticks >= SILENT_TICKS:
                    link.abort()
                    continue
                link.silent_ticks += 1
                if not link.spoke:
                    link.ping()
                link.spoke = False

    # ---- what links report ----

    def opened(self, link: Link) -> None:
        if link.dialed is None:
            return
        if link.dialed in self._links:  # It called meanwhile.
            link.abort()
        else:
            link.send(self._greeting(link.dialed))

    def received(self, link: Link, frame: bytes) -> None:
        if link.peer is not None and not frame:
            if not link.ready:
                self._adopt(link, link.peer)
            return
        try:
            envelope = peer_pb2.Envelope.FromString(frame)
        except DecodeError:
            self.protocol_error(link)
            return
        # Only a node that was dialed or has identified itself may refuse, or remove, this one.
        if envelope.HasField("refusal") and (link.peer or link.dialed):
            self._complain("refused by node", link.peer or link.dialed, envelope.refusal.reason)
            link.abort()
            if envelope.refusal.removed and self._on_removed is not None:
                self._on_removed(envelope.refusal.reason)
        elif link.peer is None and envelope.HasField("hello"):
            self._greet(link, envelope.hello)
        elif link.peer is None or not link.ready or envelope.HasField("hello"):
            link.abort()
        else:
            self._on_message(link.peer, envelope)

    def protocol_error(self, link: Link) -> None:
        self._complain("no node speaks here", link.peer or link.dialed, "is this port a node's?")
        link.abort()

    def lost(self, link: Link) -> None:
        if link.peer is not None and self._links.get(link.peer) is link:
            self._forget(link.peer)

    # ---- who belongs here ----

    def _greet(self, link: Link, hello: peer_pb2.Hello) -> None:
        peer = NodeName(hello.node)
        objection = self._objection(link, peer, hello)
        if objection is not None:
            self._complain("refused a node", peer, objection)
            link.close_with(_refusal(objection, removed=hello.incarnation in self._removed))
        elif not self._prefers(link, peer):
            link.abort()
        else:
            link.peer, link.incarnation = peer, hello.incarnation
            if link.dialed is None:
                link.send(self._greeting(peer))
            else:
                link.ping()
                self._adopt(link, peer)

    def _objection(self, link: Link, peer: NodeName, hello: peer_pb2.Hello) -> str | None:
        """Why the other side may not be linked with, said to the other side."""
        mine = self._hello
        if hello.cluster_id != mine.cluster_id:
            return (
                f"node {self.name} belongs to another cluster than you: compare cluster.id, and "
                f"the `peer` addresses"
            )
        if hello.incarnation in self._removed:
            return _REMOVED
        if peer not in self._absent and hello.epoch <= mine.epoch:
            return (
                f"node {self.name} knows no peer of your name: is it in every cluster.toml? Or "
                f"was it never added to the running cluster? coordctl node add {peer}"
            )
        if self._tls is not None and peer not in link.certified_names():
            return f"your certificate does not name you as {peer}"
        if hello.to != self.name or link.dialed not in (None, peer):
            return f"{self.name} and {peer} reached each other at a third node's address"
        # Nodes that know a list of nodes have nothing to compare.
        digests = {hello.config_digest, mine.config_digest} - {b""}
        if len(digests) > 1:
            return f"the configurations of {self.name} and {peer} differ where they must not"
        return self._on_hello(peer, hello) if self._on_hello is not None else None

    def _prefers(self, link: Link, peer: NodeName) -> bool:
        """Both nodes of a pair answer this alike, in whatever order their links come about."""
        old = self._links.get(peer)
        if old is None or (old.dialed is None) == (link.dialed is None):
            return True
        return (link.dialed is not None) == (self.name < peer)

    def _adopt(self, link: Link, peer: NodeName) -> None:
        # Whoever waited for a settled link may have given up in this very iteration.
        if link.established.done() or not self._prefers(link, peer):
            link.abort()
            return
        old = self._links.get(peer)
        if old is not None:
            self._forget(peer)
            old.abort()
        link.ready = True
        link.established.set_result(True)
        self._links[peer] = link
        self._absent.setdefault(peer, asyncio.Event()).clear()
        self._warnings.pop(peer, None)
        self._on_connected(peer)

    def _forget(self, peer: NodeName) -> None:
        del self._links[peer]
        if peer in self._addresses:
            self._absent[peer].set()
        else:
            self._absent.pop(peer, None)
            self._warnings.pop(peer, None)
        self._on_disconnected(peer)

    def _greeting(self, peer: NodeName) -> peer_pb2.Envelope:
        greeting = peer_pb2.Envelope(hello=self._hello)
        greeting.hello.node, greeting.hello.to = self.name, peer
        return greeting

    def _complain(self, what: str, peer: NodeName | None, reason: str) -> None:
        told = self._warnings.setdefault(peer if peer in self._absent else None, set())
        reason = reason[:500]
        if what + reason in told:
            return
        extra = {"peer": (peer or "")[:64], "reason": reason}
        if len(told) < WARNINGS_MAX:
            told.add(what + reason)
            log.warning(what, extra=extra)
        else:
            self._limited_log.warning(what, extra=extra)

    def _begin(self, work: Coroutine[None, None, None]) -> asyncio.Task[None]:
        task = asyncio.get_running_loop().create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task


def _refusal(reason: str, *, removed: bool) -> peer_pb2.Envelope:
    return peer_pb2.Envelope(refusal=peer_pb2.Refusal(reason=reason, removed=removed))


def split_address(address: str) -> tuple[str, int]:
    """ValueError if it is not host:port."""
    host, _, port = address.rpartition(":")
    return host.strip("[]"), int(port)


async def _connect(address: str) -> socket.socket:
    """OSError or ValueError if none of the host's addresses answers in time."""
    loop = asyncio.get_running_loop()
    host, port = split_address(address)
    failure: Exception = OSError("the host has no address")
    for family, kind, protocol, _, place in await loop.getaddrinfo(
        host, port, type=socket.SOCK_STREAM
    ):
        connection = socket.socket(family, kind, protocol)
        try:
            connection.setblocking(False)
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            async with asyncio.timeout(CONNECT_S):
                await loop.sock_connect(connection, place)
            return connection
        except BaseException as error:
            connection.close()
            if not isinstance(error, OSError):
                raise
            failure = error
    raise failure
