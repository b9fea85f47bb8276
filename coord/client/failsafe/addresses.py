"""Decides where a member listens for the other members, and which address it gives them."""

import socket
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass

from coord.errors import InvalidArgument
from coord.net.addresses import is_loopback, parse_listen, split_host_port
from coord.net.sockets import ALL_INTERFACES, bound_ip, resolve, wildcard

LENGTH_MAX = 190
"""With a port added, the address must fit a node's limit for text. It would end the stream."""


@dataclass(frozen=True, slots=True)
class FailsafeAddresses:
    """The options `failsafe_address` and `failsafe_listen`. Each is HOST, HOST:PORT or empty.
    Raises InvalidArgument."""

    advertised: str = ""
    listen: str = ""

    def __post_init__(self) -> None:
        host, _ = _parse("failsafe_address", self.advertised)
        _parse("failsafe_listen", self.listen)
        if host == ALL_INTERFACES:
            raise InvalidArgument(
                f"failsafe_address is where other members connect to, so it cannot be "
                f"'{self.advertised}': pass that as failsafe_listen"
            )

    async def choose(self, nodes: Iterable[str]) -> "AddressChoice":
        """Raises OSError."""
        host, port = _parse("failsafe_address", self.advertised)
        listen_host, listen_port = _parse("failsafe_listen", self.listen)
        if listen_host == ALL_INTERFACES:
            host, listen_host = host or await _local_ip(nodes), wildcard()
        else:
            host = host or listen_host or await _local_ip(nodes)
            # gRPC cannot share credentials that change between several sockets.
            listen_host = (await resolve(listen_host or host))[0]
        return AddressChoice(host, port or 0, listen_host, listen_port or port or 0)


@dataclass(frozen=True, slots=True)
class AddressChoice:
    host: str
    port: int
    """0: the port that is bound."""
    listen_host: str
    listen_port: int
    """0: any free port."""


def _parse(option: str, text: str) -> tuple[str, int | None]:
    if not isinstance(text, str) or len(text) > LENGTH_MAX:
        raise InvalidArgument(
            f"{option} must be a string of at most {LENGTH_MAX} characters, such as '10.0.0.1:7301'"
        )
    try:
        return parse_listen(text) if text else ("", None)
    except ValueError as error:
        raise InvalidArgument(f"{option}: {error}") from None


async def _local_ip(nodes: Iterable[str]) -> str:
    """This host's address on the route to the nodes. Loopback only if no node is elsewhere."""
    found = ""
    for node in nodes:
        host, _ = split_host_port(node.removeprefix("dns:///"))
        with suppress(OSError):
            for ip in await resolve(host):
                family = socket.AF_INET6 if ":" in ip else socket.AF_INET
                with suppress(OSError), socket.socket(family, socket.SOCK_DGRAM) as probe:
                    probe.connect((ip, 9))  # This only looks up the route, and sends nothing.
                    local = bound_ip(probe)
                    if not is_loopback(local):
                        return local
                    found = found or local
    if not found:
        raise OSError("no route to any node; set failsafe_address")
    return found
