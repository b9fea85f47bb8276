"""Resolves members' host names for the DNS port.

Forwarders such as dnsmasq pass a CNAME on without following it, and so does the C library.
"""

import asyncio
import socket
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass
from ipaddress import IPv4Address, IPv6Address
from typing import Final, TypeAlias

from coord.net.addresses import is_loopback, parse_ip, split_address
from coord.system.thread_pool import background

FRESH_S: Final = 1.0
"""How long a result is used without another lookup."""
WAIT_S: Final = 1.0
"""How long queries wait for a lookup. After that they get the previous result, or none."""
NAMES_MAX: Final = 1024
THREADS_MAX: Final = 8
ADDRESSES_MAX: Final = 8
"""For one name."""
BEYOND_GATEWAY: Final = "198.51.100.1"
"""Reserved for documentation, so only the default route leads there."""

Ip: TypeAlias = IPv4Address | IPv6Address


class LookupPending(Exception):
    """Ask again when `settled` is set, which takes at most WAIT_S."""

    def __init__(self, settled: asyncio.Event) -> None:
        self.settled = settled


@dataclass(slots=True)
class _CachedHost:
    settled: asyncio.Event
    ips: tuple[Ip, ...] = ()
    expires_s: float = 0.0
    lookup: asyncio.Task[None] | None = None


class HostCache:
    def __init__(self, servers: Iterable[str] = ()) -> None:
        """`servers` are the addresses of the nodes' DNS ports."""
        hosts = (split_address(server)[0] for server in servers)
        self._servers = [host for host in hosts if not is_loopback(host)]
        self._entries: dict[str, _CachedHost] = {}
        """The one that was used last comes last."""
        self._threads = asyncio.Semaphore(THREADS_MAX)

    def get(self, hosts: list[str]) -> list[Ip]:
        """The addresses of those hosts that resolve. Raises LookupPending."""
        entries = [self._entry(host) for host in hosts]
        for entry in entries:
            if not entry.settled.is_set():
                raise LookupPending(entry.settled)
        return [ip for entry in entries for ip in entry.ips]

    def close(self) -> None:
        for entry in self._entries.values():
            if entry.lookup is not None:
                entry.lookup.cancel()

    def _entry(self, host: str) -> _CachedHost:
        loop = asyncio.get_running_loop()
        entry = self._entries.pop(host) if host in self._entries else _CachedHost(asyncio.Event())
        self._entries[host] = entry
        if len(self._entries) > NAMES_MAX:
            oldest = self._entries.pop(next(iter(self._entries)))
            if oldest.lookup is not None:
                oldest.lookup.cancel()
        if entry.lookup is None and loop.time() >= entry.expires_s:
            entry.settled = asyncio.Event()
            loop.call_later(WAIT_S, entry.settled.set)
            entry.lookup = loop.create_task(self._refresh(host, entry))
        return entry

    async def _refresh(self, host: str, entry: _CachedHost) -> None:
        loop = asyncio.get_running_loop()

        def look_up() -> tuple[Ip, ...] | None:
            ips = _resolve(host)
            if ips and self._servers and not is_loopback(host):
                # On Debian, a machine's own name has a loopback address.
                ips = tuple(ip for ip in ips if not ip.is_loopback) or _own_address(self._servers)
            return ips

        await self._threads.acquire()
        # In the loop's own threads, a hung resolver would delay connections to other nodes.
        lookup = loop.run_in_executor(background, look_up)
        lookup.add_done_callback(lambda _: self._threads.release())
        if (ips := await asyncio.shield(lookup)) is not None:
            entry.ips = ips
        entry.lookup, entry.expires_s = None, loop.time() + FRESH_S
        entry.settled.set()


def _own_address(servers: list[str]) -> tuple[Ip, ...]:
    """This machine's address on the route to the DNS servers, if it has one. Sends nothing."""
    for host in (*servers, BEYOND_GATEWAY):
        for ip in _resolve(host) or ():
            family = socket.AF_INET if ip.version == 4 else socket.AF_INET6
            with suppress(OSError), socket.socket(family, socket.SOCK_DGRAM) as route:
                route.connect((str(ip), 1))
                if (own := parse_ip(route.getsockname()[0])) and not own.is_loopback:
                    return (own,)
    return ()


def _resolve(host: str) -> tuple[Ip, ...] | None:
    """None if the resolver has failed, as opposed to knowing no address."""
    try:
        found = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
    except (OSError, ValueError) as error:
        return () if error.args[0] in (socket.EAI_NONAME, socket.EAI_NODATA) else None
    ips = dict.fromkeys(parse_ip(str(entry[4][0])) for entry in found)
    return tuple(ip for ip in ips if ip)[:ADDRESSES_MAX]
