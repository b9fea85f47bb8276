"""The node's DNS server, over UDP and TCP. `dns_messages` builds the responses."""

import asyncio
import logging
import socket
import sys
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final

from coord.errors import ConfigError
from coord.limits.descriptors import DNS_MAX
from coord.limits.listener import AcceptedConnection
from coord.limits.logs import RateLimitedLog
from coord.limits.scheduler import LoopShare
from coord.limits.tcp_port import BoundedPort, open_port
from coord.net.addresses import split_address
from coord.net.sockets import bind_all, resolve
from coord.node.interface import Coordinator
from coord.system import SystemClock
from coord.web.dns_hosts import HostCache, LookupPending
from coord.web.dns_messages import QUERY_BYTES_MAX, respond
from coord.web.dns_records import Zone

log = logging.getLogger(__name__)

SHARE: Final = 0.1
"""Share of the event loop. A response takes about 0.4 ms, so this allows 250 per second."""
IDLE_S: Final = 5.0
"""Time limit for one query and response over TCP; resolvers do not keep connections open."""
UNREAD_BYTES_MAX: Final = 16_384
"""Limit for pipelined queries on one connection. Exceeding it aborts the connection."""
WAITING_MAX: Final = 256
"""Queries over UDP that wait for the lookup of a member's host name. Further ones are dropped."""
IP_PKTINFO: Final = 8
"""From linux/in.h. Python has it from 3.12."""
PKTINFO_BYTES: Final = 64


class _StreamProtocol(asyncio.StreamReaderProtocol):
    """Bounds unread input. The base class pauses only after it has stored a read of any size."""

    unread = 0
    connection: AcceptedConnection

    def data_received(self, data: bytes) -> None:
        self.unread += len(data)
        if self.unread > UNREAD_BYTES_MAX:
            self.connection.abort()
        else:
            super().data_received(data)


class DnsServer:
    """The UDP and TCP listeners. Their ports differ only if the address specified port 0."""

    udp_port: int
    tcp_port: int

    def __init__(self, coordinator: Coordinator, servers: Sequence[str]) -> None:
        self._hosts = HostCache(servers := tuple(servers))
        self._zone = Zone(coordinator, self._hosts, servers)
        self._waiting = 0
        self._clock = SystemClock()
        self._share = LoopShare(self._clock, SHARE)
        self._log = RateLimitedLog(log)
        self._tasks: set[asyncio.Task[None]] = set()
        self._connections: set[AcceptedConnection] = set()
        self._udp: list[socket.socket] = []
        self._tcp: BoundedPort | None = None

    async def open(
        self, host: str, port: int, connections_max: int = DNS_MAX, ips: Sequence[str] = ()
    ) -> None:
        ips = ips or await resolve(host)
        self._tcp = await open_port(
            host, port, self._create_protocol, clock=self._clock, limit=connections_max, ips=ips
        )
        self._udp = bind_all(ips, port, socket.SOCK_DGRAM)
        self.tcp_port = self._tcp.number
        self.udp_port = self._udp[0].getsockname()[1]
        for number, sock in enumerate(self._udp):
            _request_destinations(sock)
            self._track(asyncio.create_task(self._serve_udp(sock, f"udp{number}")))

    def close(self) -> None:
        self._hosts.close()
        for task in self._tasks:
            task.cancel()
        for connection in self._connections:
            connection.abort()
        if self._tcp is not None:
            self._tcp.stop_accepting()
        for sock in self._udp:
            asyncio.get_running_loop().remove_reader(sock.fileno())
            sock.close()
        self._udp = []

    def _track(self, task: asyncio.Task[None]) -> None:
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    def _answer(self, packet: bytes, *, over_tcp: bool = False) -> bytes | None:
        try:
            return respond(self._zone, packet, over_tcp=over_tcp)
        except LookupPending:
            raise
        except Exception:
            self._log.exception("unexpected exception while answering a DNS query")
            return None

    async def _await_answer(self, packet: bytes, *, over_tcp: bool = False) -> bytes | None:
        while True:
            try:
                return self._answer(packet, over_tcp=over_tcp)
            except LookupPending as pending:
                await pending.settled.wait()

    async def _send_later(self, packet: bytes, send: Callable[[bytes], None]) -> None:
        try:
            with suppress(OSError):  # A TimeoutError is an OSError.
                async with asyncio.timeout(IDLE_S):
                    answer = await self._share.run("later", self._await_answer(packet), wait_s=None)
                if answer:
                    send(answer)
        finally:
            self._waiting -= 1

    async def _serve_udp(self, sock: socket.socket, client: str) -> None:
        await self._share.run(client, self._answer_datagrams(sock), wait_s=None)

    async def _answer_datagrams(self, sock: socket.socket) -> None:
        """Reads only while the share has time, so the kernel drops a flood at no cost to the event
        loop. Resolvers retry here or on another node."""
        while True:
            with suppress(OSError):  # Includes a full send buffer: the answer is dropped.
                try:
                    packet, received, _, address = sock.recvmsg(QUERY_BYTES_MAX + 1, PKTINFO_BYTES)
                except BlockingIOError:
                    await _wait_until_readable(sock)
                    continue
                send = partial(_send, sock, [_source(*item) for item in received], address)
                try:
                    if answer := self._answer(packet):
                        send(answer)
                except LookupPending:
                    if self._waiting < WAITING_MAX:
                        self._waiting += 1
                        self._track(asyncio.create_task(self._send_later(packet, send)))
            await asyncio.sleep(0)

    def _create_protocol(self, connection: AcceptedConnection) -> asyncio.Protocol:
        def start(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            # `drain` then waits until the kernel has the whole answer, so an abort loses none.
            writer.transport.set_write_buffer_limits(0)
            self._connections.add(connection)
            self._track(asyncio.create_task(self._serve_tcp(protocol, reader, writer)))

        protocol = _StreamProtocol(asyncio.StreamReader(), start)
        protocol.connection = connection
        return protocol

    async def _serve_tcp(
        self, protocol: _StreamProtocol, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        client = (writer.get_extra_info("peername") or ("",))[0]
        try:
            with suppress(OSError, EOFError):  # A TimeoutError is an OSError.
                while not writer.is_closing():
                    async with asyncio.timeout(IDLE_S):
                        exchange = self._exchange(protocol, reader, writer)
                        if not await self._share.run(client, exchange, wait_s=None):
                            break
        finally:
            self._connections.discard(protocol.connection)
            protocol.connection.abort()

    async def _exchange(
        self, protocol: _StreamProtocol, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> bool:
        """Serve one query. Return False if the input was not a query."""
        size = int.from_bytes(await reader.readexactly(2), "big")
        if size > QUERY_BYTES_MAX:
            return False
        packet = await reader.readexactly(size)
        protocol.unread -= 2 + size
        protocol.connection.in_use = False  # Puts it last in the order of eviction.
        if writer.is_closing() or not (answer := await self._await_answer(packet, over_tcp=True)):
            return False
        writer.write(len(answer).to_bytes(2, "big") + answer)
        await writer.drain()
        return True


def _send(
    sock: socket.socket, source: list[tuple[int, int, bytes]], address: Any, answer: bytes
) -> None:
    sock.sendmsg([answer], source, 0, address)


def _request_destinations(sock: socket.socket) -> None:
    """Resolvers ignore an answer from another address than the one they asked. On all interfaces,
    the kernel would choose the source address by the route."""
    if sys.platform != "linux":
        return
    if sock.family == socket.AF_INET6:
        sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_RECVPKTINFO, 1)
    else:
        sock.setsockopt(socket.IPPROTO_IP, IP_PKTINFO, 1)


def _source(level: int, kind: int, pktinfo: bytes) -> tuple[int, int, bytes]:
    """Makes a query's destination the answer's source. The interface index, which is last in
    in6_pktinfo and first in in_pktinfo, is cleared so that routing chooses the interface."""
    if level == socket.IPPROTO_IPV6:
        return level, kind, pktinfo[:-4] + bytes(4)
    return level, kind, bytes(4) + pktinfo[4:]


async def _wait_until_readable(sock: socket.socket) -> None:
    """uvloop has no `sock_recvfrom`."""
    loop, readable = asyncio.get_running_loop(), asyncio.Event()

    def wake() -> None:
        loop.remove_reader(sock.fileno())
        readable.set()

    loop.add_reader(sock.fileno(), wake)
    await readable.wait()


async def start_dns(
    coordinator: Coordinator,
    address: str,
    *,
    connections_max: int = DNS_MAX,
    ips: Sequence[str] = (),
    servers: Sequence[str] = (),
) -> DnsServer:
    """Serve DNS on `address` ("host:port"; port 0 picks free ones).

    `ips` are bound instead of the addresses of the host. `servers` are the advertised addresses of
    all nodes' DNS ports. Raises ConfigError if a port cannot be opened.
    """
    host, port = split_address(address)
    server = DnsServer(coordinator, servers)
    try:
        await server.open(host, port, connections_max, ips)
    except OSError as error:
        server.close()
        raise ConfigError(
            f"cannot open {address} for DNS: {error.strerror or error}. If another program has the "
            f"port, or it is one below 1024, give node {coordinator.name} another `dns` address"
        ) from error
    return server
