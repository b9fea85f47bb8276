"""Tells the neighbours that an address is on this host, or they keep sending to the old one."""

import socket
import struct
from typing import Final

from coord.agent.virtual_ip.interface import Interface, read_sysctl, run
from coord.errors import Unavailable

NEIGHBOUR_ADVERTISEMENT: Final = 136
ROUTER, OVERRIDE = 0x80, 0x20
TARGET_ADDRESS_OPTION: Final = b"\x02\x01"
ALL_NODES: Final = "ff02::1"


async def announce(interface: Interface) -> None:
    """Sends one announcement. May take a second. Raises Unavailable."""
    virtual = interface.virtual
    if not interface.has_neighbours:
        return
    if virtual.address.version == 4:
        await run("arping", "-qU", "-c1", "-w1", "-I", virtual.interface, str(virtual.address.ip))
        return
    try:
        _advertise(interface)
    except OSError as error:
        raise Unavailable(f"cannot send a neighbour advertisement: {error.strerror}") from None


def _advertise(interface: Interface) -> None:
    """Sends an unsolicited neighbour advertisement (RFC 4861, 7.2.6). The kernel sends one itself
    only after duplicate address detection, and only with the setting ndisc_notify."""
    name, address = interface.virtual.interface, interface.virtual.address.ip
    # Without this flag, neighbours would drop a forwarding host from their default routers.
    router = ROUTER if read_sysctl(f"ipv6/conf/{name}/forwarding") == "1" else 0
    # The kernel fills in the checksum.
    message = struct.pack("!B3xB3x16s", NEIGHBOUR_ADVERTISEMENT, router | OVERRIDE, address.packed)
    if interface.ethernet_address:
        message += TARGET_ADDRESS_OPTION + bytes.fromhex(
            interface.ethernet_address.replace(":", "")
        )
    with socket.socket(socket.AF_INET6, socket.SOCK_RAW, socket.IPPROTO_ICMPV6) as sender:
        sender.setblocking(False)
        sender.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_HOPS, 255)
        sender.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_LOOP, 0)
        sender.bind((str(address), 0))
        sender.sendto(message, (ALL_NODES, 0, 0, socket.if_nametoindex(name)))
