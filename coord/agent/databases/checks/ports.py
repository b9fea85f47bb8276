"""Finds out whether a database server that is about to start can listen at the member's address.

PostgreSQL starts as long as it gets any one of its addresses, and never tries the others again.
"""

import errno
import socket
from contextlib import suppress

from coord.agent.databases.settings import Database
from coord.net.addresses import join_address


def why_cannot_listen(settings: Database) -> str:
    """Empty if it can, or if that is unknown. Blocks while names are resolved."""
    names = (name.strip().strip('"') for name in settings.listen.split(","))
    listen = {address for name in names for address in _resolve(name)}
    own = _resolve(settings.host)
    needed = listen & (own | {"::" if ":" in one else "0.0.0.0" for one in own})
    errors = {address: _bind(address, settings.port) for address in sorted(needed or listen)}
    if errno.EADDRINUSE in errors.values():
        return (
            f"port {settings.port} is in use by another process; find that with `ss -tanp` and "
            f"stop it, or change [member] address"
        )
    if set(errors.values()) == {errno.EADDRNOTAVAIL}:
        return (
            f"the server cannot listen on {join_address(min(errors), settings.port)}, because this "
            f"host lacks that address; add it, or correct listen"
        )
    return ""


def _resolve(name: str) -> set[str]:
    if name == "*":
        return {"0.0.0.0", "::"}
    with suppress(OSError, ValueError):
        found = socket.getaddrinfo(name.strip("[]"), 0, type=socket.SOCK_STREAM)
        return {str(address[0]) for *_, address in found}
    return set()


def _bind(address: str, port: int) -> int | None:
    """Returns the error number."""
    try:
        with socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET) as probe:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            if ":" in address:
                probe.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
            probe.bind((address, port))
    except OSError as error:
        return error.errno
    return None
