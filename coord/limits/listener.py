"""A TCP listener that holds a bounded number of connections.

`loop.create_server` accepts without limit and shows a TLS connection to its protocol only after the
handshake, so idle clients can use up the file descriptors of the process. This listener counts a
connection from accept to close. When it is full and another client waits, it closes the connection
that has been unused longest; if all are in use, it closes the new one.

    listener = Listener(socket.create_server(address), lambda connection: MyProtocol(), limit=64)
    ...
    await listener.close()
"""

import asyncio
import socket
import ssl
from collections.abc import Callable
from contextlib import suppress
from typing import Any, cast

from coord.tls.openssl import TlsContext

HANDSHAKE_TIMEOUT_S = 5.0
ACCEPT_BATCH = 16
"""Connections accepted in one iteration of the event loop."""
ACCEPT_RETRY_S = 0.1
"""Pause after `accept` failed, usually because the process has no file descriptor left."""
SLOW_HANDSHAKE_S = 0.003
"""A handshake that takes more CPU time, as with an RSA 4096 key, is followed by an equally long
pause. So a burst of connections cannot keep the event loop from its other work."""


class Listener:
    """Accepts on a listening socket, which it owns, from construction until `close`.

    It holds at most `limit` + 2 file descriptors: the connections, the listening socket, and one
    while it refuses a client. `factory` is called for each connection after the TLS handshake.
    `handshake_timeout_s` also bounds the TLS shutdown.
    """

    def __init__(
        self,
        sock: socket.socket,
        factory: Callable[["AcceptedConnection"], asyncio.Protocol],
        *,
        limit: int,
        tls: ssl.SSLContext | None = None,
        handshake_timeout_s: float = HANDSHAKE_TIMEOUT_S,
    ) -> None:
        self.tls = tls
        """May be replaced; applies to connections accepted afterwards."""
        self.port: int = sock.getsockname()[1]
        self._socket = sock
        self._factory = factory
        self._limit = limit
        self._handshake_timeout_s = handshake_timeout_s
        self._loop = asyncio.get_running_loop()
        self._connections: set[AcceptedConnection] = set()
        self._unused: dict[AcceptedConnection, None] = {}
        """In the order in which they became unused."""
        self._handshakes: set[asyncio.Task[None]] = set()
        self._retry: asyncio.TimerHandle | None = None
        self._next_accept_at = 0.0
        self._empty = asyncio.Event()
        sock.setblocking(False)
        self._loop.add_reader(sock.fileno(), self._accept)

    def stop_accepting(self) -> None:
        """Close the listening socket and leave the connections open."""
        if self._socket.fileno() >= 0:
            self._loop.remove_reader(self._socket.fileno())
            self._socket.close()

    def abort_connections(self) -> None:
        for connection in list(self._connections):
            connection.abort()

    async def close(self) -> None:
        """Close the listening socket and abort all connections."""
        self.stop_accepting()
        self.abort_connections()
        if self._connections:
            self._empty.clear()
            await self._empty.wait()

    def _accept(self) -> None:
        if (wait_s := self._next_accept_at - self._loop.time()) > 0:
            self._pause(wait_s)
            return
        if len(self._connections) >= self._limit and self._unused:
            next(iter(self._unused)).abort()
            self._pause()  # Until its descriptor is closed.
            return
        for _ in range(min(ACCEPT_BATCH, max(1, self._limit - len(self._connections)))):
            try:
                sock, _ = self._socket.accept()
            except (BlockingIOError, ConnectionAbortedError):
                return
            except OSError:
                self._pause()
                return
            if len(self._connections) >= self._limit:
                sock.close()
                return
            connection = AcceptedConnection(self, sock)
            self._connections.add(connection)
            self._unused[connection] = None
            task = self._loop.create_task(self._open(connection, sock))
            self._handshakes.add(task)
            task.add_done_callback(self._handshakes.discard)
            if isinstance(self.tls, TlsContext) and self.tls.handshake_s > SLOW_HANDSHAKE_S:
                self._next_accept_at = self._loop.time() + 2 * self.tls.handshake_s
                return

    def _pause(self, wait_s: float = ACCEPT_RETRY_S) -> None:
        """Stop accepting until a connection closes, or for `wait_s`."""
        self._loop.remove_reader(self._socket.fileno())
        self._retry = self._loop.call_later(wait_s, self._resume)

    def _resume(self) -> None:
        if self._retry is not None:
            self._retry.cancel()
            self._retry = None
            if self._socket.fileno() >= 0:
                self._loop.add_reader(self._socket.fileno(), self._accept)

    async def _open(self, connection: "AcceptedConnection", sock: socket.socket) -> None:
        options: dict[str, Any] = {}
        if self.tls is not None:
            options = {
                "ssl": self.tls,
                "ssl_handshake_timeout": self._handshake_timeout_s,
                "ssl_shutdown_timeout": self._handshake_timeout_s,
            }
        with suppress(OSError):  # The client may have gone already.
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        try:
            await self._loop.connect_accepted_socket(lambda: connection, sock, **options)
        except OSError:  # Includes TLS errors and the handshake timeout.
            pass
        finally:
            if connection.transport is None:
                # The event loop closes the socket of a failed handshake in its next iteration.
                self._loop.call_soon(self._remove, connection)

    def _remove(self, connection: "AcceptedConnection") -> None:
        self._connections.discard(connection)
        self._unused.pop(connection, None)
        self._resume()
        if not self._connections:
            self._empty.set()


class AcceptedConnection(asyncio.Protocol):
    """One accepted connection. Forwards the transport's events to the factory's protocol."""

    def __init__(self, listener: Listener, sock: socket.socket) -> None:
        self.transport: asyncio.Transport | None = None
        """None until the TLS handshake is complete."""
        self._listener = listener
        self._socket = sock
        self._protocol = asyncio.Protocol()
        self._in_use = False
        self._ended = False

    @property
    def in_use(self) -> bool:
        """While True, the connection is not evicted. Setting False puts it last in the order of
        eviction, also if it was False before."""
        return self._in_use

    @in_use.setter
    def in_use(self, value: bool) -> None:
        self._in_use = value
        self._listener._unused.pop(self, None)
        if not value and not self._ended:
            self._listener._unused[self] = None

    def abort(self) -> None:
        """Close at once, in any state. Unsent data is lost."""
        if self._ended:
            return
        self._ended = True
        self._listener._unused.pop(self, None)
        # There is no transport to abort during the handshake; end of file makes it fail.
        with suppress(OSError):
            self._socket.shutdown(socket.SHUT_RDWR)
        if self.transport is not None:
            with suppress(AttributeError):  # From asyncio's TLS transport, if closed twice.
                self.transport.abort()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)  # uvloop's does not inherit from it.
        if self._ended:
            self.transport.abort()
            return
        self._protocol = self._listener._factory(self)
        self._protocol.connection_made(transport)

    def connection_lost(self, exc: Exception | None) -> None:
        self._ended = True
        self._listener._remove(self)
        protocol, self._protocol = self._protocol, asyncio.Protocol()
        protocol.connection_lost(exc)

    def data_received(self, data: bytes) -> None:
        self._protocol.data_received(data)

    def eof_received(self) -> bool | None:
        return self._protocol.eof_received()

    def pause_writing(self) -> None:
        self._protocol.pause_writing()

    def resume_writing(self) -> None:
        self._protocol.resume_writing()
