"""coord: exactly one primary, always.

Nodes agree through Raft on who is primary of what; services keep their role by heartbeats, each
under a term that only grows, and stop by themselves when nobody has confirmed them for the length
of a lease. So a failover needs neither luck nor a working network to the one that failed.

    async with coord.Member("payments", "gateway-1") as member:
        if member.is_primary(): ...

The rooms, and who may know whom (downwards only):

    cli                                   coordctl
    sim                                   the whole cluster on simulated clocks, links and disks
    daemon | agent                        coordd, coord-agent
    sync                                  the SDK for programs without asyncio
    server | web | client | fencing       gRPC, HTTP, the SDK, guards for the protected resource
    node                                  heartbeats gathered, entries applied, answers given
    engine                                agreeing on order: Raft
    config | wire                         settings; records <-> protobuf
    api | store                           generated: the public contract; what is on disk
    limits                                admission control
    system                                clocks, dice, disks of this machine
    core                                  THE RULES: pure
    ports, errors

Read `core` to see why there is never a second primary, `client/session.py` for the member's half of
it.
"""

from importlib import import_module
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from coord import fencing as fencing
    from coord import sync as sync
    from coord.client.aio import Client as Client
    from coord.client.aio import Member as Member
    from coord.client.channel import Tls as Tls
    from coord.client.records import Change as Change
    from coord.client.records import Grant as Grant
    from coord.client.records import MemberStatus as MemberStatus
    from coord.client.records import Primary as Primary
    from coord.client.shared_connection import SharedConnection as SharedConnection
    from coord.core.keys import slot_for as slot_for
    from coord.core.replication import Replication as Replication
    from coord.core.replication import ReplicationState as ReplicationState
    from coord.core.replication import SyncMode as SyncMode

_HOMES = {
    "Change": "coord.client.records",
    "Client": "coord.client.aio",
    "SharedConnection": "coord.client.shared_connection",
    "Member": "coord.client.aio",
    "MemberStatus": "coord.client.records",
    "Primary": "coord.client.records",
    "Replication": "coord.core.replication",
    "ReplicationState": "coord.core.replication",
    "SyncMode": "coord.core.replication",
    "Grant": "coord.client.records",
    "Tls": "coord.client.channel",
    "slot_for": "coord.core.keys",
}
_ROOMS = ("fencing", "sync")

__all__ = [*_HOMES, *_ROOMS]


def __getattr__(name: str) -> Any:
    """Loads the SDK when it is first used: the programs import `coord` too, need no SDK, and must
    set gRPC up before it is loaded."""
    if name in _HOMES:
        return getattr(import_module(_HOMES[name]), name)
    if name in _ROOMS:
        return import_module(f"coord.{name}")
    raise AttributeError(f"module 'coord' has no attribute '{name}'")
