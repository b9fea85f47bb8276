"""The closed union of everything that may enter the log.

Time stamps and random numbers come WITH a command: applying it reads no clock and rolls no dice.
`request_id` names the asker's wish: the same id applied twice has one effect and one answer.
"""

from dataclasses import dataclass
from typing import TypeAlias

from coord.core.ids import (
    GroupName,
    Handle,
    LogIndex,
    MemberId,
    SlotIndex,
    Term,
    WallMs,
)
from coord.core.nodes import Roster
from coord.core.schedule import Appointment
from coord.core.state import Cause, Group, GroupSpec, Lineage, Opening, Settings, Verdict


@dataclass(frozen=True, slots=True, kw_only=True)
class Found:
    """The cluster's first command: what all nodes agree on from now on. Applied again, it only adds
    groups that no configuration has named before."""

    settings: Settings
    groups: tuple[Group, ...] = ()
    at_ms: WallMs = WallMs(0)


@dataclass(frozen=True, slots=True, kw_only=True)
class Barrier:
    """Changes nothing. Whoever sees it applied has seen all that was committed before it was asked
    for: this is how linearizable reads are made."""

    tokens: tuple[int, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class Open:
    """A member asks for a session."""

    request_id: str
    opening: Opening
    at_ms: WallMs = WallMs(0)


@dataclass(frozen=True, slots=True, kw_only=True)
class Taken:
    """A new owner confirmed its term; measured by the leader."""

    handle: Handle
    slot: SlotIndex
    term: Term
    delay_ms: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Progress:
    """The new `Group.progress` of this session's group."""

    handle: Handle
    progress: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Renew:
    """The heartbeats of one window, from all nodes. `handles[i]` goes with `sequences[i]`."""

    handles: tuple[Handle, ...] = ()
    sequences: tuple[int, ...] = ()
    taken: tuple[Taken, ...] = ()
    progress: tuple[Progress, ...] = ()
    """From feature level 3."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Ending:
    """Ends a session, and with it its ownership of every slot."""

    handle: Handle
    cause: Cause
    renewed_index: LogIndex = LogIndex(0)
    """For EXPIRED: the session's newest renewal as judged. If it has been renewed since, nothing
    happens: this compare-and-set is what makes an expiry safe, whoever proposes it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Release:
    """The owner gave up one slot (its session goes on). Counts only for the term it names."""

    handle: Handle
    slot: SlotIndex
    term: Term


@dataclass(frozen=True, slots=True, kw_only=True)
class SetHeirs:
    """The owner of a slot says which data its group has, and who may follow it (`Group.heirs`).
    Counts only while it owns the slot under the term that it names: a late word of an owner before
    changes nothing."""

    request_id: str
    group: GroupName
    slot: SlotIndex
    term: Term
    data: str = ""
    heirs: tuple[MemberId, ...] = ()
    lineage: Lineage | None = None
    """None clears the record: an owner that does not maintain it makes it obsolete."""
    replaces_data: str = ""
    """The group's present identifier, to change it. Both fields need feature level 3."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Grant:
    """Gives a slot to a session, if the slot still is as it was judged."""

    group: GroupName
    slot: SlotIndex
    judged_term: Term
    judged_owner: Handle
    """NOBODY, or the owner that this same entry ends or releases."""
    to: Handle
    forced: bool = False
    """An operator named this member although it is drained or `nofailover`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Reasoning:
    """Why a group's slots move in this entry: recorded with the transition."""

    group: GroupName
    cause: Cause
    detect_ms: int = 0
    decide_ms: int = 0
    evidence: str = ""
    actor: str = ""
    verdicts: tuple[Verdict, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class Transfer:
    """Ending the old owner and the new owner's grant, in ONE entry.

    A member's goodbye or release reaches the leader without grants; the leader's planner adds them.
    """

    request_id: str = ""
    endings: tuple[Ending, ...] = ()
    releases: tuple[Release, ...] = ()
    grants: tuple[Grant, ...] = ()
    reasons: tuple[Reasoning, ...] = ()
    at_ms: WallMs = WallMs(0)


@dataclass(frozen=True, slots=True, kw_only=True)
class AskedRelease:
    group: GroupName
    slot: SlotIndex
    term: Term
    """The term that the owner shall give up; another one: nothing happens."""
    to: MemberId = MemberId("")


@dataclass(frozen=True, slots=True, kw_only=True)
class AskRelease:
    """Asks live owners to give slots up: switchover, drain, rebalance, failback."""

    request_id: str = ""
    asked: tuple[AskedRelease, ...] = ()
    cause: Cause = Cause.SWITCHOVER
    reason: str = ""
    actor: str = ""
    forced: bool = False
    cancel: bool = False
    """Take the request back instead (the target is gone, the operator changed their mind)."""
    at_ms: WallMs = WallMs(0)


@dataclass(frozen=True, slots=True, kw_only=True)
class Refuse:
    """Refuses a session's renewals from now on; it ends with its lease, and loses ALL its slots."""

    handle: Handle
    reason: str
    request_id: str = ""
    actor: str = ""
    at_ms: WallMs = WallMs(0)


@dataclass(frozen=True, slots=True, kw_only=True)
class PutGroup:
    """Creates a group (generation 0) or changes the spec of generation N."""

    request_id: str
    name: GroupName
    spec: GroupSpec
    generation: int = 0
    actor: str = ""
    at_ms: WallMs = WallMs(0)


@dataclass(frozen=True, slots=True, kw_only=True)
class DeleteGroup:
    request_id: str
    name: GroupName
    actor: str = ""
    at_ms: WallMs = WallMs(0)


@dataclass(frozen=True, slots=True, kw_only=True)
class SetPause:
    request_id: str
    group: GroupName
    paused: bool
    reason: str = ""
    until_ms: WallMs = WallMs(0)
    actor: str = ""
    at_ms: WallMs = WallMs(0)


@dataclass(frozen=True, slots=True, kw_only=True)
class SetDrain:
    """Keeps slots away from one member (group and member given) or from a place (place given, such
    as "zone:b" or "region:eu"). Moving what is there already is the planner's work."""

    request_id: str
    group: GroupName = GroupName("")
    member: MemberId = MemberId("")
    place: str = ""
    drained: bool = True
    reason: str = ""
    actor: str = ""
    at_ms: WallMs = WallMs(0)


@dataclass(frozen=True, slots=True, kw_only=True)
class RemoveMember:
    """Forgets a member id. A live session is refused first; the name is free when it has ended."""

    request_id: str
    group: GroupName
    member: MemberId
    actor: str = ""
    at_ms: WallMs = WallMs(0)


@dataclass(frozen=True, slots=True, kw_only=True)
class Note:
    """Writes a line into the audit log and changes nothing else (a drill and how it went)."""

    request_id: str
    actor: str = ""
    action: str = ""
    target: str = ""
    outcome: str = ""
    at_ms: WallMs = WallMs(0)


@dataclass(frozen=True, slots=True, kw_only=True)
class PutAppointment:
    """Something is to be done later. Its id is made of this entry's index."""

    request_id: str
    appointment: Appointment
    at_ms: WallMs = WallMs(0)


@dataclass(frozen=True, slots=True, kw_only=True)
class KeepAppointment:
    """A leader begins what is due, or tells how it went. Counts only for the time that it names: so
    only one leader begins."""

    request_id: str
    id: str
    due_ms: WallMs
    outcome: str = ""
    """Empty: it begins now."""
    next_ms: WallMs = WallMs(0)
    """When it is due again; 0: it is over and done with."""
    at_ms: WallMs = WallMs(0)


@dataclass(frozen=True, slots=True, kw_only=True)
class DropAppointment:
    request_id: str
    id: str
    actor: str = ""
    at_ms: WallMs = WallMs(0)


@dataclass(frozen=True, slots=True, kw_only=True)
class EndQuiet:
    """A leader has waited for `State.quiet_ms`, from the beginning of its leadership: slots may be
    granted again after a restore."""

    at_ms: WallMs = WallMs(0)


@dataclass(frozen=True, slots=True, kw_only=True)
class SetNodes:
    """The cluster's nodes are these from now on. The engine lets it into the log only if it may
    follow the list before, and goes by it from that moment: see `coord.engine.raft.membership`."""

    request_id: str
    roster: Roster
    action: str = ""
    """What the operator did, for the audit log."""
    target: str = ""
    actor: str = ""
    at_ms: WallMs = WallMs(0)


@dataclass(frozen=True, slots=True, kw_only=True)
class RaiseLevel:
    """Every node supports this feature level: later entries are applied by its rules."""

    level: int


Command: TypeAlias = (
    Found
    | Barrier
    | Open
    | Renew
    | Transfer
    | AskRelease
    | Refuse
    | PutGroup
    | DeleteGroup
    | SetPause
    | SetDrain
    | RemoveMember
    | Note
    | PutAppointment
    | KeepAppointment
    | DropAppointment
    | EndQuiet
    | SetHeirs
    | SetNodes
    | RaiseLevel
)
