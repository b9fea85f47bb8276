"""coord: a failover coordinator that guarantees at most one primary per slot.

The nodes agree through Raft on which member of a group is primary. The primary renews a lease with
heartbeats and holds a term that only increases. It steps down by its own clock when the lease runs
out, so a failover does not need to reach the failed primary.

    async with coord.Member("payments", "gateway-1") as member:
        if member.is_primary(): ...

docs/development/architecture.md shows the layers. Read `core` for the nodes' half of the guarantee,
and `client/lease/tracker.py` for the member's half.
"""

from importlib import import_module
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from coord import client as client
    from coord import config as config
    from coord import daemon as daemon
    from coord import errors as errors
    from coord import fencing, sync, testing
    from coord.client.aio import Client, Member
    from coord.client.callbacks.blocking_calls import run_blocking
    from coord.client.environment import from_environment
    from coord.client.locks.aio import lock
    from coord.client.locks.blocks import LockGrant, current_grant
    from coord.client.records import Change, ConnectionStatus, Grant, MemberStatus, Primary
    from coord.client.shared_connection import SharedConnection
    from coord.client.transport.channel import Tls
    from coord.core.keys import slot_for
    from coord.core.replication import Replication, ReplicationState, SyncMode

__all__ = [
    "Change",
    "Client",
    "ConnectionStatus",
    "Grant",
    "LockGrant",
    "Member",
    "MemberStatus",
    "Primary",
    "Replication",
    "ReplicationState",
    "SharedConnection",
    "SyncMode",
    "Tls",
    "current_grant",
    "fencing",
    "from_environment",
    "lock",
    "run_blocking",
    "slot_for",
    "sync",
    "testing",
]

_DEFINED_IN = {
    "Change": "coord.client.records",
    "Client": "coord.client.aio",
    "ConnectionStatus": "coord.client.records",
    "Grant": "coord.client.records",
    "LockGrant": "coord.client.locks.blocks",
    "Member": "coord.client.aio",
    "MemberStatus": "coord.client.records",
    "Primary": "coord.client.records",
    "Replication": "coord.core.replication",
    "ReplicationState": "coord.core.replication",
    "SharedConnection": "coord.client.shared_connection",
    "SyncMode": "coord.core.replication",
    "Tls": "coord.client.transport.channel",
    "current_grant": "coord.client.locks.blocks",
    "from_environment": "coord.client.environment",
    "lock": "coord.client.locks.aio",
    "run_blocking": "coord.client.callbacks.blocking_calls",
    "slot_for": "coord.core.keys",
}
_SUBMODULES = ("client", "config", "daemon", "errors", "fencing", "sync", "testing")
"""Those that `__all__` lacks would replace a program's own names in `from coord import *`."""


def __dir__() -> list[str]:
    return sorted({*__all__, *_SUBMODULES, *(name for name in globals() if name.startswith("__"))})


if not TYPE_CHECKING:  # Type checkers would accept every name.

    def __getattr__(name: str) -> object:
        """Imports the SDK on first use. coord's own programs import this package too: they do not
        need the SDK, and must configure gRPC before it is loaded."""
        if name in _DEFINED_IN:
            return getattr(import_module(_DEFINED_IN[name]), name)
        if name in _SUBMODULES:
            return import_module(f"coord.{name}")
        raise AttributeError(f"module 'coord' has no attribute '{name}'")
