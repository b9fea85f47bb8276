"""Parses the network addresses that callers supply and a node connects to."""

import re
from ipaddress import IPv6Address
from typing import Final

_LABEL: Final = re.compile(r"\w[\w-]*")


def split_address(address: str) -> tuple[str, int]:
    """Host (without brackets) and port. Raises ValueError unless a resolver would accept them."""
    host, _, port = address.rpartition(":")
    host = host.strip("[]")
    if not (port.isascii() and port.isdecimal() and 0 < int(port) < 65536):
        raise ValueError("the port must be 1 to 65535")
    if ":" in host:
        IPv6Address(host)
    elif not all(_LABEL.fullmatch(label) for label in host.removesuffix(".").split(".")):
        raise ValueError("invalid host name")
    host.encode("idna")  # As `getaddrinfo` does. UnicodeError is a ValueError.
    return host, int(port)
