"""The commands that can appear in the Raft log.

Timestamps and random values are part of the command, so applying it is deterministic. `request_id`
is an idempotency key: a command that is applied again with the same ID changes nothing and returns
the first outcome.

Class and field names match the messages in proto/coord/store/v1 and cannot change.
"""

from dataclasses import dataclass, field
from typing import TypeAlias

from coord.core import levels
from coord.core.ids import (
    GroupName,
    Handle,
    LogIndex,
    MemberId,
    SessionId,
    SlotIndex,
    Term,
    WallMs,
)
from coord.core.levels import command_since, field_since
from coord.core.nodes import Roster
from coord.core.restarts import Restart
from coord.core.schedule import Appointment
from coord.core.state import Cause, Group, GroupSpec, Lineage, Opening, Router, Settings, Verdict


@dataclass(frozen=True, slots=True, kw_only=True)
class InitCluster:
    """Bootstraps ("founds") the cluster with the settings that all nodes share. If it is applied
    again, it only adds groups that no earlier configuration contained."""

    settings: Settings
    groups: tuple[Group, ...] = ()
    at_ms: WallMs = WallMs(0)


@dataclass(frozen=True, slots=True, kw_only=True)
class Barrier:
    """Changes nothing. A node that has applied it has also applied everything that was committed
    before it was requested, which makes reads linearizable."""

    tokens: tuple[int, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class Open:
    """Opens a session for a member."""

    request_id: str
    opening: Opening
    at_ms: WallMs = WallMs(0)
    holds_ended: tuple[Term, ...] = field_since(levels.LOCK_LEVEL, ())
    """For a lock, the leader adds the terms of the vacant slots whose `hold` it has waited for."""


@command_since(levels.CLAIM_LEVEL)
@dataclass(frozen=True, slots=True, kw_only=True)
class Claim:
    """Makes this alias the only ID of its session, unless that is in use."""

    request_id: str
    alias: SessionId
    at_ms: WallMs = WallMs(0)


@dataclass(frozen=True, slots=True, kw_only=True)
class Taken:
    """A new owner has begun to serve under this term. The leader measures the delay."""

    handle: Handle
    slot: SlotIndex
    term: Term
    delay_ms: int
    outage_ms: int = field_since(levels.DOWNTIME_LEVEL, 0)
    """Further time since the grant, in which the nodes were down or stalled. -1: unknown. It counts
    only for the history, and not towards `Group.slowest_start_ms`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Progress:
    """The new `Group.progress` of this session's group."""

    handle: Handle
    progress: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Serving:
    """New values for the fields of these names in a `Session`."""

    handle: Handle
    not_serving: str = ""
    reports_serving: bool = False
    """False changes nothing."""
    at_ms: WallMs = WallMs(0)


@dataclass(frozen=True, slots=True, kw_only=True)
class Renew:
    """A batch of heartbeats from all nodes. `sequences[i]` belongs to `handles[i]`."""

    handles: tuple[Handle, ...] = ()
    sequences: tuple[int, ...] = ()
    taken: tuple[Taken, ...] = ()
    progress: tuple[Progress, ...] = field_since(levels.GRANT_RULES_LEVEL, ())
    serving: tuple[Serving, ...] = field_since(levels.SERVING_LEVEL, ())
    at_ms: WallMs = field(
        default=WallMs(0),
        repr=False,
        compare=False,
        metadata={"since": levels.Since(levels.DOWNTIME_LEVEL)},
    )
    """Has no effect on the state. See `coord.core.renewal_times`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Ending:
    """Ends a session, and with it its ownership of every slot."""

    handle: Handle
    cause: Cause
    renewed_index: LogIndex = LogIndex(0)
    """For EXPIRED: the log index of the last renewal that the leader saw. If the session has been
    renewed since, the ending has no effect. This compare-and-set makes an expiry safe, whichever
    node proposes it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Release:
    """The owner releases one slot and keeps its session. Ignored unless `term` is current."""

    handle: Handle
    slot: SlotIndex
    term: Term
    unrenewed_ms: int = field_since(levels.DOWNTIME_LEVEL, 0)
    """See `Released.unrenewed_for` in the API. Only the leader reads it, for the history."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SetPromotable:
    """Records a group's database identifier and its promotable members (`Group.heirs`). Rejected
    unless the slot is still owned under `term`, so a delayed request from a former owner changes
    nothing."""

    request_id: str
    group: GroupName
    slot: SlotIndex
    term: Term
    data: str = ""
    heirs: tuple[MemberId, ...] = ()
    lineage: Lineage | None = field_since(levels.LINEAGE_LEVEL, None)
    """None clears the record: an owner that does not maintain it makes it obsolete."""
    replaces_data: str = field_since(levels.LINEAGE_LEVEL, "")
    """The group's present identifier, to change it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Grant:
    """Grants a slot to a session, provided that the slot's term and owner are still those that the
    leader saw (`judged_term` and `judged_owner`)."""

    group: GroupName
    slot: SlotIndex
    judged_term: Term
    judged_owner: Handle
    """NO_SESSION, or the owner that this same entry ends or releases."""
    to: Handle
    forced: bool = False
    """An operator named this member although it is drained or `nofailover`."""
    former_stopped: bool = field_since(levels.FAILSAFE_LEVEL, False)
    """In failsafe mode: an operator declares every earlier primary dead."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Reasoning:
    """Why a group's slots move in this entry. Recorded in the transition."""

    group: GroupName
    cause: Cause
    detect_ms: int = 0
    decide_ms: int = 0
    evidence: str = ""
    actor: str = ""
    verdicts: tuple[Verdict, ...] = ()
    partial: bool = field_since(levels.DOWNTIME_LEVEL, False)
    exempt: bool = field_since(levels.DOWNTIME_LEVEL, False)


@dataclass(frozen=True, slots=True, kw_only=True)
class Transfer:
    """Ends or releases old owners and grants their slots to new ones, atomically.

    A member's close or release reaches the leader without grants. The leader's planner adds them.
    """

    request_id: str = ""
    endings: tuple[Ending, ...] = ()
    releases: tuple[Release, ...] = ()
    grants: tuple[Grant, ...] = ()
    reasons: tuple[Reasoning, ...] = ()
    at_ms: WallMs = WallMs(0)


@dataclass(frozen=True, slots=True, kw_only=True)
class AskedRelease:
    """One slot in an `AskRelease`."""

    group: GroupName
    slot: SlotIndex
    term: Term
    """The term to release. If the slot has another term by now, nothing happens."""
    to: MemberId = MemberId("")


@dataclass(frozen=True, slots=True, kw_only=True)
class AskRelease:
    """Asks live owners to release slots, for a switchover, drain, rebalance or failback."""

    request_id: str = ""
    asked: tuple[AskedRelease, ...] = ()
    cause: Cause = Cause.SWITCHOVER
    reason: str = ""
    actor: str = ""
    forced: bool = False
    cancel: bool = False
    """Cancels the request instead, because the target is gone or the operator withdrew it."""
    at_ms: WallMs = WallMs(0)


@dataclass(frozen=True, slots=True, kw_only=True)
class Refuse:
    """Refuses further renewals of a session. When its lease expires, it loses all its slots."""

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
    """Drains one member (`group` and `member`) or a zone or region (`place`, such as "zone:b" or
    "region:eu"), so that it gets no more slots. The planner moves the slots that it has."""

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
    """Removes a member. A live session is refused first, and the ID can be reused once it has
    ended."""

    request_id: str
    group: GroupName
    member: MemberId
    actor: str = ""
    at_ms: WallMs = WallMs(0)


@dataclass(frozen=True, slots=True, kw_only=True)
class AddAuditEntry:
    """Adds an entry to the audit log, such as the result of a drill."""

    request_id: str
    actor: str = ""
    action: str = ""
    target: str = ""
    outcome: str = ""
    at_ms: WallMs = WallMs(0)


@dataclass(frozen=True, slots=True, kw_only=True)
class PutAppointment:
    """Adds a scheduled operation. Its ID is this entry's log index."""

    request_id: str
    appointment: Appointment
    at_ms: WallMs = WallMs(0)


@dataclass(frozen=True, slots=True, kw_only=True)
class KeepAppointment:
    """Marks a scheduled operation as started, or records its outcome. Rejected unless `due_ms`
    matches, so only one leader can start each run."""

    request_id: str
    id: str
    due_ms: WallMs
    outcome: str = ""
    """Empty: the operation starts now."""
    next_ms: WallMs = WallMs(0)
    """The next due time. 0 removes the operation from the schedule."""
    at_ms: WallMs = WallMs(0)


@command_since(levels.RESTART_LEVEL)
@dataclass(frozen=True, slots=True, kw_only=True)
class AdvanceRestart:
    """Begins a scheduled restart (revision 0), or replaces its record with the next revision. An
    outcome removes it from the schedule."""

    request_id: str
    restart: Restart
    at_ms: WallMs = WallMs(0)


@dataclass(frozen=True, slots=True, kw_only=True)
class DropAppointment:
    request_id: str
    id: str
    actor: str = ""
    at_ms: WallMs = WallMs(0)


@dataclass(frozen=True, slots=True, kw_only=True)
class EndQuiet:
    """Ends the quiet period after a restore, so that slots can be granted again. A leader proposes
    it once it has led for `State.quiet_ms`."""

    at_ms: WallMs = WallMs(0)
    epoch: int = field_since(levels.RECEIPT_LEVEL, 0)
    """The command is ignored if this is not 0, and the cluster has moved on to a later epoch."""


@command_since(levels.RECEIPT_LEVEL)
@dataclass(frozen=True, slots=True, kw_only=True)
class CheckReceipt:
    """Recovers from a rollback if a client's receipt proves one."""

    receipt: bytes
    at_ms: WallMs = WallMs(0)
    client: str = field_since(levels.COPY_LEVEL, "")


@command_since(levels.COPY_LEVEL)
@dataclass(frozen=True, slots=True, kw_only=True)
class SetAddresses:
    """Replaces `State.addresses`, and begins a new site if all of `running` are new."""

    running: tuple[str, ...]
    """As a majority of the nodes have reported them. The leader's is first."""
    configured: tuple[str, ...] = ()
    """Those of the other nodes, from the leader's file."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SetNodes:
    """Replaces the cluster configuration. The engine validates the change before it appends the
    entry, and uses the new configuration from then on: see `coord.engine.raft.membership`."""

    request_id: str
    roster: Roster
    action: str = ""
    """What the operator did, for the audit log."""
    target: str = ""
    actor: str = ""
    at_ms: WallMs = WallMs(0)


@command_since(levels.RECORDED_LEVEL)
@dataclass(frozen=True, slots=True, kw_only=True)
class RaiseLevel:
    """Every node supports this feature level: later entries are applied by its rules."""

    level: int
    cluster_uid: str = field_since(levels.IDENTITY_LEVEL, "")
    """Becomes `Settings.cluster_uid`, unless the cluster has one."""
    receipt_key: bytes = field_since(levels.RECEIPT_LEVEL, b"")
    """Becomes `State.receipt_key`, unless the cluster has one."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ConfiguredGroup:
    """One group in a `Configure`: it is created (generation 0), or its spec is replaced."""

    name: GroupName
    spec: GroupSpec
    from_file: GroupSpec
    """See `Group.from_file`."""
    generation: int = 0


@command_since(levels.CONFIGURE_LEVEL)
@dataclass(frozen=True, slots=True, kw_only=True)
class Configure:
    """Applies a configuration file, provided that the settings are still `previous`."""

    request_id: str
    settings: Settings
    previous: Settings
    groups: tuple[ConfiguredGroup, ...] = ()
    actor: str = ""
    at_ms: WallMs = WallMs(0)


@command_since(levels.FAILSAFE_LEVEL)
@dataclass(frozen=True, slots=True, kw_only=True)
class ReportFailsafe:
    """A member's registration and progress in failsafe mode; see `FailsafeReport` in the API."""

    request_id: str
    handle: Handle
    incarnation: str
    address: str = ""
    certificate: bytes = b""
    acknowledged: LogIndex = LogIndex(0)
    lowest_term: Term = Term(0)
    tested: LogIndex = LogIndex(0)
    unreachable: tuple[MemberId, ...] = ()
    stopped_certificates: tuple[str, ...] = field_since(levels.STOP_PROOF_LEVEL, ())


@command_since(levels.FAILSAFE_LEVEL)
@dataclass(frozen=True, slots=True, kw_only=True)
class EndFailsafeWait:
    """The failsafe limit of the group's former primary has passed. A leader proposes it once it has
    waited for `Failsafe.former_wait_ms`. Ignored unless `term` is still the former term."""

    group: GroupName
    term: Term


@command_since(levels.STOP_PROOF_LEVEL)
@dataclass(frozen=True, slots=True, kw_only=True)
class ReportStopped:
    """Sets `Successor.stopped`, if the member still has this certificate."""

    request_id: str
    group: GroupName
    member: MemberId
    certificate: bytes


@command_since(levels.STOP_PROOF_LEVEL, "ending a wait")
@dataclass(frozen=True, slots=True, kw_only=True)
class EndWait:
    """An operator declares a group's former primaries dead. Without a group: all primaries of the
    cluster that this one was restored from."""

    request_id: str
    group: GroupName = GroupName("")
    reason: str = ""
    actor: str = ""
    at_ms: WallMs = WallMs(0)


@command_since(levels.SERVING_LEVEL)
@dataclass(frozen=True, slots=True, kw_only=True)
class ReportRouter:
    """Registers a router, records that it has drained, or removes it."""

    request_id: str = ""
    group: GroupName
    router: Router
    drained_term: Term = Term(0)
    leave: bool = False


@command_since(levels.SERVING_LEVEL)
@dataclass(frozen=True, slots=True, kw_only=True)
class EndRouterWait:
    """The release request with this log index stops waiting for routers."""

    group: GroupName
    asked_index: LogIndex
    waited_ms: int = 0
    """Not 0: the routers were too slow, which the request's reason then says."""
    abandon: bool = False
    """The successor reports itself failed: the request is withdrawn instead."""


@command_since(levels.LOCK_OPTIONS_LEVEL)
@dataclass(frozen=True, slots=True, kw_only=True)
class EndMinHold:
    """The minimum hold of the slots with these terms has passed."""

    group: GroupName
    terms: tuple[Term, ...] = ()
    at_ms: WallMs = WallMs(0)


@command_since(levels.SERVING_LEVEL)
@dataclass(frozen=True, slots=True, kw_only=True)
class EndPreparation:
    """The release request with this log index lets its routers drain."""

    request_id: str = ""
    group: GroupName
    asked_index: LogIndex
    at_ms: WallMs


@command_since(levels.SERVING_LEVEL)
@dataclass(frozen=True, slots=True, kw_only=True)
class ReportLoss:
    """A member says why it has lost a term, or is about to."""

    request_id: str = ""
    group: GroupName
    member: MemberId
    slot: SlotIndex
    term: Term
    reason: str


Command: TypeAlias = (
    InitCluster
    | Barrier
    | Open
    | Claim
    | Renew
    | Transfer
    | AskRelease
    | Refuse
    | PutGroup
    | DeleteGroup
    | SetPause
    | SetDrain
    | RemoveMember
    | AddAuditEntry
    | PutAppointment
    | KeepAppointment
    | DropAppointment
    | EndQuiet
    | SetPromotable
    | SetNodes
    | RaiseLevel
    | ReportFailsafe
    | EndFailsafeWait
    | Configure
    | ReportStopped
    | EndWait
    | ReportRouter
    | EndRouterWait
    | EndPreparation
    | ReportLoss
    | AdvanceRestart
    | CheckReceipt
    | SetAddresses
    | EndMinHold
)
