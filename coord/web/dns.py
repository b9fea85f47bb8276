"""The node's DNS server, over UDP and TCP. `dns_records` builds the responses."""

import asyncio
import logging
import socket
from contextlib import ExitStack, suppress
from typing import Final

from coord.errors import ConfigError
from coord.limits.descriptors import DNS_MAX
from coord.limits.listener import Connection
from coord.limits.logs import RateLimitedLog
from coord.limits.ports import BoundedPort, open_port
from coord.limits.scheduler import LoopShare
from coord.node.port import Coordinator
from coord.system import SystemClock
from coord.web.dns_records import QUERY_BYTES_MAX, DnsResponder

log = logging.getLogger(__name__)

SHARE: Final = 0.1
"""Share of the event loop. A response takes about 0.4 ms, so this allows 250 per second."""
IDLE_S: Final = 5.0
"""Time limit for one query and response over TCP; resolvers do not keep connections open."""
UNREAD_BYTES_MAX: Final = 16_384
"""Limit for pipelined queries on one connection. Exceeding it aborts the connection."""


class _StreamProtocol(asyncio.StreamReaderProtocol):
    """Bounds unread input. The base class pauses only after it has stored a read of any size."""

    unread = 0
    connection: Connection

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

    def __init__(self, responder: DnsResponder) -> None:
        self._responder = responder
        self._clock = SystemClock()
        self._share = LoopShare(self._clock, SHARE)
        self._log = RateLimitedLog(log)
        self._tasks: set[asyncio.Task[None]] = set()
        self._connections: set[Connection] = set()
        self._udp: socket.socket | None = None
        self._tcp: BoundedPort | None = None

    async def open(self, host: str, port: int, connections_max: int = DNS_MAX) -> None:
        self._tcp = await open_port(
            host, port, self._create_protocol, clock=self._clock, limit=connections_max
        )
        self._udp = await _bind_udp(host, port)
        self.tcp_port = self._tcp.number
        self.udp_port = self._udp.getsockname()[1]
        self._track(asyncio.create_task(self._serve_udp(self._udp)))

    def close(self) -> None:
        for task in self._tasks:
            task.cancel()
        for connection in self._connections:
            connection.abort()
        if self._tcp is not None:
            self._tcp.stop_accepting()
        if self._udp is not None:
            asyncio.get_running_loop().remove_reader(self._udp.fileno())
            self._udp.close()
            self._udp = None

    def _track(self, task: asyncio.Task[None]) -> None:
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    def _answer(self, packet: bytes, *, over_tcp: bool = False) -> bytes | None:
        try:
            return self._responder.answer(packet, over_tcp=over_tcp)
        except Exception:
            self._log.exception("unexpected exception while answering a DNS query")
            return None

    async def _serve_udp(self, sock: socket.socket) -> None:
        await self._share.run("udp", self._answer_datagrams(sock), wait_s=None)

    async def _answer_datagrams(self, sock: socket.socket) -> None:
        """Reads only while the share has time, so the kernel drops a flood at no cost to the event
        loop. Resolvers retry here or on another node."""
        while True:
            with suppress(OSError):  # Includes a full send buffer: the answer is dropped.
                try:
                    packet, address = sock.recvfrom(QUERY_BYTES_MAX + 1)
                except BlockingIOError:
                    await _wait_until_readable(sock)
                    continue
                if answer := self._answer(packet):
                    sock.sendto(answer, address)
            await asyncio.sleep(0)

    def _create_protocol(self, connection: Connection) -> asyncio.Protocol:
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
        """Serve one query. Return False if the input was not a valid query."""
        size = int.from_bytes(await reader.readexactly(2), "big")
        if size > QUERY_BYTES_MAX:
            return False
        packet = await reader.readexactly(size)
        protocol.unread -= 2 + size
        protocol.connection.in_use = False  # Puts it last in the order of eviction.
        if writer.is_closing() or (answer := self._answer(packet, over_tcp=True)) is None:
            return False
        writer.write(len(answer).to_bytes(2, "big") + answer)
        await writer.drain()
        return True


async def _bind_udp(host: str, port: int) -> socket.socket:
    """Binds the first of the host's addresses that works. Raises OSError."""
    failure = OSError(f"{host} has no address")
    addresses = await asyncio.get_running_loop().getaddrinfo(host, port, type=socket.SOCK_DGRAM)
    for family, kind, _, _, address in addresses:
        try:
            with ExitStack() as opened:
                sock = opened.enter_context(socket.socket(family, kind))
                sock.setblocking(False)
                sock.bind(address)
                opened.pop_all()
        except OSError as error:
            failure = error
        else:
            return sock
    raise failure


async def _wait_until_readable(sock: socket.socket) -> None:
    """uvloop has no `sock_recvfrom`."""
    loop, readable = asyncio.get_running_loop(), asyncio.Event()

    def wake() -> None:
        loop.remove_reader(sock.fileno())
        readable.set()

    loop.add_reader(sock.fileno(), wake)
    await readable.wait()


async def start_dns(
    coordinator: Coordinator, address: str, *, connections_max: int = DNS_MAX
) -> DnsServer:
    """Serve DNS on `address` ("host:port"; port 0 picks free ones).

    Raises ConfigError if a port cannot be opened.
    """
    host, _, port = address.rpartition(":")
    server = DnsServer(DnsResponder(coordinator))
    try:
        await server.open(host.strip("[]"), int(port), connections_max)
    except OSError as error:
        server.close()
        raise ConfigError(
            f"cannot open {address} for DNS: {error.strerror or error}. If another program has the "
            f"port, or it is one below 1024, give node {coordinator.name} another `dns` address"
        ) from error
    return server
