"""Maintains one link (a TCP connection) between this node and each other node.

Every node dials every node that it has no link with, because a firewall may allow connections in
one direction only. The dialer sends a hello with its own name and the name it expects, the other
side answers with its own, and the dialer's next frame completes the handshake. If a pair has two
links at once, both nodes keep the one that the lower name dialed; of two dialed by the same node,
the newer. A further hello on a link asks the other side to close it.

A peer is identified by its certificate (mutual TLS) and accepted if cluster id and configuration
match. Otherwise it is sent the reason and disconnected. Inbound connections are limited in number:
the oldest one without an accepted hello is closed for a new one. A real node completes the
handshake in milliseconds.
"""

import asyncio
import logging
import socket
import ssl
from collections.abc import Callable, Coroutine, Iterable, Mapping, Sequence
from contextlib import suppress

from google.protobuf.message import DecodeError

from coord.core.ids import NodeName
from coord.engine.transport.connection import Link
from coord.errors import ConfigError
from coord.interfaces import RandomSource
from coord.limits.listener import AcceptedConnection, Listener
from coord.limits.logs import RateLimitedLog
from coord.net import sockets
from coord.net.addresses import join_address, split_address
from coord.store.v1 import peer_pb2
from coord.system.polling import pause
from coord.tls.names import identifies_node

log = logging.getLogger("coord.peers")

CONNECT_TIMEOUT_S = 0.5
"""Twice the longest round trip on earth. The kernel retries only once a second, and a healed
network should be noticed sooner."""
REDIALS = 5
"""The most connections that the first dial after a link's loss begins within that timeout. The
network may be about to return, and leases are running out."""
HELLO_TIMEOUT_S = 2.0
"""For TLS and both hellos together; inbound, for each of the two. A busy machine needs a tenth."""
CLOSE_TIMEOUT_S = 1.0
"""How long a stopping node waits for its peers to read its last messages."""
INBOUND_MAX = 63
"""Inbound connections in any state. With the listener's own two descriptors and one outbound
connection to each of at most 63 other nodes, the peer port needs at most 128, and
briefly more for REDIALS."""
BACKLOG = 128
RETRY_MIN_S, RETRY_MAX_S = 0.1, 0.5
"""The delay between dials. Up to half is subtracted at random, so that nodes do not synchronize."""
TICK_S = 0.2
"""Each link sends at least one frame at this interval."""
TICKS_AT_ONCE = 2
"""On slow hosts. With more, a peer that still has the default timing would close the link."""
SILENT_TICKS = 5
"""A link is closed after this many ticks (1 s) without input. Ticks are counted instead of reading
a clock, so that after a stall of this process pending frames are read before a link times out."""
WARNINGS_MAX = 16
"""While there is no link, this many distinct warnings are logged for each peer, and for all unknown
peers together. Further ones are rate-limited."""
REFUSAL_KEPT_S = 3.0
"""Each dial repeats a refusal, so a peer without a newer one is no longer known to run."""

_REMOVED = (
    "this node was removed from the cluster; to rejoin, it must start with an empty data directory"
)

MessageHandler = Callable[[NodeName, peer_pb2.Envelope], None]
PeerHandler = Callable[[NodeName], None]
Verdict = str | asyncio.Future[str | None] | None
"""A reason to refuse a peer, or None. If a future ends without a reason, the check is repeated."""
HelloCheck = Callable[[NodeName, peer_pb2.Hello], Verdict]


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
        on_message: MessageHandler,
        on_connected: PeerHandler,
        on_disconnected: PeerHandler,
        on_hello: HelloCheck | None = None,
        on_removed: Callable[[str], None] | None = None,
        tls: tuple[ssl.SSLContext, ssl.SSLContext] | None = None,
        election_max_ms: int = 0,
    ) -> None:
        """Creates the links without connecting; see `start`.

        `addresses` has host:port of every node, and is read again for each dial. `hello` is this
        node's hello, whose names are filled in here. `on_hello` may reject a peer by returning a
        reason, which is sent to the peer. `on_removed` is called if a peer reports that this node
        was removed. `tls` is (server context, client context); both must require certificates.
        If `election_max_ms` is above a second, all timeouts grow with it: a closed link to the
        leader starts an election at once.
        """
        self.name = name
        self.address = listen
        """After `start`, the address actually bound: with port 0 the system chooses one."""
        self.node_wildcard: str | None = None
        """See `identifies_node`."""
        self._addresses = addresses
        self._hello = hello
        self._rng = rng
        self._on_message = on_message
        self._on_connected = on_connected
        self._on_disconnected = on_disconnected
        self._on_hello = on_hello
        self._on_removed = on_removed
        self._tls = tls
        self._timeout_factor = max(1, election_max_ms / 1000)
        self._links: dict[NodeName, Link] = {}
        self._disconnected = {peer: asyncio.Event() for peer in addresses if peer != name}
        self._dialers: dict[NodeName, asyncio.Task[None]] = {}
        self._removed: frozenset[bytes] = frozenset()
        self._tasks: set[asyncio.Task[None]] = set()
        self._warnings: dict[NodeName | None, set[str]] = {}
        self._refusals: dict[NodeName, dict[bool, tuple[float, str]]] = {}
        """For nodes of the cluster that have no link: the time and reason of the last refusal by
        that peer (True), and by this node (False)."""
        self._limited_log = RateLimitedLog(log)
        self._listeners: list[Listener] = []
        self._closing = False
        """Whether it has stopped establishing links and delivering messages."""

    @property
    def connected(self) -> Mapping[NodeName, Link]:
        return self._links

    def send(self, peer: NodeName, envelope: peer_pb2.Envelope, *, flush: bool = False) -> bool:
        """False: there is no link, or it was just aborted because the peer is too slow. True does
        not guarantee delivery, only that messages on one link arrive in order, except for those
        that travel in `fragments`."""
        link = self._links.get(peer)
        return link is not None and link.send(envelope, flush=flush)

    def add_to_report(self, report: peer_pb2.NodeReport) -> None:
        oldest_s = asyncio.get_running_loop().time() - REFUSAL_KEPT_S * self._timeout_factor
        for peer, refusals in self._refusals.items():
            for by_peer, (at_s, reason) in refusals.items():
                if at_s > oldest_s:
                    (report.refused_by if by_peer else report.refused)[peer] = reason

    def reload_tls(
        self, tls: tuple[ssl.SSLContext, ssl.SSLContext], *, reconnect: bool = False
    ) -> None:
        """Uses these contexts for new connections. `reconnect` closes the existing ones, so that
        every peer is verified again."""
        self._tls = tls
        for listener in self._listeners:
            listener.tls = tls[0]
        if reconnect:
            for listener in self._listeners:
                listener.abort_connections()
            for link in list(self._links.values()):
                link.abort()

    async def start(self, ips: Sequence[str] = ()) -> None:
        """Listens and starts dialing. `ips` are bound instead of the addresses of `listen`'s host.
        Raises ConfigError if the address cannot be bound."""
        host, port = split_address(self.address)
        try:
            ips = ips or await sockets.resolve(host)
            bound = sockets.bind_all(ips, port, socket.SOCK_STREAM, BACKLOG)
        except OSError as error:
            unknown = isinstance(error, socket.gaierror)
            remedy = "Is the host name correct?" if unknown else "Is the node already running?"
            raise ConfigError(
                f"node {self.name} cannot listen for its peers at {self.address}: "
                f"{error.strerror}. {remedy} Otherwise give it another `peer` address",
                address=self.address,
            ) from error
        self.address = join_address(*bound[0].getsockname()[:2])
        self._listeners = [
            Listener(
                sock,
                self._accept,
                # Each further listener needs two descriptors of its own.
                limit=max(1, (INBOUND_MAX + 2) // len(bound) - 2),
                tls=self._tls[0] if self._tls else None,
                handshake_timeout_s=HELLO_TIMEOUT_S * self._timeout_factor,
            )
            for sock in bound
        ]
        self._spawn(self._keep_alive())
        self._start_dialers()

    def update_peers(self, addresses: Mapping[NodeName, str], removed: Iterable[bytes]) -> None:
        """Sets the cluster's nodes. A `removed` incarnation is refused whenever it connects."""
        self._addresses, self._removed = addresses, frozenset(removed)
        self._refusals.clear()
        for peer in self._dialers.keys() - addresses.keys():
            self._dialers.pop(peer).cancel()
        for peer, link in list(self._links.items()):
            if link.incarnation in self._removed:
                link.close_with(_refusal(_REMOVED, removed=True))
            elif peer not in addresses:
                link.abort()
        for peer in self._disconnected.keys() - addresses.keys():
            del self._disconnected[peer]
        self._start_dialers()

    def _start_dialers(self) -> None:
        for peer in sorted(self._addresses.keys() - self._dialers.keys() - {self.name}):
            disconnected = self._disconnected.setdefault(peer, asyncio.Event())
            if peer not in self._links:
                disconnected.set()
            self._dialers[peer] = self._spawn(self._dial_forever(peer, disconnected))

    async def close(self) -> None:
        """Closes all links without calling `on_disconnected`.

        The peers close first. Otherwise a busy one may write before it reads, and that write's
        error discards what it has not read, such as the report that says why this node stops.
        """
        tasks = list(self._tasks)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        links, self._closing = dict(self._links), True
        self._links.clear()
        for listener in self._listeners:
            listener.stop_accepting()
        for peer, link in links.items():
            link.send(self._hello_for(peer))
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(CLOSE_TIMEOUT_S):
                    for link in links.values():
                        await link.closed.wait()
        finally:
            for link in links.values():
                link.abort()
            for listener in self._listeners:
                await listener.close()
        await asyncio.sleep(0)  # Transports close their sockets in the next iteration.

    # ---- dialing and accepting ----

    async def _dial_forever(self, peer: NodeName, disconnected: asyncio.Event) -> None:
        wait_s = RETRY_MIN_S
        while True:
            attempts = 1 if disconnected.is_set() else REDIALS
            await disconnected.wait()
            is_linked = await self._dial(peer, attempts)
            wait_s = RETRY_MIN_S if is_linked else min(2 * wait_s, RETRY_MAX_S)
            await asyncio.sleep(wait_s * (1 - self._rng.fraction() / 2))

    async def _dial(self, peer: NodeName, attempts: int) -> bool:
        link = Link(self, dialed=peer)
        address = self._addresses[peer]
        try:
            connection = await _connect_any(
                address, CONNECT_TIMEOUT_S * self._timeout_factor, attempts
            )
            async with asyncio.timeout(HELLO_TIMEOUT_S * self._timeout_factor):
                await asyncio.get_running_loop().create_connection(
                    lambda: link,
                    sock=connection,
                    ssl=self._tls[1] if self._tls else None,
                    server_hostname=peer if self._tls else None,
                )
                if await link.established:
                    return True
            if self._tls and not link.has_received:
                # In TLS 1.3, the dialer's handshake ends before its certificate is checked.
                reason = (
                    f"it closes the connection after the TLS handshake: check that the "
                    f"certificate of {self.name} is valid, and that {peer} has its CA"
                )
                self._note_refusal(peer, reason, by_peer=True)
            return False
        except (OSError, ValueError) as error:
            self._warn("cannot reach node", peer, f"{address}: {str(error) or 'no answer'}")
            if isinstance(error, ssl.SSLCertVerificationError):
                self._note_refusal(
                    peer,
                    f"the certificate at {address} is not accepted ({error.verify_message}): "
                    f"check that address, the certificate, and the CA file of {self.name}",
                )
            return False
        finally:
            if not link.ready:
                link.abort()

    def _accept(self, connection: AcceptedConnection) -> Link:
        """Until its hello is accepted, a connection can be evicted and has a deadline."""
        link = Link(self)

        def expire() -> None:
            if not link.ready:
                link.established.cancel()
                connection.abort()

        def on_established(_: object) -> None:
            deadline.cancel()
            connection.in_use = link.ready

        timeout_s = HELLO_TIMEOUT_S * self._timeout_factor
        deadline = asyncio.get_running_loop().call_later(timeout_s, expire)
        link.established.add_done_callback(on_established)
        return link

    async def _keep_alive(self) -> None:
        ticks = min(self._timeout_factor, TICKS_AT_ONCE)
        while True:
            await pause(ticks * TICK_S)
            for link in list(self._links.values()):
                if link.silent_ticks * ticks >= SILENT_TICKS * self._timeout_factor:
                    link.abort()
                    continue
                link.silent_ticks += 1
                if not link.sent_since_tick:
                    link.ping()
                link.sent_since_tick = False

    # ---- callbacks from links ----

    def opened(self, link: Link) -> None:
        if link.dialed is None:
            return
        if link.dialed in self._links:  # The peer dialed this node in the meantime.
            link.abort()
        else:
            link.send(self._hello_for(link.dialed))

    def received(self, link: Link, frame: bytes) -> None:
        if self._closing and not link.ready:
            link.abort()
            return
        if link.peer is not None and not frame:
            if not link.ready:
                self._establish(link, link.peer)
            return
        try:
            envelope = peer_pb2.Envelope.FromString(frame)
        except DecodeError:
            self.protocol_error(link)
            return
        kind = envelope.WhichOneof("kind")
        # Only a node that was dialed or has identified itself may refuse, or remove, this one.
        if kind == "refusal" and (link.peer or link.dialed):
            self._warn("refused by node", link.peer or link.dialed, envelope.refusal.reason)
            self._note_refusal(link.peer or link.dialed, envelope.refusal.reason, by_peer=True)
            link.abort()
            if envelope.refusal.removed and self._on_removed is not None:
                self._on_removed(envelope.refusal.reason)
        elif link.peer is None and kind == "hello":
            self._handle_hello(link, envelope.hello)
        elif link.peer is None or not link.ready or kind == "hello":
            link.abort()
        elif kind == "fragment":
            link.on_fragment(envelope.fragment)
        elif kind == "fragment_received":
            link.on_receipt()
        elif not self._closing:
            self._on_message(link.peer, envelope)

    def protocol_error(self, link: Link) -> None:
        self._warn(
            "closed a connection that does not use the peer protocol",
            link.peer or link.dialed,
            "check that this address is a coord peer port",
        )
        link.abort()

    def lost(self, link: Link) -> None:
        if link.peer is not None and self._links.get(link.peer) is link:
            self._remove_link(link.peer)

    # ---- handshake ----

    def _handle_hello(self, link: Link, hello: peer_pb2.Hello, failure: str | None = None) -> None:
        peer = NodeName(hello.node)
        reason = failure or self._why_refuse(link, peer, hello)
        if isinstance(reason, asyncio.Future):
            self._spawn(self._resume_hello(link, hello, reason))
        elif reason is not None:
            self._warn("refused a node", peer, reason)
            # A stranger that uses a node's name says nothing about that node.
            is_peer = hello.cluster_id == self._hello.cluster_id and self._is_certified(link, peer)
            self._note_refusal(link.dialed or (peer if is_peer else None), reason)
            link.close_with(_refusal(reason, removed=hello.incarnation in self._removed))
        elif not self._prefers(link, peer):
            link.abort()
        else:
            link.peer, link.incarnation = peer, hello.incarnation
            if link.dialed is None:
                link.send(self._hello_for(peer))
            else:
                link.ping()
                self._establish(link, peer)

    async def _resume_hello(
        self, link: Link, hello: peer_pb2.Hello, verdict: asyncio.Future[str | None]
    ) -> None:
        await asyncio.wait((verdict, link.established), return_when=asyncio.FIRST_COMPLETED)
        if link.peer is None and not link.established.done():
            self._handle_hello(link, hello, verdict.result())

    def _why_refuse(self, link: Link, peer: NodeName, hello: peer_pb2.Hello) -> Verdict:
        """The reason to refuse this hello, worded for the other side's log; None: accept it."""
        own = self._hello
        if hello.cluster_id != own.cluster_id:
            return (
                f"node {self.name} belongs to another cluster: compare cluster.id and the `peer` "
                "addresses"
            )
        if hello.incarnation in self._removed:
            return _REMOVED
        if peer not in self._disconnected and hello.epoch <= own.epoch:
            return (
                f"node {self.name} has no peer named {peer}: add it to every cluster.toml or, if "
                f"the cluster is already running, run: coordctl node add {peer} "
                f"--peer HOST:PORT --api HOST:PORT --http HOST:PORT"
            )
        if not self._is_certified(link, peer):
            return f"the certificate presented is not valid for node {peer}"
        if hello.to != self.name or link.dialed not in (None, peer):
            return (
                f"{self.name} and {peer} reached each other at a third node's address: check the "
                "`peer` addresses"
            )
        # A node that has a configuration from the log sends no digest.
        if len({hello.nodes_digest, own.nodes_digest} - {b""}) > 1:
            return (
                f"the configurations of {self.name} and {peer} differ in settings that must be "
                "equal on all nodes"
            )
        return self._on_hello(peer, hello) if self._on_hello is not None else None

    def _is_certified(self, link: Link, peer: NodeName) -> bool:
        return not self._tls or identifies_node(link.certified_names(), peer, self.node_wildcard)

    def _note_refusal(self, peer: NodeName | None, reason: str, *, by_peer: bool = False) -> None:
        if peer in self._dialers and peer not in self._links:
            now_s = asyncio.get_running_loop().time()
            self._refusals.setdefault(peer, {})[by_peer] = (now_s, reason[:500])

    def _prefers(self, link: Link, peer: NodeName) -> bool:
        """Whether `link` should replace the current one. Both nodes of a pair reach the same
        result, in whichever order their links are established."""
        old = self._links.get(peer)
        if old is None or (old.dialed is None) == (link.dialed is None):
            return True
        return (link.dialed is not None) == (self.name < peer)

    def _establish(self, link: Link, peer: NodeName) -> None:
        # The handshake may have timed out in this same loop iteration.
        if link.established.done() or not self._prefers(link, peer):
            link.abort()
            return
        old = self._links.get(peer)
        if old is not None:
            self._remove_link(peer)
            old.abort()
        link.ready = True
        link.established.set_result(True)
        self._links[peer] = link
        self._disconnected.setdefault(peer, asyncio.Event()).clear()
        self._warnings.pop(peer, None)
        self._refusals.pop(peer, None)
        self._on_connected(peer)

    def _remove_link(self, peer: NodeName) -> None:
        del self._links[peer]
        if peer in self._addresses:
            self._disconnected[peer].set()
        else:
            self._disconnected.pop(peer, None)
            self._warnings.pop(peer, None)
        self._on_disconnected(peer)

    def _hello_for(self, peer: NodeName) -> peer_pb2.Envelope:
        envelope = peer_pb2.Envelope(hello=self._hello)
        envelope.hello.node, envelope.hello.to = self.name, peer
        envelope.hello.fragments = True
        return envelope

    def _warn(self, what: str, peer: NodeName | None, reason: str) -> None:
        logged = self._warnings.setdefault(peer if peer in self._disconnected else None, set())
        reason = reason[:500]
        if what + reason in logged:
            return
        extra = {"peer": (peer or "")[:64], "reason": reason}
        if len(logged) < WARNINGS_MAX:
            logged.add(what + reason)
            log.warning(what, extra=extra)
        else:
            self._limited_log.warning(what, extra=extra)

    def _spawn(self, work: Coroutine[None, None, None]) -> asyncio.Task[None]:
        task = asyncio.get_running_loop().create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task


def _refusal(reason: str, *, removed: bool) -> peer_pb2.Envelope:
    return peer_pb2.Envelope(refusal=peer_pb2.Refusal(reason=reason, removed=removed))


async def _connect_any(address: str, timeout_s: float, attempts: int) -> socket.socket:
    """Like `_connect`, but spreads further attempts over the timeout while none has a result."""
    tasks: list[asyncio.Task[socket.socket]] = []
    done: set[asyncio.Task[socket.socket]] = set()
    try:
        while not done:
            tasks.append(asyncio.create_task(_connect(address, timeout_s)))
            wait_s = timeout_s / attempts if len(tasks) < attempts else None
            done, _ = await asyncio.wait(tasks, timeout=wait_s, return_when=asyncio.FIRST_COMPLETED)
        first = min(done, key=lambda task: task.exception() is not None)
        tasks.remove(first)
        return first.result()
    finally:
        for task in tasks:
            if not (task.cancel() or task.cancelled() or task.exception()):
                task.result().close()


async def _connect(address: str, timeout_s: float) -> socket.socket:
    """Raises OSError or ValueError if none of the host's addresses accepts in time."""
    loop = asyncio.get_running_loop()
    host, port = split_address(address)
    failure: Exception = OSError("the host has no address")
    for family, kind, protocol, _, sockaddr in await loop.getaddrinfo(
        host, port, type=socket.SOCK_STREAM
    ):
        connection = socket.socket(family, kind, protocol)
        try:
            connection.setblocking(False)
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            async with asyncio.timeout(timeout_s):
                await loop.sock_connect(connection, sockaddr)
            return connection
        except BaseException as error:
            connection.close()
            if not isinstance(error, OSError):
                raise
            failure = error
    raise failure
