"""The replicated state: immutable records in dictionaries.

Only `State` itself is mutable, and only `fsm.machine.apply` changes it. A shallow copy is therefore
a consistent snapshot, which another thread can write to disk while the node goes on applying
entries.

Record and field names match the messages in proto/coord/store/v1 and cannot change.
"""

from collections import Counter
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field, fields
from enum import IntEnum
from typing import Any

from coord.core import levels
from coord.core.ids import (
    NO_SESSION,
    TERM_COUNTER_BITS,
    GroupName,
    Handle,
    LogIndex,
    MemberId,
    SessionId,
    SlotIndex,
    Term,
    WallMs,
)
from coord.core.levels import Since, field_since
from coord.core.nodes import Roster
from coord.core.restarts import Restart
from coord.core.schedule import Appointment
from coord.core.settings import AUDIT_KEPT as AUDIT_KEPT
from coord.core.settings import Settings as Settings
from coord.core.spec import Failback as Failback
from coord.core.spec import FailoverMode as FailoverMode
from coord.core.spec import GroupSpec as GroupSpec
from coord.core.spec import ZonePreference as ZonePreference


class Cause(IntEnum):
    """Why a session ended or a slot changed its owner."""

    NONE = 0
    EXPIRED = 1
    """No heartbeat was committed for the whole lease."""
    CLOSED = 2
    """The member closed its session."""
    RELEASED = 3
    """The owner released the slot without being asked."""
    SWITCHOVER = 4
    """An operator asked for it; the old owner released first."""
    WITNESSED = 5
    """The witness on the member's host saw its processes end."""
    ASSERTED = 6
    """An operator declared the old owner dead, and is responsible for that being true."""
    VACANT = 7
    """The slot had no owner: the group is new, or no member was eligible before."""
    DRAINED = 8
    FAILBACK = 9
    REBALANCED = 10
    UNHEALTHY = 11
    """The owner reported itself failed or degraded, and a healthier standby was available."""
    REMOVED = 12
    """An operator removed the group, slot or member."""
    DRILL = 13
    RESTORED = 14
    MANUAL = 15
    """An operator started a manual failover."""


class LockMode(IntEnum):
    """Whether a session is one use of a lock (see `coord.core.locks`), and whether that waits."""

    NONE = 0
    WAIT = 1
    NO_WAIT = 2


@dataclass(frozen=True, slots=True, kw_only=True)
class ReleaseRequest:
    """A pending request that the owner release the slot."""

    to: MemberId = MemberId("")
    """The target member. Empty: the best candidate at the time of the release."""
    cause: Cause = Cause.SWITCHOVER
    forced: bool = False
    """An operator named `to` although it is drained, `nofailover` or failed its checks."""
    reason: str = ""
    actor: str = ""
    asked_index: LogIndex = LogIndex(0)
    """The log index of the request. `forced` covers only sessions that were opened before it."""
    asked_at_ms: WallMs = WallMs(0)
    routers: tuple[str, ...] = field_since(levels.SERVING_LEVEL, ())
    """The routers that have yet to drain. The owner is asked only when there is none."""
    preparing: bool = field_since(levels.SERVING_LEVEL, False)
    """The routers do not drain yet, so that the owner can shorten its stop while it still gets
    requests. Only while there are `routers`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Slot:
    """The unit of ownership. `term` is that of the last grant, even while the slot is vacant."""

    term: Term = Term(0)
    owner: Handle = NO_SESSION
    last_member: MemberId = MemberId("")
    """The current owner or, if the slot is vacant, the last one."""
    granted_at_ms: WallMs = WallMs(0)
    vacant_since_ms: WallMs = WallMs(0)
    vacant_cause: Cause = Cause.NONE
    vacant_detect_ms: int = 0
    """If the last owner had no immediate successor: how long it took to detect its failure."""
    release: ReleaseRequest | None = None
    vacant_request: ReleaseRequest | None = field_since(levels.GRANT_RULES_LEVEL, None)
    """The last owner's `release`, kept until the next grant."""
    forced: bool = field_since(levels.LINEAGE_LEVEL, False)
    """An operator's failover granted this term."""
    starting: LogIndex = field_since(levels.SERVING_LEVEL, LogIndex(0))
    """Until the owner begins to serve: the log index of the grant with which it began to start."""
    not_serving: bool = field_since(levels.SERVING_LEVEL, False)
    """The owner has a `Session.not_serving`."""
    loss_report: str = field_since(levels.SERVING_LEVEL, "")
    """Why the owner expects to lose this term, for the transition."""
    min_hold_ms: int = field_since(levels.LOCK_OPTIONS_LEVEL, 0)
    """That of the lock that got this term, until it has passed."""
    vacant_recorded: Cause = field_since(levels.DOWNTIME_LEVEL, Cause.NONE)
    """The cause of the transition that vacated it. Rules read only `vacant_cause`."""
    vacant_partial: bool = field_since(levels.DOWNTIME_LEVEL, False)
    """That transition was `partial`."""

    @property
    def loss_cause(self) -> Cause:
        """Why the slot is vacant, for display."""
        is_restored = self.vacant_cause == Cause.RESTORED
        return Cause.RESTORED if is_restored else self.vacant_recorded or self.vacant_cause

    @property
    def request(self) -> ReleaseRequest | None:
        """The handover that the next grant completes."""
        return self.release or self.vacant_request


@dataclass(frozen=True, slots=True, kw_only=True)
class Session:
    """A member's registration with the cluster. It holds the lease and owns the slots."""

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
    """Active-active: the most slots that it may own. 0: no limit."""
    nofailover: bool = False
    labels: tuple[tuple[str, str], ...] = ()
    witness: str = ""
    """Identity of the agent on the member's host that may report its processes dead."""
    identity: str = ""
    """The certificate or token identity that opened the session. Only that identity may use it.
    Empty: any may."""
    drillable: bool = False
    """The member agreed to be killed in drills."""
    ttl_ms: int = 0
    drift_ppm: int = 0
    opened_index: LogIndex = LogIndex(0)
    opened_at_ms: WallMs = WallMs(0)
    refused: str = ""
    """Not empty: renewals are refused for this reason, and the session ends when its lease does."""
    host_clock: str = field_since(levels.IDENTITY_LEVEL, "")
    """How the member notices a pause of its virtual machine; for display."""
    reports_serving: bool = field_since(levels.SERVING_LEVEL, False)
    """Its slots are starting until it says that it serves."""
    not_serving: str = field_since(levels.SERVING_LEVEL, "")
    """Why it cannot do its work now. Recorded only while it owns a slot."""
    not_serving_since_ms: WallMs = field_since(levels.SERVING_LEVEL, WallMs(0))
    lock: bool = field_since(levels.LOCK_LEVEL, False)
    """It is one use of a lock."""
    min_hold_ms: int = field_since(levels.LOCK_OPTIONS_LEVEL, 0)
    """See `coord.core.locks`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Opening:
    """The parameters with which a member requests a session."""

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
    """The ID of the member's previous session, which proves that this is the same member."""
    host_clock: str = field_since(levels.IDENTITY_LEVEL, "")
    reports_serving: bool = field_since(levels.SERVING_LEVEL, False)
    lock: LockMode = field_since(levels.LOCK_LEVEL, LockMode.NONE)
    create: bool = field_since(levels.LOCK_OPTIONS_LEVEL, False)
    """A lock asks for a temporary group if there is none."""
    lease_ms: int = field_since(levels.LOCK_LEASE_LEVEL, 0)
    """The lease of such a lock while its group is temporary. 0: the default."""
    min_hold_ms: int = field_since(levels.LOCK_OPTIONS_LEVEL, 0)


@dataclass(frozen=True, slots=True, kw_only=True)
class Member:
    """What is recorded about a member across its sessions."""

    id: MemberId
    session: Handle = NO_SESSION
    queued: Opening | None = None
    """A session that opens in the entry that ends the current one."""
    drained: str = ""
    """The operator's reason for draining the member. Empty: it is not drained."""
    last_session: SessionId = SessionId(b"")
    address: str = ""
    zone: str = ""
    region: str = ""
    ended_at_ms: WallMs = WallMs(0)
    ended_cause: Cause = Cause.NONE
    removing: bool = False
    """An operator removed the member. The record is deleted when its session has ended."""
    passed_over_at_ms: WallMs = field_since(levels.SERVING_LEVEL, WallMs(0))
    """When it last gave up a slot that was still starting, unless it has begun to serve since."""
    passed_over_ms: int = field_since(levels.SERVING_LEVEL, 0)
    """For how long from then on other members are preferred to it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Pause:
    """Suspends a group's automatic transitions."""

    reason: str = ""
    actor: str = ""
    since_ms: WallMs = WallMs(0)
    until_ms: WallMs = WallMs(0)
    """0: until an operator resumes the group."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Verdict:
    """Whether a candidate was eligible, and why. `reason` is displayed verbatim."""

    member: MemberId
    accepted: bool = False
    reason: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class Move:
    slot: SlotIndex = SlotIndex(0)
    term: Term = Term(0)
    """The new owner's term, or 0 if the slot became vacant."""
    old: MemberId = MemberId("")
    new: MemberId = MemberId("")
    lock_session: SessionId = field(
        default=SessionId(b""),
        repr=False,
        compare=False,
        metadata={"since": Since(levels.LOCK_LEVEL)},
    )
    """The old owner's, if that was a lock that expired. No `Member` is left to hold this proof for
    its report of the loss."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Transition:
    """A committed change of owner, with its cause and timing. Times are in ms."""

    index: LogIndex
    group: GroupName
    at_ms: WallMs = WallMs(0)
    cause: Cause = Cause.NONE
    moves: tuple[Move, ...] = ()
    """At most the first MOVES_RECORDED moves."""
    move_count: int = 0
    detect_ms: int = 0
    """From the last heartbeat's arrival (or the request) until the leader acted."""
    decide_ms: int = 0
    """Waiting for a candidate, a hold time, or the old owner's release."""
    acknowledged_ms: int = 0
    """From the decision until the new owner began to serve; 0: it has not said so."""
    evidence: str = ""
    actor: str = ""
    verdicts: tuple[Verdict, ...] = ()
    starting: int = field_since(levels.SERVING_LEVEL, 0)
    """How many of the slots that it granted are still starting."""
    unserved_ms: int = field_since(levels.SERVING_LEVEL, 0)
    """Not 0: a new owner lost its slot after this long, without having served."""
    partial: bool = field_since(levels.DOWNTIME_LEVEL, False)
    """The time without a primary is unknown, and `delay_ms` is only a lower bound."""
    exempt: bool = field_since(levels.DOWNTIME_LEVEL, False)
    """Despite its cause it does not count towards `max_failovers`: the owner released the slot,
    was asked to, or came back."""

    @property
    def delay_ms(self) -> int:
        """The whole failover delay, as far as it is known."""
        return self.detect_ms + self.decide_ms + max(self.acknowledged_ms, self.unserved_ms)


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
class Successor:
    """A member that a primary in failsafe mode has to ask for promises."""

    member: MemberId
    session: Handle = NO_SESSION
    """The session that registered it, which the entry outlasts. NO_SESSION: the member has left."""
    incarnation: str = ""
    """At most one process at a time has this value (see `coord.client.failsafe.incarnation`)."""
    address: str = ""
    certificate: bytes = b""
    promise_ms: int = 0
    """The length of the promises that it asks for as primary."""
    since: LogIndex = LogIndex(0)
    """The version of the set that added this incarnation, or a stopped one that it replaces."""
    key_since: LogIndex = field_since(levels.STOP_PROOF_LEVEL, LogIndex(0))
    """In this version and later ones, the member has this certificate or one that has `stopped`."""
    witness: str = field_since(levels.STOP_PROOF_LEVEL, "")
    """That of the session."""
    stopped: bool = field_since(levels.STOP_PROOF_LEVEL, False)
    """No process will promise or extend a lease with this certificate again."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Failsafe:
    """The state of a group's failsafe mode. `coord.core.failsafe` has the rules."""

    version: LogIndex = LogIndex(0)
    """The log index of the last change of the successors or the limit."""
    confirmed: LogIndex = LogIndex(0)
    """Every primary that may be running uses this version or a later one."""
    successors: tuple[Successor, ...] = ()
    limit_ms: int = 0
    """The longest limit that the owner may be using."""
    armed: bool = False
    """The owner may extend its lease with promises."""
    former_term: Term = Term(0)
    """An earlier primary with this term or a lower one may still be running. 0: none can be."""
    former_member: MemberId = MemberId("")
    """That primary. Empty if it is not known, or there are several."""
    former_wait_ms: int = 0
    """It has stopped once a leader has waited this long."""
    former_promise_ms: int = 0
    """The length of the promises that it asks for."""
    tested: LogIndex = LogIndex(0)
    """The version whose successors the owner has tested its links to."""
    unreachable: tuple[MemberId, ...] = ()
    """The successors that did not answer."""
    dropped: tuple[Successor, ...] = field_since(levels.STOP_PROOF_LEVEL, ())
    """Replaced or removed since `former_term` was set, and known to every former primary. Proof of
    their stop can still arrive."""
    earlier: tuple[Successor, ...] = field_since(levels.REPLACEMENT_LEVEL, ())
    """For members that have lost their confirmed entry: it, and each later one that a primary may
    know instead."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Router:
    """A process that steers a proxy to the owner of ROUTED_SLOT."""

    id: str
    address: str = ""
    protocol: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class Group:
    name: GroupName
    spec: GroupSpec = field(default_factory=GroupSpec)
    generation: int = 1
    """Increases with every change of the spec. An update must name the generation that it read."""
    slots: tuple[Slot, ...] = (Slot(),)
    pause: Pause | None = None
    deleting: bool = False
    """The group is being deleted. Its name can be reused once its last session has ended."""
    data: str = ""
    """The identifier of the members' data, such as a database's system ID, set by the first
    primary."""
    heirs: tuple[MemberId, ...] = ()
    """The promotable members: the primary that set the list, then the standbys that have every
    commit it acknowledged. No other member is eligible. Empty: no restriction. After a restore:
    UNKNOWN_HEIRS."""
    progress: int = field_since(levels.GRANT_RULES_LEVEL, 0)
    """With `max_lag`: the last progress that its owners reported; 0: none."""
    lineage: Lineage | None = field_since(levels.LINEAGE_LEVEL, None)
    created_at_ms: WallMs = WallMs(0)
    from_file: GroupSpec | None = field_since(levels.CONFIGURE_LEVEL, None)
    """The spec that a configuration file last gave it; values that differ were set by a command.
    Read it with `fsm.admin.spec_from_file`."""
    failsafe: Failsafe | None = field_since(levels.FAILSAFE_LEVEL, None)
    """Present while the rules of failsafe mode apply, which outlasts `spec.failsafe_ms`."""
    slowest_start_ms: int = field_since(levels.SERVING_LEVEL, 0)
    """The longest that one of its slots was starting before it served, apart from a database's
    first start."""
    routers: tuple[Router, ...] = field_since(levels.SERVING_LEVEL, ())
    """Sorted by ID."""
    lock: bool = field_since(levels.LOCK_LEVEL, False)
    """Only locks use it (see `coord.core.locks`)."""
    restarts: tuple[Restart, ...] = field_since(levels.RESTART_LEVEL, ())
    """The latest rolling restarts, oldest first."""
    temporary: bool = field_since(levels.LOCK_OPTIONS_LEVEL, False)
    """See `coord.core.locks`."""
    creator: str = field_since(levels.LOCK_OPTIONS_LEVEL, "")
    """While it is temporary: the identity whose limit it counts towards."""

    @property
    def restart(self) -> Restart | None:
        """The restart in progress."""
        return self.restarts[-1] if self.restarts and not self.restarts[-1].outcome else None


@dataclass(frozen=True, slots=True, kw_only=True)
class Outcome:
    """The result of a command. A retry with the same request ID gets the same result."""

    error: str = ""
    """The name of a class in `coord.errors`, or empty on success."""
    message: str = ""
    index: LogIndex = LogIndex(0)
    handle: Handle = NO_SESSION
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
    """The digest of the previous entry (see `core.audit`), which makes tampering detectable."""


ROUTED_SLOT = SlotIndex(0)
"""The slot that routers follow."""
UNKNOWN_HEIRS = (MemberId("(unknown)"),)
"""No member can have this name, so none is promotable until an owner sets the list again. Nodes
and agents of every version read it that way."""
MOVES_RECORDED = 64
"""A transition records only this many moves, and their total: a group may have 10,000 slots."""
HISTORY_PER_GROUP = 200
DRILL = "drill"
"""The `action` of an `AddAuditEntry` that records a drill."""
DRILL_STARTED = "start drill"
DRILLS_KEPT = 100
"""Per group: two years of weekly drills."""
REQUESTS_KEPT = 10_000
"""Outcomes remembered for retries: at 1,000 commands a second the last ten seconds."""
DEPARTED_KEPT = 256
"""A group keeps between this many and twice as many members that have no session. Those that left
first are dropped first."""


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
    """Shared with snapshots: modify only through `mutable_members`."""
    sessions: dict[Handle, Session] = field(default_factory=dict)
    """Live sessions only."""
    handles: dict[SessionId, Handle] = field(default_factory=dict)
    renewed: dict[Handle, tuple[LogIndex, int]] = field(default_factory=dict)
    """For each live session: log index of its newest renewal, and that heartbeat's sequence."""
    drained_places: dict[str, str] = field(default_factory=dict)
    """Drained zones and regions ("zone:b", "region:eu"), with the reason. They get no slots."""
    history: dict[GroupName, tuple[Transition, ...]] = field(default_factory=dict)
    audit: tuple[Audit, ...] = ()
    requests: dict[str, Outcome] = field(default_factory=dict)
    groups_from_file: tuple[GroupName, ...] = ()
    """Groups that were created from the configuration file. If deleted, they are not created
    again."""
    drills: dict[GroupName, tuple[Audit, ...]] = field(default_factory=dict)
    """Each group's latest drills, kept separately so that they outlive their audit entries."""
    appointments: dict[str, Appointment] = field(default_factory=dict)
    """Scheduled operations by ID."""
    quiet_ms: int = 0
    """The quiet period after a restore, or 0. No slot is granted until a leader has waited this
    long, because primaries of the old cluster may hold valid leases until then."""
    awaited: dict[GroupName, Group] = field(
        default_factory=dict, metadata={"since": Since(levels.IDENTITY_LEVEL)}
    )
    """Groups that do not exist, but whose primary from before a restore may still be running in
    failsafe mode. A new group of that name takes over the wait in `failsafe`."""
    roster: Roster = field(default_factory=Roster)
    """The cluster configuration. Empty until the first membership change."""
    feature_level: int = field_since(levels.RECORDED_LEVEL, 0)
    """The version of the rules that apply follows. 0, meaning the rules of levels 1 and 2, until
    every node supports a higher one (see `RaiseLevel`). It never decreases."""
    receipt_key: bytes = field_since(levels.RECEIPT_LEVEL, b"")
    """Signs receipts (see `coord.core.receipts`)."""
    marks: bytes = field_since(levels.RECEIPT_LEVEL, b"")
    """Those of the latest changes, oldest first."""
    addresses: tuple[str, ...] = field_since(levels.COPY_LEVEL, ())
    """Where the nodes run: NAME=HOST:PORT, with the advertised address of the API."""
    sites: tuple[str, ...] = field_since(levels.COPY_LEVEL, ())
    """The sites after the first, ending with the present one (see `coord.core.receipts`)."""
    rollback: Audit | None = field_since(levels.RECEIPT_LEVEL, None)
    """The record of the rollback of all nodes with which the present epoch began."""
    unshared: dict[GroupName, dict[MemberId, Member]] = field(
        default_factory=dict, compare=False, repr=False
    )
    """The dictionaries in `members` that no snapshot shares."""
    temporary_counts: Counter[str] = field(default_factory=Counter, compare=False, repr=False)
    """How many of `groups` are temporary, by creator. No count is 0."""
    cached_permanent: tuple[GroupName, ...] | None = field(default=None, compare=False, repr=False)
    """The result of `permanent_tuple`, or None."""

    @property
    def last_term(self) -> Term:
        """No grant has had a higher term."""
        return Term(self.settings.epoch << TERM_COUNTER_BITS | self.highest_term)

    @property
    def loss(self) -> str:
        """For messages about the waits of the present epoch: how it began."""
        return "all nodes were rolled back to a copy" if self.rollback else "restored from a backup"

    def mutable_members(self, group: GroupName) -> dict[MemberId, Member]:
        """The group's members, safe to modify while applying an entry. Creates the dictionary if
        needed."""
        own = self.unshared.get(group)
        if own is None or own is not self.members.get(group):
            own = dict(self.members.get(group, {}))
            self.members[group] = self.unshared[group] = own
        return own

    def copy(self) -> "State":
        """Returns a snapshot that later entries do not affect. It shares the records and copies the
        containers.

        Copying the members of 10,000 groups would stall the node for too long, so each group's
        dictionary is copied on its first change instead.
        """
        self.unshared = {}
        # Not dict(...): that inserts key by key as soon as one was ever deleted.
        values = (getattr(self, declared.name) for declared in fields(self))
        parts: list[Any] = [value.copy() if isinstance(value, dict) else value for value in values]
        return State(*parts)

    def count_group(self, group: Group, change: int) -> None:
        """Must be called with 1 for a group that is added, and with -1 for one that is removed."""
        if not group.temporary:
            self.cached_permanent = None
            return
        self.temporary_counts[group.creator] += change
        if not self.temporary_counts[group.creator]:
            del self.temporary_counts[group.creator]

    def permanent_names(self) -> Collection[GroupName]:
        """Those of `permanent_groups`. The cost does not depend on the temporary groups."""
        return self.permanent_tuple() if self.temporary_counts else self.groups.keys()

    def permanent_tuple(self) -> tuple[GroupName, ...]:
        """`permanent_names` as an object that is replaced whenever they change."""
        if self.cached_permanent is None:
            self.cached_permanent = tuple(g.name for g in self.groups.values() if not g.temporary)
        return self.cached_permanent

    def permanent_groups(self) -> dict[GroupName, Group]:
        """The groups that an operator or a configuration file has created."""
        return {name: self.groups[name] for name in self.permanent_names()}

    def session_of(self, group: GroupName, member: MemberId) -> Session | None:
        """The member's live session, if it has one."""
        record = self.members.get(group, {}).get(member)
        return None if record is None else self.sessions.get(record.session)

    def sessions_in(self, group: GroupName) -> list[Session]:
        members = self.members.get(group, {}).values()
        return [self.sessions[one.session] for one in members if one.session in self.sessions]

    def owner_of(self, group: GroupName, slot: SlotIndex = SlotIndex(0)) -> Session | None:
        record = self.groups.get(group)
        if record is None or not 0 <= slot < len(record.slots):
            return None
        return self.sessions.get(record.slots[slot].owner)
