"""Grants slots to lock sessions in the entry that opens a session or frees a slot.

So a use costs two commits, and of several callers that do not wait exactly one wins. Apply has no
clock and knows no reports. The planner therefore grants what depends on those: a slot after its
`hold`, or one that the members of a service compete for.

The messages here are stored in the replicated state and cannot be reworded (see `coord.core.fsm`).
"""

from collections import Counter
from collections.abc import Container

from coord.core import locks
from coord.core.commands import EndMinHold, Open
from coord.core.fsm.transaction import Transaction, rejected
from coord.core.fsm.transfers import must_hold, open_session, why_ineligible_by_state
from coord.core.ids import NO_SESSION, GroupName, SlotIndex, Term
from coord.core.levels import MANY_HOLDS_LEVEL, without_newer
from coord.core.records import replace
from coord.core.state import FailoverMode, Group, LockMode, Opening, Outcome, Session, Slot, State

TEMPORARY_MAX = 5_000
"""Temporary groups at a time. They do not count towards the limit of the other groups."""
TEMPORARY_PER_IDENTITY = 1_000
HOLDS_MAX, HOLDS_PER_IDENTITY = 30_000, 20_000
"""Since `MANY_HOLDS_LEVEL`, these limits apply to a lock with a minimum hold, and those above are
the further room for locks without one."""


def open_any_session(txn: Transaction, command: Open) -> Outcome:
    """Handles `Open`, for a lock or for a member of a service."""
    # The log may have fields that nodes of the entry's level did not see.
    opening = locks.normalize(txn.state, without_newer(command.opening, txn.state.feature_level))
    is_missing = opening.group not in txn.state.groups
    if opening.create and is_missing and (rejection := _create_temporary(txn, opening)):
        return rejection
    group = txn.state.groups.get(opening.group)
    if group and group.temporary and not opening.lock:
        return rejected(
            "NotFound",
            f"'{group.name}' is only the temporary group of a lock; for a service, create it "
            f"with: coordctl group create {group.name}",
        )
    if group and group.temporary and opening.lease_ms > txn.state.settings.lease_max_ms:
        return rejected(
            "InvalidArgument",
            f"the lock '{group.name}' asks for a lease of {opening.lease_ms} ms, but lease_max is "
            f"{txn.state.settings.lease_max_ms} ms; shorten the lease, or raise that setting",
        )
    may_be_refused = opening.lock == LockMode.NO_WAIT and group and not group.deleting
    if may_be_refused and (reason := _why_not_free(txn, opening, command.holds_ended)):
        return rejected("Conflict", f"the lock '{opening.group}' is not free: {reason}")
    outcome = open_session(txn, replace(command, opening=opening))
    if opening.lock and not outcome.error:
        _grant_free_slots(txn, opening.group, command.holds_ended)
    return outcome


def _create_temporary(txn: Transaction, opening: Opening) -> Outcome | None:
    """Returns a rejection, or None. If no session opens, the same entry removes the group."""
    state, name = txn.state, opening.group
    if limit := _limit_reached(state, opening):
        return rejected(
            "TooMuch",
            f"the lock '{name}' cannot be created, because {limit} temporary groups, its "
            f"limit; hold fewer locks at a time, or shorten their minimum hold",
        )
    if name in state.awaited:
        return rejected(
            "Conflict",
            f"a primary of group '{name}' from before the restore may still be running in failsafe "
            f"mode; if it has certainly stopped: coordctl group end-wait {name}",
        )
    state.groups[name] = Group(
        name=name, created_at_ms=txn.at_ms, lock=True, temporary=True, creator=opening.identity
    )
    state.count_group(state.groups[name], 1)
    state.members[name] = {}
    txn.group_changed(name)
    return None


def _limit_reached(state: State, opening: Opening) -> str:
    """Who has too many temporary groups for this lock to create one. Empty if nobody has."""
    own, total = TEMPORARY_PER_IDENTITY, TEMPORARY_MAX
    if state.feature_level >= MANY_HOLDS_LEVEL:
        own = HOLDS_PER_IDENTITY + (0 if opening.min_hold_ms else own)
        total = HOLDS_MAX + (0 if opening.min_hold_ms else total)
    if opening.identity and state.temporary_counts[opening.identity] >= own:
        return f"'{opening.identity}' has {own}"
    return f"the cluster has {total}" if state.temporary_counts.total() >= total else ""


def end_min_hold(txn: Transaction, command: EndMinHold) -> Outcome:
    group, terms = txn.state.groups.get(command.group), set(command.terms)
    for index, slot in enumerate(group.slots if group else ()):
        if slot.min_hold_ms and slot.term in terms:
            txn.put_slot(command.group, SlotIndex(index), replace(slot, min_hold_ms=0))
            txn.group_changed(command.group)
    return Outcome()


def grant_to_waiters(txn: Transaction) -> None:
    """Runs after every command."""
    for name in txn.changed_groups:
        group = txn.state.groups.get(name)
        if group is not None and (group.lock or name in txn.ended_locks.values()):
            _grant_free_slots(txn, name, ())


def _grant_free_slots(txn: Transaction, name: GroupName, holds_ended: Container[Term]) -> None:
    group = txn.state.groups[name]
    if _why_closed(txn, group) or not (free := _free_slots(txn, group, holds_ended)):
        return
    waiters = _waiters(txn, group)
    if all(session.lock for session in waiters):
        for index, session in zip(free, waiters, strict=False):
            txn.grant(name, index, session)


def _why_not_free(txn: Transaction, opening: Opening, holds_ended: Container[Term]) -> str:
    """Why `_grant_free_slots` would grant nothing to this session. Empty if it would."""
    state, group = txn.state, txn.state.groups[opening.group]
    slots = group.slots[: group.spec.slots]
    vacant = [slot for slot in slots if slot.owner == NO_SESSION]
    if not vacant:
        return f"it is held by {slots[0].last_member}"
    session = Session(
        handle=NO_SESSION,
        id=opening.id,
        group=opening.group,
        member=opening.member,
        zone=opening.zone,
        region=opening.region,
        lock=True,
    )
    if reason := _why_closed(txn, group):
        return reason
    if reason := why_ineligible_by_state(state, session):
        return f"this caller is not eligible, because {reason}"
    free, waiters = _free_slots(txn, group, holds_ended), _waiters(txn, group)
    if not free:
        return _why_reserved(group, vacant[0], holds_ended)
    ahead = waiters if len(waiters) >= len(free) else [one for one in waiters if not one.lock]
    return f"{ahead[0].member} is waiting for it" if ahead else ""


def _why_closed(txn: Transaction, group: Group) -> str:
    if group.deleting:
        return "the group is being deleted"
    if txn.state.quiet_ms and txn.state.rollback:
        return "all nodes were rolled back, and the leases that they forgot must expire first"
    if txn.state.quiet_ms:
        return "after a restore, the old cluster's leases must expire first"
    if group.pause is not None:
        return f"the group is paused; end that with: coordctl resume {group.name}"
    if group.spec.max_lag and group.progress and not group.lock:
        return "the group has a max_lag, and a lock reports no progress"
    return ""


def _why_reserved(group: Group, slot: Slot, holds_ended: Container[Term]) -> str:
    """Why this vacant slot is not free. Empty if it is."""
    if slot.min_hold_ms:
        return locks.describe_min_hold(slot)
    is_manual = group.spec.failover == FailoverMode.MANUAL and slot.term
    if locks.awaits_operator(group, slot.vacant_cause) or (is_manual and not group.lock):
        return f"the group is in manual mode; see: coordctl explain {group.name}"
    if must_hold(group, slot.vacant_cause) and slot.term not in holds_ended:
        return f"the group's hold of {group.spec.hold_ms} ms has not ended"
    return ""


def _free_slots(txn: Transaction, group: Group, holds_ended: Container[Term]) -> list[SlotIndex]:
    return [
        SlotIndex(index)
        for index, slot in enumerate(txn.slots(group.name)[: group.spec.slots])
        if slot.owner == NO_SESSION and not _why_reserved(group, slot, holds_ended)
    ]


def _waiters(txn: Transaction, group: Group) -> list[Session]:
    """The sessions that may get another slot, oldest first."""
    state = txn.state
    load = Counter(slot.owner for slot in txn.slots(group.name))
    sessions = sorted(state.sessions_in(group.name), key=lambda session: session.handle)
    return [one for one in sessions if not why_ineligible_by_state(state, one, load[one.handle])]
