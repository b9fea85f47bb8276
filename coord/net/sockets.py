"""Resolves hosts and binds listening sockets, in the same way for every port."""

import errno
import socket
from collections.abc import Sequence
from contextlib import ExitStack
from typing import Final

from coord.system.thread_pool import in_background

ALL_INTERFACES: Final = "*"
"""As a host: every IPv4 and IPv6 address of the machine."""
NOT_LOCAL: Final = (errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT)
"""The errors for an address that this machine does not have."""


async def resolve(host: str) -> list[str]:
    """The host's IP addresses, or ALL_INTERFACES itself. Raises OSError."""
    if host == ALL_INTERFACES:
        return [host]
    try:
        found = await in_background(lambda: socket.getaddrinfo(host, 0, type=socket.SOCK_STREAM))
    except UnicodeError:
        raise socket.gaierror(socket.EAI_NONAME, "not a valid host name") from None
    # Unlike the address tuple, this text includes the scope of a link-local address.
    numeric = socket.NI_NUMERICHOST | socket.NI_NUMERICSERV
    return list(dict.fromkeys(socket.getnameinfo(entry[4], numeric)[0] for entry in found))


def wildcard() -> str:
    """The IP address that ALL_INTERFACES binds. A socket on :: also accepts IPv4."""
    return "::" if socket.has_dualstack_ipv6() else "0.0.0.0"


def bind(ip: str, port: int, kind: socket.SocketKind) -> socket.socket:
    """A non-blocking socket on an IP address or ALL_INTERFACES. Raises OSError."""
    family, _, _, _, address = socket.getaddrinfo(
        wildcard() if ip == ALL_INTERFACES else ip, port, type=kind, flags=socket.AI_NUMERICHOST
    )[0]
    with ExitStack() as opened:
        sock = opened.enter_context(socket.socket(family, kind))
        sock.setblocking(False)
        if kind == socket.SOCK_STREAM:  # For UDP it would let two processes share the port.
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if family == socket.AF_INET6:
            sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, ip != ALL_INTERFACES)
        sock.bind(address)
        opened.pop_all()
    return sock


def bind_all(
    ips: Sequence[str], port: int, kind: socket.SocketKind, backlog: int = 0
) -> list[socket.socket]:
    """Binds each address, and listens if `kind` is TCP. Skips addresses that this machine lacks
    (often IPv6), provided that one remains. Raises OSError."""
    sockets: list[socket.socket] = []
    missing = OSError(errno.EADDRNOTAVAIL, "the host has no address")
    with ExitStack() as opened:
        for ip in ips:
            try:
                sock = opened.enter_context(bind(ip, port, kind))
            except OSError as error:
                if error.errno not in NOT_LOCAL:
                    raise
                missing = error
                continue
            if kind == socket.SOCK_STREAM:
                sock.listen(backlog)
            sockets.append(sock)
        if not sockets:
            raise missing
        opened.pop_all()
    return sockets


def bound_ip(sock: socket.socket) -> str:
    return socket.getnameinfo(sock.getsockname(), socket.NI_NUMERICHOST | socket.NI_NUMERICSERV)[0]
