"""Reads a local port's listen backlog, which shows whether the program accepts connections."""

import socket
import struct
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from ipaddress import IPv4Address, IPv6Address, ip_address
from typing import Final, Self

LISTEN, ESTABLISHED, CLOSE_WAIT = "0A", "01", "08"
NO_INODE: Final = "0"
"""A connection gets its inode when it is accepted."""


@dataclass(frozen=True, slots=True)
class Backlog:
    length: int
    waiting: frozenset[str]
    """The callers' addresses. One that has reset its connection counts only in `length`."""
    accepted: frozenset[str]
    has_caller: bool
    """An accepted connection is open at both ends."""

    def advanced_since(self, before: Self) -> bool:
        """Whether the program has accepted a connection."""
        replaced = before.waiting - self.waiting and self.waiting - before.waiting
        return bool(
            self.length < before.length
            or self.accepted - before.accepted
            or (self.length == before.length and replaced)
        )


def read_backlog(host: str, port: int) -> Backlog | None:
    """None if no listener is visible in this network namespace. Blocks."""
    ips = set(_local_ips(host))
    lengths, waiting, accepted = [], set[str](), set[str]()
    has_caller = False
    for _, local, peer, state, queues, _, _, _, _, inode, *_ in _sockets(port) if ips else ():
        ip = _parse_ip(local)
        if state == LISTEN and (ip.is_unspecified or ip in ips):
            lengths.append(int(queues.partition(":")[2], 16))
            if ip.is_unspecified:
                ips.add(ip)
        elif state in (ESTABLISHED, CLOSE_WAIT) and any(
            one.is_unspecified or one == ip for one in ips
        ):
            (waiting if inode == NO_INODE else accepted).add(peer)
            has_caller |= inode != NO_INODE and state == ESTABLISHED
    if not lengths:
        return None
    return Backlog(sum(lengths), frozenset(waiting), frozenset(accepted), has_caller)


def _local_ips(host: str) -> Iterator[IPv4Address | IPv6Address]:
    with suppress(OSError):
        for family, kind, _, _, address in socket.getaddrinfo(host, 0, type=socket.SOCK_DGRAM):
            with suppress(OSError), socket.socket(family, kind) as probe:
                probe.bind(address)
                yield ip_address(address[0])


def _sockets(port: int) -> Iterator[list[str]]:
    """Each table has its listeners first."""
    suffix = f":{port:04X}"
    for path in ("/proc/self/net/tcp", "/proc/self/net/tcp6"):
        with suppress(OSError), open(path) as table:
            rows = (line.split() for line in table if suffix in line)
            yield from (row for row in rows if row[1].endswith(suffix))


def _parse_ip(address: str) -> IPv4Address | IPv6Address:
    """The kernel prints 32-bit words in the host's byte order."""
    words = struct.iter_unpack(">I", bytes.fromhex(address.partition(":")[0]))
    ip = ip_address(b"".join(struct.pack("=I", *word) for word in words))
    return (ip.ipv4_mapped or ip) if isinstance(ip, IPv6Address) else ip
