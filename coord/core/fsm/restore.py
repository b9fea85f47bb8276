"""A new cluster out of a lost one's backup.

What the lost cluster did after the backup was taken is unknown: it may have granted terms that the
backup has not heard of, to members that still act on them. So nothing of its authority is taken
over, and two things keep the new cluster's apart from it:

- the restore epoch, which is above anything the lost cluster had, so that each new term is higher
  than every old one;
- `State.quiet_ms`: nobody becomes primary before every lease that the lost cluster could have
  acknowledged has run out. It counts from when the new cluster has a leader, and from the beginning
  again with each further one: too long is safe.

What the backup says about the members' data is stale as well: see `why_blocked_by_restore`.

It presumes that the lost cluster is stopped, or it would go on granting.
"""

from dataclasses import replace

from coord.core.commands import EndQuiet
from coord.core.fsm.transaction import Transaction
from coord.core.ids import NOBODY, TERM_COUNTER_BITS, LogIndex, WallMs
from coord.core.leases import expiry_wait_ms
from coord.core.nodes import Roster
from coord.core.planning.view import View
from coord.core.state import UNKNOWN_HEIRS, Cause, Group, Outcome, State

EPOCH_START_MS = 1_735_689_600_000
"""2025-01-01, UTC."""
EPOCH_MS = 60_000
EPOCH_MAX = (1 << (63 - TERM_COUNTER_BITS)) - 1
"""Terms are signed 64-bit numbers. In minutes, the epochs last until 2040."""


def epoch_at(wall_ms: int, former: int) -> int:
    """The epoch for a restore at this time of a state that had the epoch `former`: minutes since
    2025. Raises ValueError if there is none left.

    Two restores of one backup within a minute would get the same. With the usual `lease_max` the
    first of these clusters has granted nothing by then.
    """
    epoch = max((wall_ms - EPOCH_START_MS) // EPOCH_MS, former + 1)
    if epoch > EPOCH_MAX:
        raise ValueError(f"a restore epoch of {epoch} does not fit into a term")
    return epoch


def restore_state(state: State, cluster_id: str, epoch: int, *, cluster_name: str = "") -> State:
    """What the new cluster begins with: every group, member, pause and record, and no authority.

    Equal arguments give equal states: each new node makes its own. Raises ValueError unless the
    cluster is another one and the epoch a later one.
    """
    former = state.settings
    if cluster_id == former.cluster_id:
        raise ValueError(f"'{cluster_id}' is the id of the cluster that the backup is of")
    if not former.epoch < epoch <= EPOCH_MAX:
        raise ValueError(f"the epoch must be {former.epoch + 1} to {EPOCH_MAX}, not {epoch}")
    new = state.copy()
    longest_ms = max([former.lease_max_ms, *(s.ttl_ms for s in new.sessions.values())])
    drift_ppm = max([former.drift_ppm, *(s.drift_ppm for s in new.sessions.values())])
    new.quiet_ms = expiry_wait_ms(longest_ms, drift_ppm)
    name = cluster_name or former.cluster_name
    new.settings = replace(former, cluster_id=cluster_id, cluster_name=name, epoch=epoch)
    new.applied = LogIndex(state.applied + 1)
    new.roster = Roster()  # The new cluster's nodes are those that are made from the backup.
    # From the epoch, not from a clock: all nodes must write the same.
    txn = Transaction(new, new.applied, WallMs(EPOCH_START_MS + epoch * EPOCH_MS))
    for group in new.members:
        members = new.mutable_members(group)
        for member in members.values():
            # Whoever waited for a session asks again.
            members[member.id] = replace(member, queued=None)
    for session in list(new.sessions.values()):
        txn.end(session, Cause.RESTORED)
    txn.audit("", "restore", cluster_id, f"from a backup of '{former.cluster_id}'")
    txn.finish()
    new.groups = {group.name: _drop_stale_data(group) for group in new.groups.values()}
    # A retry must not be told of a session that has ended here.
    new.requests = {wish: told for wish, told in new.requests.items() if not told.handle}
    return new


def _drop_stale_data(group: Group) -> Group:
    """Any slot may have had another owner since the backup, and any standby may have fallen
    behind."""
    slots = tuple(
        replace(slot, vacant_cause=Cause.RESTORED, vacant_request=None) if slot.term else slot
        for slot in group.slots
    )
    heirs = UNKNOWN_HEIRS if group.heirs or group.data else ()
    return replace(group, slots=slots, heirs=heirs, lineage=None)


def why_blocked_by_restore(view: View, group: Group) -> str:
    """Why, because of a restore, this group gets no primary by itself; empty: it may."""
    state = view.state
    if state.quiet_ms:
        return "restored from a backup: the lost cluster's leases must run out first"
    if not state.settings.epoch or any(slot.owner != NOBODY for slot in group.slots):
        return ""
    first_term = state.settings.epoch << TERM_COUNTER_BITS
    stale = 0 < max(slot.term for slot in group.slots) < first_term
    command = f"coordctl failover {group.name} --to MEMBER"
    if group.heirs == UNKNOWN_HEIRS or (stale and (group.heirs or group.data)):
        # Progress cannot decide this: positions on histories that diverged are not comparable.
        return (
            f"restored from a backup, which cannot say who has every commit; find the member that "
            f"was primary last, then: {command}"
        )
    if stale and group.spec.max_lag:
        unused = view.max_progress(group) < 0
        compared = {
            c.session.member
            for c in view.candidates(group)
            if c.report.progress >= 0 or c.session.nofailover or (unused and not c.awaiting_report)
        }
        if missing := sorted(state.members[group.name].keys() - compared):
            return (
                f"restored from a backup, and max_lag cannot be checked without the progress of "
                f"{', '.join(missing[:8])}; start what is missing, or: {command}"
            )
    return ""


def end_quiet(txn: Transaction, command: EndQuiet) -> Outcome:
    txn.state.quiet_ms = 0
    for group in txn.state.groups:
        txn.group_changed(group)
    return Outcome()
