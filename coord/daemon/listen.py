"""Chooses the IP addresses that a node's ports bind, and checks that they can be bound.

Names are resolved once, here, so that all ports treat them alike, and so that `insecure = true` and
the log go by the addresses that are bound.
"""

import asyncio
import errno
import logging
import socket
import sys
from contextlib import suppress
from dataclasses import dataclass

from coord.config.schema import Config, NodeConfig
from coord.errors import ConfigError, CoordError, Unavailable
from coord.net import sockets
from coord.net.addresses import is_loopback, join_address, parse_ip, split_address
from coord.net.sockets import ALL_INTERFACES

log = logging.getLogger("coord.daemon")

_IPV6_ADDR_PREFERENCES, _PREFER_STABLE = 72, 2
"""From linux/in6.h, where the second is IPV6_PREFER_SRC_PUBLIC."""


@dataclass(frozen=True, slots=True)
class Binding:
    """Where one port listens."""

    ips: tuple[str, ...]
    """IP addresses, or only ALL_INTERFACES."""
    number: int

    @property
    def address(self) -> str:
        """The first one, as host:port."""
        return join_address(self.ips[0], self.number)

    def __str__(self) -> str:
        ips = (sockets.wildcard() if ip == ALL_INTERFACES else ip for ip in self.ips)
        return ",".join(join_address(ip, self.number) for ip in ips)


async def choose_bindings(config: Config, node: NodeConfig) -> dict[str, Binding]:
    """The binding of each port that the node serves, by the port's key.

    Raises Unavailable if an address may become usable later, and ConfigError if it will not.
    """
    if conflict := node.listen_conflict():
        raise ConfigError(f"node {node.name}: {conflict[0]} {conflict[1]}")
    bindings: dict[str, Binding] = {}
    warnings: dict[str, None] = {}
    for port in node.ports:
        host, number = node.listen_address(port)
        try:
            ips = await _local_addresses(host, warnings)
            is_name = parse_ip(host) is None and not is_loopback(host)
            if is_name and all(map(is_loopback, ips)) and not node.listen.applies_to(port):
                ips += await _reachable_addresses(config, node, host, ips, warnings)
            _check_exposure(config, node, port, ips)
            _try_binding(port, ips, number)
        except OSError as error:
            raise _bind_error(node, port, error) from error
        bindings[port] = Binding(tuple(ips), number)
    for warning in warnings:
        log.warning("check the listen address", extra={"why": warning})
    return bindings


async def _local_addresses(host: str, warnings: dict[str, None]) -> list[str]:
    """The host's addresses that this machine has. Raises OSError if there is none."""
    resolved = await sockets.resolve(host)
    local = [ip for ip in resolved if _is_local(ip)]
    if not local:
        raise OSError(errno.EADDRNOTAVAIL, f"this machine does not have {' or '.join(resolved)}")
    for ip in resolved:
        if ip not in local and not is_loopback(ip):
            warnings[f"{host} also resolves to {ip}, which this machine does not have"] = None
    return local


def _is_local(ip: str) -> bool:
    try:
        sockets.bind(ip, 0, socket.SOCK_DGRAM).close()
    except OSError as error:
        if error.errno in sockets.NOT_LOCAL:
            return False
        raise
    return True


async def _reachable_addresses(
    config: Config, node: NodeConfig, host: str, loopback: list[str], warnings: dict[str, None]
) -> list[str]:
    """Further addresses for an advertised name that resolves only to loopback on this machine, as
    Debian and cloud-init arrange for the machine's own name.

    They are the addresses from which this machine reaches the other nodes, so no port is opened
    to another network than the cluster's. Without TLS, a public address is never chosen.
    """
    problem = f"{host} resolves to {', '.join(loopback)} on this machine"
    remedy = (
        f'set listen to an IP address of this machine, or to "*", in the [[node]] section of '
        f"{node.name}, or correct /etc/hosts"
    )
    others = {split_address(other.peer)[0] for other in config.nodes if other.name != node.name}
    routes = await asyncio.gather(*map(_source_addresses, sorted(others)))
    if others and not any(routes):
        raise Unavailable(
            f"{problem}, and no other node has an address and a route yet. If that lasts, {remedy}"
        )
    sources = dict.fromkeys(ip for route in routes for ip in route if not is_loopback(ip))
    chosen = [ip for ip in sources if not (config.security.insecure and _is_public(ip))]
    if chosen:
        outcome = (
            f"so the node also listens on {', '.join(chosen)}, from which it reaches the other "
            f"nodes. To choose the address yourself"
        )
    else:
        outcome = "so other machines cannot connect to this node. If they should"
    warnings[f"{problem}, {outcome}, {remedy}"] = None
    return chosen


async def _source_addresses(host: str) -> list[str]:
    """This machine's addresses on its routes to `host`. Connecting a UDP socket sends nothing."""
    sources = []
    with suppress(OSError):
        for ip in await sockets.resolve(host):
            family = socket.AF_INET6 if ":" in ip else socket.AF_INET
            with suppress(OSError), socket.socket(family, socket.SOCK_DGRAM) as probe:
                if family == socket.AF_INET6 and sys.platform == "linux":
                    # A temporary address (RFC 8981) is not in DNS, and expires.
                    probe.setsockopt(socket.IPPROTO_IPV6, _IPV6_ADDR_PREFERENCES, _PREFER_STABLE)
                probe.connect((ip, 1))
                sources.append(sockets.bound_ip(probe))
    return sources


def _is_public(ip: str) -> bool:
    parsed = parse_ip(ip)
    return parsed is None or parsed.is_global


def _check_exposure(config: Config, node: NodeConfig, port: str, ips: list[str]) -> None:
    """DNS is exempt: it is read-only, and has no authentication with certificates either."""
    exposed = [ip for ip in ips if not is_loopback(ip)]
    if config.security.loopback_only and port != "dns" and exposed:
        where = "all interfaces" if exposed[0] == ALL_INTERFACES else exposed[0]
        raise ConfigError(
            f"insecure = true is for loopback only, but the {port} port of node {node.name} would "
            f"listen on {where}, where anyone could move primaries. Listen on 127.0.0.1, use "
            f'certificates, or on a private network set insecure = "really"'
        )


def _try_binding(port: str, ips: list[str], number: int) -> None:
    """gRPC cannot take over a socket, and does not tell why it could not bind."""
    for kind in (socket.SOCK_STREAM, socket.SOCK_DGRAM) if port == "dns" else (socket.SOCK_STREAM,):
        for ip in ips:
            sockets.bind(ip, number, kind).close()


def _bind_error(node: NodeConfig, port: str, error: OSError) -> CoordError:
    address = join_address(*node.listen_address(port))
    problem = f"node {node.name} cannot listen on {address} ({port}): {error.strerror or error}"
    if isinstance(error, socket.gaierror):
        return Unavailable(f'{problem}. Check the host name, or set listen = "*" for this node')
    if error.errno in sockets.NOT_LOCAL:
        return Unavailable(
            f"{problem}. Check the address with `ip address`. Behind NAT or in a container, set "
            f'listen = "*" for this node'
        )
    if error.errno == errno.EADDRINUSE:
        return Unavailable(
            f"{problem}. Find the process that has the port with `ss -ltunp`, or choose another one"
        )
    if error.errno in (errno.EACCES, errno.EPERM):
        return ConfigError(
            f"{problem}. A port below 1024 needs CAP_NET_BIND_SERVICE; choose a higher one"
        )
    return (ConfigError if error.errno == errno.EINVAL else Unavailable)(problem)
