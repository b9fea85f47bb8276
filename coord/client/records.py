"""The values that the SDK returns, and their conversion from protobuf."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Literal, TypeAlias

from coord.api.v1 import discovery_pb2, types_pb2
from coord.core.replication import Replication
from coord.wire.replication import decode_replication

Health: TypeAlias = Literal["healthy", "degraded", "failed"]
PROMOTED = "promoted: "
"""Begins the log line of a promotion. A restore searches the logs of every release for it."""


@dataclass(frozen=True, slots=True)
class Grant:
    """A member's ownership of one slot under one term. `term` is the fencing token: pass it with
    every write (see `coord.fencing`)."""

    group: str
    slot: int
    term: int
    why: str = field(default="", compare=False)
    """In `on_demote` and `on_at_risk`: why the role has ended or is at risk, as text for a log."""


@dataclass(frozen=True, slots=True)
class Primary:
    """The owner of a slot. Comparisons ignore `state` and `state_detail`."""

    member: str
    address: str
    term: int
    slot: int = 0
    state: str = field(default="", compare=False, repr=False)
    """"starting": it cannot do the work yet. "serving": send callers to it. "draining": it was
    asked to hand the slot over. "failing": it can no longer do the work. Empty from
    `Member.primary`, because members are not told."""
    state_detail: str = field(default="", compare=False, repr=False)
    """Why it is starting or failing, in its own words."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberStatus:
    """A member as the coordinator sees it."""

    member: str
    role: str
    """"primary", "standby", or "" without a live session."""
    state: str
    """"live": it has a session. "queued": its next session is waiting for that one to end.
    "refused": its session is no longer renewed. "left": it closed its session or was removed.
    "lost": its session ended in another way."""
    address: str = ""
    zone: str = ""
    region: str = ""
    health: Health = "healthy"
    detail: str = ""
    progress: int | None = None
    slots: tuple[int, ...] = ()
    drained: str = ""
    """Why the member is drained; empty if it is not."""
    replication: Replication | None = None
    unfit: str = ""
    """Why this standby should get no client traffic; empty if it may."""
    nofailover: bool = False
    preference: int = 0
    """In a database group, how well this standby would suit as the next primary if it were
    promotable. Higher is better; 0: it could not take over, or the nodes do not say."""
    switchover_target: bool = False
    """A planned move to this standby is waiting or has begun."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Change:
    """The state of a group as of log index `index`."""

    group: str
    index: int
    primaries: Mapping[int, Primary] = field(default_factory=dict)
    """Slot -> owner; slots without one are missing."""
    transitions: tuple[types_pb2.Transition, ...] = ()
    """The ownership changes that led to this state, with causes and delays, as protobuf
    messages."""
    deleted: bool = False

    def primary(self, slot: int = 0) -> Primary | None:
        """The slot's owner, or None if it has none."""
        return self.primaries.get(slot)


@dataclass(frozen=True, slots=True)
class ConnectionStatus:
    """Whether a member is in contact with the cluster. Its role is a separate matter: a primary
    that is reconnecting stays primary until its lease ends."""

    state: Literal["joining", "connected", "reconnecting", "closed"]
    """"joining": it has had no session yet. "connected": the cluster renews its session.
    "reconnecting": it has lost its connection or its session. "closed": it is not running."""
    cause: str = ""
    """The latest reason why it is not connected, as text for people. Empty while it is."""


HEALTH: dict[Health, types_pb2.Health] = {
    "healthy": types_pb2.HEALTH_HEALTHY,
    "degraded": types_pb2.HEALTH_DEGRADED,
    "failed": types_pb2.HEALTH_FAILED,
}
_HEALTH_NAMES = {value: name for name, value in HEALTH.items()}
_ROLE_NAMES = {types_pb2.ROLE_PRIMARY: "primary", types_pb2.ROLE_STANDBY: "standby"}


def primary_from_proto(slot: types_pb2.Slot) -> Primary | None:
    if not slot.owner:
        return None
    return Primary(
        slot.owner, slot.owner_address, slot.term, slot.index, slot.state, slot.state_detail
    )


def member_from_proto(member: types_pb2.Member) -> MemberStatus:
    return MemberStatus(
        member=member.id,
        role=_ROLE_NAMES.get(member.role, ""),
        state=member.state,
        address=member.address,
        zone=member.zone,
        region=member.region,
        health=_HEALTH_NAMES.get(member.health, "healthy"),
        detail=member.detail,
        progress=member.progress if member.HasField("progress") else None,
        slots=tuple(member.slots),
        drained=member.drained,
        replication=decode_replication(member.replication),
        unfit=member.unfit,
        nofailover=member.nofailover,
        preference=member.preference,
        switchover_target=member.switchover_target,
    )


def change_from_proto(group: types_pb2.Group, response: discovery_pb2.WatchResponse) -> Change:
    primaries = (primary_from_proto(slot) for slot in group.slots)
    return Change(
        group=group.name,
        index=response.index,
        primaries={primary.slot: primary for primary in primaries if primary},
        transitions=tuple(one for one in response.transitions if one.group == group.name),
    )
