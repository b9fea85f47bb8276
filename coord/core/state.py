"""What is replicated: plain records in plain dictionaries.

Records are frozen; `State` is the only thing that changes, and `machine.apply` the only one who
changes it. So a shallow copy of `State` is a consistent picture that another thread may write to
disk while the cluster goes on.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import IntEnum

from coord.core.ids import (
    NOBODY,
    GroupName,
    Handle,
    LogIndex,
    MemberId,
    SessionId,
    SlotIndex,
    Term,
    WallMs,
)
from coord.core.nodes import Roster
from coord.core.schedule import Appointment
from coord.core.spec import Failback as Failback
from coord.core.spec import FailoverMode as FailoverMode
from coord.core.spec import GroupSpec as GroupSpec
from coord.core.spec import ZonePreference as ZonePreference


class Cause(IntEnum):
    """Why a session ended or a slot changed hands."""

    NONE = 0
    EXPIRED = 1
    """No heartbeat was committed for the whole lease."""
    CLOSED = 2
    """The member said goodbye."""
    RELEASED = 3
    """The owner gave the slot up of its own accord."""
    SWITCHOVER = 4
    """An operator asked for it; the old owner released first."""
    WITNESSED = 5
    """The witness on the member's host saw its processes end."""
    ASSERTED = 6
    """An operator declared the old owner dead, in their own name."""
    VACANT = 7
    """The slot had no owner (a new group, or nobody was fit before)."""
    DRAINED = 8
    FAILBACK = 9
    REBALANCED = 10
    UNHEALTHY = 11
    """The owner reported itself failed or degraded while a healthy member stood by."""
    REMOVED = 12
    """The group, slot or member was taken away by an operator."""
    DRILL = 13
    RESTORED = 14
    MANUAL = 15
    """An operator failed the group over by hand."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Settings:
    """What all nodes must agree on. Times in ms."""

    cluster_id: str = ""
    cluster_name: str = ""
    epoch: int = 0
    """Restore epoch: the high bits of every term."""
    lease_default_ms: int = 3000
    lease_max_ms: int = 60_000
    drift_ppm: int = 10_000
    """How far clock RATES may differ, in parts per million (10_000 = 1 %)."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ReleaseRequest:
    """The owner was asked to give the slot up."""

    to: MemberId = MemberId("")
    """Who gets it; empty: whoever ranks first then."""
    cause: Cause = Cause.SWITCHOVER
    forced: bool = False
    """An operator named `to` although it is drained, `nofailover` or failed its checks."""
    reason: str = ""
    actor: str = ""
    asked_index: LogIndex = LogIndex(0)
    """The entry that asked, for whoever reads a snapshot."""
    asked_at_ms: WallMs = WallMs(0)


@dataclass(frozen=True, slots=True, kw_only=True)
class Slot:
    """One unit of authority. `term` is that of the last grant, also while nobody owns the slot."""

    term: Term = Term(0)
    owner: Handle = NOBODY
    last_member: MemberId = MemberId("")
    """Who owned it last (or owns it now)."""
    granted_at_ms: WallMs = WallMs(0)
    vacant_since_ms: WallMs = WallMs(0)
    vacant_cause: Cause = Cause.NONE
    vacant_detect_ms: int = 0
    """If the last owner left without a successor: how long its end took to detect."""
    release: ReleaseRequest | None = None
    vacant_request: ReleaseRequest | None = None
    """The last owner's `release`, kept until the next grant. From feature level 3."""
    forced: bool = field(default=False, repr=False)
    """An operator's failover granted this term. From feature level 3."""

    @property
    def request(self) -> ReleaseRequest | None:
        """The handover that the next grant completes."""
        return self.release or self.vacant_request


@dataclass(frozen=True, slots=True, kw_only=True)
class Session:
    """One life of a member. The lease belongs to it."""

    handle: Handle
    id: SessionId
    group: GroupName
    member: MemberId
    incarnation: str = ""
    address: str = ""
    zone: str = ""
    region: str = ""
    priority: int = 0
    """Higher is preferred."""
    weight: int = 100
    """Active-active: the share of slots, relative to the other members'."""
    capacity: int = 0
    """Active-active: at most so many slots; 0: any number."""
    nofailover: bool = False
    labels: tuple[tuple[str, str], ...] = ()
    witness: str = ""
    """Identity of the agent on the member's host that may report its processes dead."""
    identity: str = ""
    """Who opened it, by certificate or token: nobody else may speak for it. Empty: anybody."""
    drillable: bool = False
    """The member agreed to be killed in drills."""
    ttl_ms: int = 0
    drift_ppm: int = 0
    opened_index: LogIndex = LogIndex(0)
    opened_at_ms: WallMs = WallMs(0)
    refused: str = ""
    """Not empty: renewals are refused for this reason, and the session ends when its lease does."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Opening:
    """What a member says about itself when it asks for a session."""

    id: SessionId
    group: GroupName
    member: MemberId
    incarnation: str = ""
    address: str = ""
    zone: str = ""
    region: str = ""
    priority: int = 0
    weight: int = 100
    capacity: int = 0
    nofailover: bool = False
    labels: tuple[tuple[str, str], ...] = ()
    witness: str = ""
    identity: str = ""
    drillable: bool = False
    resume: SessionId = SessionId(b"")
    """The id of the member's last session, as proof that this is the same member."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Member:
    """What is remembered of a member id, over all its sessions."""

    id: MemberId
    session: Handle = NOBODY
    queued: Opening | None = None
    """Opens in the entry that ends the present session."""
    drained: str = ""
    """Not empty: the operator's reason for keeping slots away from it."""
    last_session: SessionId = SessionId(b"")
    address: str = ""
    zone: str = ""
    region: str = ""
    ended_at_ms: WallMs = WallMs(0)
    ended_cause: Cause = Cause.NONE
    removing: bool = False
    """An operator removed it; it is forgotten when its session has ended."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Pause:
    """No automatic transition meanwhile."""

    reason: str = ""
    actor: str = ""
    since_ms: WallMs = WallMs(0)
    until_ms: WallMs = WallMs(0)
    """0: until an operator resumes the group."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Verdict:
    """What was thought of one candidate, and why: the sentence is shown as it is."""

    member: MemberId
    accepted: bool = False
    reason: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class Move:
    slot: SlotIndex = SlotIndex(0)
    term: Term = Term(0)
    """The new owner's term; 0 when nobody took the slot."""
    old: MemberId = MemberId("")
    new: MemberId = MemberId("")


@dataclass(frozen=True, slots=True, kw_only=True)
class Transition:
    """A committed change of owner, with what is known about why and how fast. Times in ms."""

    index: LogIndex
    group: GroupName
    at_ms: WallMs = WallMs(0)
    cause: Cause = Cause.NONE
    moves: tuple[Move, ...] = ()
    """The first MOVES_TOLD of them."""
    move_count: int = 0
    detect_ms: int = 0
    """From the last heartbeat's arrival (or the request) until the leader acted."""
    decide_ms: int = 0
    """Waiting for a candidate, a hold time, or the old owner's release."""
    acknowledged_ms: int = 0
    """From the decision until the new owner confirmed that it had taken over; 0: not yet."""
    evidence: str = ""
    actor: str = ""
    verdicts: tuple[Verdict, ...] = ()

    @property
    def delay_ms(self) -> int:
        """The whole failover delay, as far as it is known."""
        return self.detect_ms + self.decide_ms + self.acknowledged_ms


@dataclass(frozen=True, slots=True, kw_only=True)
class Lineage:
    """The history of a group's data as its primary recorded it. Only members interpret it."""

    term: Term = Term(0)
    sequence: int = 0
    """Orders the writes of one term."""
    writer: str = ""
    position: str = ""
    confirmed: str = ""
    settled: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class Group:
    name: GroupName
    spec: GroupSpec = field(default_factory=GroupSpec)
    generation: int = 1
    """Grows with every change of the spec; an update names the one it read."""
    slots: tuple[Slot, ...] = (Slot(),)
    pause: Pause | None = None
    deleting: bool = False
    """Owners were asked to release; the name is free when the last one has."""
    data: str = ""
    """Which data the members share (a database's own identifier), as the first primary said."""
    heirs: tuple[MemberId, ...] = ()
    """Who has all that the primary promised to keep, the one who says so first: nobody else may
    follow it. Empty: anybody may. After a restore: UNKNOWN_HEIRS."""
    progress: int = 0
    """With `max_lag`: the last progress that its owners reported; 0: none. From feature level 3."""
    lineage: Lineage | None = field(default=None, repr=False)
    created_at_ms: WallMs = WallMs(0)


@dataclass(frozen=True, slots=True, kw_only=True)
class Outcome:
    """What became of a command, as told to whoever asked (also on a retry)."""

    error: str = ""
    """Empty: done. Else the name of the error's class in `coord.errors`."""
    message: str = ""
    index: LogIndex = LogIndex(0)
    handle: Handle = NOBODY
    term: Term = Term(0)
    generation: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class Audit:
    """One operator action."""

    index: LogIndex
    at_ms: WallMs = WallMs(0)
    actor: str = ""
    action: str = ""
    target: str = ""
    outcome: str = ""
    previous: bytes = b""
    """Digest of the entry before (see `core.audit`): none can be changed or left out unseen."""


GRANT_RULES_LEVEL = 3
"""From this feature level, apply checks capacities and handover targets, and records progress."""
LINEAGE_LEVEL = 3
"""From this feature level, `Group.lineage` and `Slot.forced` are recorded."""
UNKNOWN_HEIRS = (MemberId("(unknown)"),)
"""No member can have this name, so none is promotable until an owner sets the list again. Nodes
and agents of every version read it that way."""
MOVES_RECORDED = 64
"""A transition of a ten-thousand-slot group is recorded by its first moves and their number."""
HISTORY_PER_GROUP = 200
DRILL = "drill"
"""What a `Note` on a drill has as its action."""
DRILLS_KEPT = 100
"""Of each group: two years of weekly ones."""
AUDIT_KEPT = 2000
REQUESTS_KEPT = 10_000
"""Outcomes remembered for retries: at 1,000 commands a second the last ten seconds."""
DEPARTED_KEPT = 256
"""Members without a session that a group remembers, or up to twice as many; the longest gone are
forgotten first."""


@dataclass(slots=True)
class State:
    """Everything that is replicated. Equal logs give equal states, bit for bit."""

    settings: Settings = field(default_factory=Settings)
    applied: LogIndex = LogIndex(0)
    digest: bytes = b""
    """A hash chain over every command and its outcome."""
    highest_term: int = 0
    """The counter part of the highest term ever granted, in any group."""
    last_handle: int = 0
    groups: dict[GroupName, Group] = field(default_factory=dict)
    members: dict[GroupName, Mapping[MemberId, Member]] = field(default_factory=dict)
    """To be changed by `mutable_members` only: pictures share them."""
    sessions: dict[Handle, Session] = field(default_factory=dict)
    """Live ones only."""
    handles: dict[SessionId, Handle] = field(default_factory=dict)
    renewed: dict[Handle, tuple[LogIndex, int]] = field(default_factory=dict)
    """For each live session: log index of its newest renewal, and that heartbeat's sequence."""
    closed_places: dict[str, str] = field(default_factory=dict)
    """"zone:b" or "region:eu" -> why: no slot goes there."""
    history: dict[GroupName, tuple[Transition, ...]] = field(default_factory=dict)
    audit: tuple[Audit, ...] = ()
    requests: dict[str, Outcome] = field(default_factory=dict)
    seeded: tuple[GroupName, ...] = ()
    """Groups that were once made from the nodes' configuration: deleted ones do not come back."""
    drills: dict[GroupName, tuple[Audit, ...]] = field(default_factory=dict)
    """The newest drills of each group: the record must not go when the audit log forgets."""
    appointments: dict[str, Appointment] = field(default_factory=dict)
    """What is to be done later, by id."""
    quiet_ms: int = 0
    """Not 0: restored from a backup. No slot is granted before a leader has waited for so long: the
    lost cluster's primaries may believe in their leases until then."""
    roster: Roster = field(default_factory=Roster)
    """The cluster's nodes, once they have been changed for the first time."""
    feature_level: int = 0
    """The version of the rules that apply follows. 0, meaning the rules of levels 1 and 2, until
    every node supports a higher one (see `RaiseLevel`). It never decreases."""
    unshared: dict[GroupName, dict[MemberId, Member]] = field(
        default_factory=dict, compare=False, repr=False
    )
    """Those of `members` that no picture has."""

    def mutable_members(self, group: GroupName) -> dict[MemberId, Member]:
        """The group's members, for an entry that is being applied. An empty group is made."""
        own = self.unshared.get(group)
        if own is None or own is not self.members.get(group):
            own = dict(self.members.get(group, {}))
            self.members[group] = self.unshared[group] = own
        return own

    def copy(self) -> "State":
        """A picture that stays as it is: the records are shared, the containers new. Only the
        members of ten thousand groups would take longer to copy than a node may stand still: each
        group's are copied when it changes for the first time after this."""
        self.unshared = {}
        # Not dict(...): that inserts key by key as soon as one was ever deleted.
        return State(
            settings=self.settings,
            applied=self.applied,
            digest=self.digest,
            highest_term=self.highest_term,
            last_handle=self.last_handle,
            groups=self.groups.copy(),
            members=self.members.copy(),
            sessions=self.sessions.copy(),
            handles=self.handles.copy(),
            renewed=self.renewed.copy(),
            closed_places=self.closed_places.copy(),
            history=self.history.copy(),
            audit=self.audit,
            requests=self.requests.copy(),
            seeded=self.seeded,
            drills=self.drills.copy(),
            appointments=self.appointments.copy(),
            quiet_ms=self.quiet_ms,
            roster=self.roster,
            feature_level=self.feature_level,
        )

    def session_of(self, group: GroupName, member: MemberId) -> Session | None:
        """The member's live session, if it has one."""
        known = self.members.get(group, {}).get(member)
        return None if known is None else self.sessions.get(known.session)

    def owner_of(self, group: GroupName, slot: SlotIndex = SlotIndex(0)) -> Session | None:
        found = self.groups.get(group)
        if found is None or not 0 <= slot < len(found.slots):
            return None
        return self.sessions.get(found.slots[slot].owner)
