"""A TCP port with limits on open connections and on the rate of new ones."""

import asyncio
import errno
import socket
import ssl
from collections.abc import Callable, Sequence
from typing import Any, Final

from coord.interfaces import Clock
from coord.limits.listener import AcceptedConnection, Listener
from coord.limits.scheduler import LoopShare
from coord.net.sockets import bind_all, bound_ip, resolve

BACKLOG: Final = 256
KERNEL_BUFFER_BYTES: Final = 64 * 1024
"""Per connection and direction; Linux doubles it. By default a buffer grows to megabytes."""
ACCEPT_SHARE: Final = 0.15
CONNECTION_COST_S: Final = 0.0003
TLS_CONNECTION_COST_S: Final = 0.001
"""Estimates, because the event loop sets up and closes a connection where it cannot be measured.
They allow about 500 new connections per second, or 150 with TLS."""


class BoundedPort:
    """Listens on every address of a host. Create it with `open_port`."""

    def __init__(self, listeners: list[Listener], ips: list[str]) -> None:
        self._listeners = listeners
        self.number = listeners[0].port
        self.ips = ips
        """The addresses that were bound."""

    def reload_tls(self, tls: ssl.SSLContext, *, reconnect: bool) -> None:
        """Uses `tls` for new connections. `reconnect` aborts the open ones."""
        for listener in self._listeners:
            listener.tls = tls
            if reconnect:
                listener.abort_connections()

    def stop_accepting(self) -> None:
        for listener in self._listeners:
            listener.stop_accepting()

    async def close(self) -> None:
        """Aborts all connections."""
        self.stop_accepting()
        for listener in self._listeners:
            await listener.close()


async def open_port(
    host: str,
    port: int,
    factory: Callable[[AcceptedConnection], asyncio.Protocol],
    *,
    clock: Clock,
    limit: int,
    tls: ssl.SSLContext | None = None,
    ips: Sequence[str] = (),
) -> BoundedPort:
    """Binds `ips`, or else the addresses of `host` ("*": all interfaces). They divide `limit`
    equally. Raises OSError."""
    cost_s = TLS_CONNECTION_COST_S if tls else CONNECTION_COST_S
    share = LoopShare(clock, ACCEPT_SHARE)
    bound = bind_all(ips or await resolve(host), port, socket.SOCK_STREAM, BACKLOG)
    sockets = [_PacedSocket(sock, share, cost_s) for sock in bound]
    each = max(1, limit // len(sockets))
    listeners = [Listener(sock, factory, limit=each, tls=tls) for sock in sockets]
    return BoundedPort(listeners, [bound_ip(sock) for sock in sockets])


class _PacedSocket(socket.socket):
    """Fails to accept while the share has no time. The listener then pauses, and new clients wait
    in the kernel's backlog."""

    def __init__(self, listening: socket.socket, share: LoopShare, cost_s: float) -> None:
        super().__init__(fileno=listening.detach())
        self._share = share
        self._cost_s = cost_s
        for option in (socket.SO_SNDBUF, socket.SO_RCVBUF):  # Accepted sockets inherit them.
            self.setsockopt(socket.SOL_SOCKET, option, KERNEL_BUFFER_BYTES)

    def accept(self) -> tuple[socket.socket, Any]:
        accepted = self._share.try_call(None, super().accept)
        if accepted is None:
            raise OSError(errno.EBUSY, "too many new connections")
        self._share.charge(None, self._cost_s)
        return accepted
