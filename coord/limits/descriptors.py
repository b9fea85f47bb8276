"""Divides a node's file descriptors between its storage, its peers and its clients."""

import resource
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from coord.errors import ConfigError

RESERVED: Final = 320
"""Never given to clients: 128 for the peer port, 64 for probes, and 128 for the journal,
snapshots, certificate files and the runtime."""
CLIENTS_MIN: Final = 64
WANTED: Final = 65_536
"""The soft limit is raised to this, if the hard limit allows it."""
API_MAX: Final = 30_000
HTTP_MAX: Final = 512
DNS_MAX: Final = 128


@dataclass(frozen=True, slots=True)
class ConnectionLimits:
    """The most connections that each client port may have open."""

    api: int = API_MAX
    http: int = HTTP_MAX
    dns: int = DNS_MAX


def connection_limits(descriptors: int) -> ConnectionLimits:
    """Splits a limit on open files. Raises ConfigError if it leaves too few for clients."""
    clients = descriptors - RESERVED
    if clients < CLIENTS_MIN:
        raise ConfigError(
            f"the limit on open files is {descriptors}, and a node needs at least "
            f"{RESERVED + CLIENTS_MIN}; raise it with `ulimit -n {WANTED}` or "
            f"LimitNOFILE={WANTED} in the systemd unit"
        )
    http, dns = min(HTTP_MAX, clients // 8), min(DNS_MAX, clients // 16)
    return ConnectionLimits(api=min(API_MAX, clients - http - dns), http=http, dns=dns)


def raise_descriptor_limit() -> int:
    """Raises this process's soft limit on open files towards `WANTED`. Returns the new limit."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft == resource.RLIM_INFINITY:
        return WANTED
    wanted = WANTED if hard == resource.RLIM_INFINITY else min(WANTED, hard)
    if soft < wanted:
        with suppress(ValueError, OSError):  # The kernel may have a lower limit of its own.
            resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))
    return resource.getrlimit(resource.RLIMIT_NOFILE)[0]
