"""Compares host names and addresses with the names in a certificate."""

import ipaddress
from collections.abc import Iterable
from typing import Final

CLIENT_URI: Final = "coord:client:"
"""Prefix of a client's name in its certificate, so that it cannot be taken for a node's."""


def covers(cert_names: Iterable[str], host: str) -> bool:
    """As a TLS client decides it: case is ignored, and a wildcard stands for one label."""
    names = {name.lower() for name in cert_names}
    try:
        return str(ipaddress.ip_address(host)) in names
    except ValueError:
        host = host.lower().removesuffix(".")
        return host in names or wildcard_for(host) in names


def wildcard_for(host: str) -> str | None:
    """The wildcard name that covers `host`. OpenSSL allows none directly below a top-level
    domain."""
    domain = host.lower().partition(".")[2]
    return f"*.{domain}" if "." in domain else None


def identifies_node(cert_names: Iterable[str], node: str, node_wildcard: str | None) -> bool:
    """Whether the holder of a certificate may act as `node`.

    The only wildcard that counts is `node_wildcard`, the one by which this node's own certificate
    names it. Any other may be held by every web server of a company.
    """
    return covers(
        (name for name in cert_names if "*" not in name or name.lower() == node_wildcard), node
    )
