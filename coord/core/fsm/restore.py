"""Builds the initial state of a new cluster from a backup.

After the backup was taken, the old cluster may have granted terms to members that still act on
them. The new cluster therefore takes over no sessions or owners, and two mechanisms separate it
from the old one:

- The restore epoch is higher than any epoch of the old cluster, so every new term is higher than
  every old one.
- The quiet period (`State.quiet_ms`) prevents grants until every lease that the old cluster could
  have acknowledged has expired. It starts when the new cluster has a leader, and starts again with
  each new leader, because waiting too long is safe. A group whose old primary may be in failsafe
  mode waits longer, even if it is created only later (`State.awaited`).

`old_authority` judges how high the epoch and how long the waits have to be.

The backup's information about the members' data is stale too: see
`planning.assignment.why_blocked_by_restore`.

The old cluster must be stopped, or it would go on granting slots.
"""

import re
from collections.abc import Iterable, Sequence
from dataclasses import replace

from coord.core.commands import EndQuiet
from coord.core.fsm import restarts
from coord.core.fsm.old_authority import OldAuthority, judge
from coord.core.fsm.transaction import Transaction
from coord.core.identity import EPOCH_MS, EPOCH_START_MS
from coord.core.ids import TERM_COUNTER_BITS, GroupName, LogIndex, Term, WallMs
from coord.core.levels import IDENTITY_LEVEL
from coord.core.nodes import Roster
from coord.core.state import (
    UNKNOWN_HEIRS,
    Cause,
    Failsafe,
    Group,
    GroupSpec,
    Outcome,
    Settings,
    State,
)

EPOCH_MAX = (1 << (63 - TERM_COUNTER_BITS)) - 1
"""Terms are signed 64-bit numbers. In minutes, the epochs last until 2040."""


def epoch_at(wall_ms: int, former: int) -> int:
    """The epoch for a restore at `wall_ms`: minutes since 2025, and at least the backup's epoch
    `former` plus one. Raises ValueError if it does not fit into a term.

    Two restores of one backup within a minute get the same epoch. With the default `lease_max`, the
    first of these clusters has granted nothing by then.
    """
    epoch = max((wall_ms - EPOCH_START_MS) // EPOCH_MS, former + 1)
    if epoch > EPOCH_MAX:
        raise ValueError(f"a restore epoch of {epoch} does not fit into a term")
    return epoch


def epochs_in_ids(text: str) -> list[int]:
    """The epochs in the cluster ids of a text. `restore-cluster` ends an id with -rEPOCH."""
    epochs = map(int, re.findall(r"-r(\d{7})(?!\d)", text))
    return [epoch for epoch in epochs if epoch <= EPOCH_MAX]


def restore_state(
    state: State,
    cluster_id: str,
    epoch: int,
    *,
    cluster_name: str = "",
    configured: Settings | None = None,
    groups: Iterable[tuple[GroupName, GroupSpec]] = (),
    old_data: Sequence[State] = (),
) -> State:
    """The new cluster's initial state: all groups, members, pauses and history, but no sessions.

    It is deterministic, because each new node computes it separately. Raises ValueError unless the
    cluster ID is new and the epoch is higher than that of every source. The last three arguments
    are the further sources of `old_authority.judge`.
    """
    former = state.settings
    old = judge(state, configured, groups, old_data)
    if cluster_id == former.cluster_id:
        raise ValueError(
            f"'{cluster_id}' is the id of the cluster that was backed up; choose another"
        )
    if not old.epoch < epoch <= EPOCH_MAX:
        raise ValueError(f"the epoch must be {old.epoch + 1} to {EPOCH_MAX}, not {epoch}")
    new = state.copy()
    new.receipt_key, new.marks, new.rollback = b"", b"", None
    new.addresses = new.sites = ()
    name = cluster_name or former.cluster_name
    new.settings = replace(
        former,
        cluster_id=cluster_id,
        cluster_name=name,
        epoch=epoch,
        cluster_uid="",
        ancestors=old.ancestors,
    )
    # The ancestors are part of that level.
    new.feature_level = max(state.feature_level, IDENTITY_LEVEL)
    new.applied = LogIndex(state.applied + 1)
    new.roster = Roster()  # The new cluster consists of the nodes that restore this backup.
    # The timestamp is derived from the epoch, so that all nodes write the same one.
    txn = Transaction(new, new.applied, WallMs(EPOCH_START_MS + epoch * EPOCH_MS))
    end_old_authority(txn, old, "the cluster was restored from a backup")
    txn.audit("", "restore", cluster_id, f"from a backup of '{former.cluster_id}'")
    # A retried request must not return a session that the restore has ended.
    new.requests = {
        request_id: outcome for request_id, outcome in new.requests.items() if not outcome.handle
    }
    return new


def end_old_authority(txn: Transaction, old: OldAuthority, why: str) -> None:
    """Ends all sessions, begins the waits, and finishes `txn`. The state has its new epoch."""
    state = txn.state
    state.quiet_ms, state.awaited = old.quiet_ms, {}
    for group in state.members:
        members = state.mutable_members(group)
        for member in members.values():
            # A member with a queued session has to request it again.
            members[member.id] = replace(member, queued=None)
    for session in list(state.sessions.values()):
        txn.end(session, Cause.RESTORED)
    for group in list(state.groups):
        restarts.interrupt(txn, group, why)
    for awaited, wait_ms in old.failsafe_ms.items():
        _await_old_primary(txn, awaited, wait_ms)
    txn.finish()
    state.groups = {group.name: _drop_stale_data(group) for group in state.groups.values()}


def _await_old_primary(txn: Transaction, name: GroupName, wait_ms: int) -> None:
    """The backup's successor set may be stale, so no member can prove that the old cluster's last
    primary has stopped. Only the limit or an operator ends the wait."""
    state, group = txn.state, txn.state.groups.get(name)
    record = Failsafe(
        version=state.applied,
        limit_ms=group.failsafe.limit_ms if group and group.failsafe else 0,
        former_term=Term(state.settings.epoch << TERM_COUNTER_BITS),
        former_wait_ms=wait_ms,
        former_promise_ms=state.quiet_ms,
    )
    if group is None:
        state.awaited[name] = Group(name=name, failsafe=record)
    else:
        txn.put_failsafe(name, record)


def _drop_stale_data(group: Group) -> Group:
    """Drops what may have changed since the backup: any slot may have had another owner, and any
    standby may have fallen behind."""
    slots = tuple(
        replace(slot, vacant_cause=Cause.RESTORED, vacant_request=None)
        if slot.term or group.spec.hold_ms
        else slot
        for slot in group.slots
    )
    heirs = UNKNOWN_HEIRS if group.heirs or group.data else ()
    return replace(group, slots=slots, heirs=heirs, lineage=None)


def end_quiet(txn: Transaction, command: EndQuiet) -> Outcome:
    if 0 < command.epoch < txn.state.settings.epoch:
        return Outcome()
    txn.state.quiet_ms = 0
    txn.all_groups_changed()
    return Outcome()
