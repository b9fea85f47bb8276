"""Hosts as loopback addresses in a private network, where one can vanish without a reply."""

import ctypes
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from coord.errors import Unavailable
from tools.chaos.network import run

CLONE_NEWNET = 0x40000000
SINK = "sink"
"""A TUN device that nobody reads."""


def address_of(number: int) -> str:
    return f"127.0.0.{11 + number}"


def enter_private_network() -> None:
    """Move this thread, and the threads and processes that it starts, to a new namespace."""
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNET):
        cause = os.strerror(ctypes.get_errno())
        raise Unavailable(f"cannot create a network namespace: {cause}; run this as root")
    for command in ("link set lo up", f"tuntap add dev {SINK} mode tun", f"link set {SINK} up"):
        run("ip", *command.split())
    Path(f"/proc/sys/net/ipv4/conf/{SINK}/route_localnet").write_text("1")


@contextmanager
def unreachable(address: str) -> Iterator[None]:
    """Drop all packets to and from the address, on open connections too."""
    route = (f"{address}/32", "dev", SINK, "table", "local")
    run("ip", "route", "add", *route)
    try:
        yield
    finally:
        run("ip", "route", "del", *route)
