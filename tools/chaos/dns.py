"""A DNS server for the hosts' names that can be made to stop answering."""

import asyncio
from collections.abc import Mapping
from pathlib import Path

import dns.flags
import dns.message
import dns.rcode
import dns.rrset

from tools.chaos.network import run

PORT = 53
TTL_S = 0
"""No caching, unless a client does it by itself."""


class DnsServer(asyncio.DatagramProtocol):
    def __init__(self, addresses: Mapping[str, str]) -> None:
        self._addresses = addresses
        self._transport: asyncio.DatagramTransport | None = None
        self.silent = False

    async def open(self, folder: Path, address: str) -> None:
        """Listen, and make this the resolver of every process in the mount namespace."""
        loop = asyncio.get_running_loop()
        await loop.create_datagram_endpoint(lambda: self, local_addr=(address, PORT))
        resolver = folder / "resolv.conf"
        resolver.write_text(f"nameserver {address}\n")
        run("mount", "--bind", str(resolver), "/etc/resolv.conf")

    def connection_made(self, transport: asyncio.DatagramTransport) -> None:  # type: ignore[override]
        self._transport = transport

    def datagram_received(self, data: bytes, sender: tuple[str, int]) -> None:
        if self.silent or self._transport is None:
            return
        query = dns.message.from_wire(data)
        answer = dns.message.make_response(query, recursion_available=True)
        (question,) = query.question
        address = self._addresses.get(question.name.to_text(omit_final_dot=True))
        if address is None:
            answer.set_rcode(dns.rcode.NXDOMAIN)
        elif question.rdtype == dns.rdatatype.A:
            answer.answer.append(dns.rrset.from_text(question.name, TTL_S, "IN", "A", address))
        self._transport.sendto(answer.to_wire(), sender)
