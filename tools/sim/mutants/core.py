"""Patches that disable safeguards of the state machine, the planner and restore."""

from collections.abc import Callable
from dataclasses import replace
from itertools import count
from typing import Any

from coord.core.commands import (
    AskRelease,
    DeleteGroup,
    KeepAppointment,
    Open,
    RemoveMember,
    Transfer,
)
from coord.core.fsm import admin, machine, transaction, transfers
from coord.core.identity import ClusterIdentity
from coord.core.ids import NO_SESSION
from coord.core.planning import moves, planner, ranking
from coord.core.state import Cause, Group, State
from coord.engine.storage import identity
from coord.node import replica
from tools.sim.cluster import identity as sim_identity
from tools.sim.faults import restore
from tools.sim.mutants.base import HANDOVERS, MEMBERS, mutant
from tools.sim.patches import Original, Patches

# ---- state machine ----


@mutant(
    "an expiry is ignored if the session was renewed after the decision",
    disk_check="renewal before expiry",
)
def expiry_unchecked(patches: Patches) -> None:
    def transfer(txn: Any, command: Transfer) -> Any:
        renewed = txn.state.renewed
        endings = tuple(
            replace(ending, renewed_index=renewed.get(ending.handle, (0, 0))[0])
            for ending in command.endings
        )
        return transfers.transfer(txn, replace(command, endings=endings))

    patches.replace(machine, "_HANDLERS", machine._HANDLERS | {Transfer: transfer})


@mutant(
    "a grant is ignored if the slot changed after the decision",
    faults=(*HANDOVERS, "isolate_node", "freeze_node", "kill_leader"),
)
def grants_unchecked(patches: Patches) -> None:
    def transfer(txn: Any, command: Transfer) -> Any:
        for grant in command.grants:
            slot = txn.slot(grant.group, grant.slot)
            if slot is not None and slot.owner != NO_SESSION:
                txn.put_slot(grant.group, grant.slot, replace(slot, owner=NO_SESSION))
        grants = tuple(
            replace(grant, judged_term=slot.term, judged_owner=slot.owner)
            for grant in command.grants
            if (slot := txn.slot(grant.group, grant.slot)) is not None
        )
        return transfers.transfer(txn, replace(command, grants=grants))

    patches.replace(machine, "_HANDLERS", machine._HANDLERS | {Transfer: transfer})


@mutant(
    "deleting a group never lowers the highest term",
    faults=("operator_recreates_a_group", "member_leaves"),
)
def terms_reset_on_delete(patches: Patches) -> None:
    def forget(original: Original, self: Any, group: Any) -> None:
        original(self, group)
        self.state.highest_term = 0

    patches.wrap(transaction.Transaction, "forget_group", forget)


@mutant(
    "a deleted group's name is reusable only after all its sessions have ended",
    faults=("operator_recreates_a_group", "isolate_member"),
)
def group_deleted_at_once(patches: Patches) -> None:
    """Deleting a group does not wait for its members to stop."""

    def delete(txn: Any, command: DeleteGroup) -> Any:
        for session in [s for s in txn.state.sessions.values() if s.group == command.name]:
            txn.end(session, Cause.REMOVED)
        return admin.delete_group(txn, command)

    patches.replace(machine, "_HANDLERS", machine._HANDLERS | {DeleteGroup: delete})


@mutant(
    "a removed member keeps its session until it releases or its lease ends",
    faults=("operator_removes_a_member", "freeze_member"),
)
def removed_at_once(patches: Patches) -> None:
    """A removed member loses its session at once, without knowing it."""

    def remove(txn: Any, command: RemoveMember) -> Any:
        session = txn.state.session_of(command.group, command.member)
        if session is not None:
            txn.end(session, Cause.REMOVED)
        return admin.remove_member(txn, command)

    patches.replace(machine, "_HANDLERS", machine._HANDLERS | {RemoveMember: remove})


@mutant(
    "a member that regains a slot gets a new term",
    faults=("kill_member", "isolate_member", "member_leaves"),
)
def terms_reused(patches: Patches) -> None:
    """The previous owner of a slot gets it back under its old term."""

    def grant(
        original: Original, self: Any, group: Any, slot: Any, session: Any, **rest: Any
    ) -> Any:
        before = self.slot(group, slot)
        term = original(self, group, slot, session, **rest)
        if before.last_member != session.member:
            return term
        self.put_slot(group, slot, replace(self.slot(group, slot), term=before.term))
        return before.term

    patches.wrap(transaction.Transaction, "grant", grant)


def _last_one_wins(patches: Patches, wins: Callable[[Any, Any], bool]) -> None:
    def open_session(txn: Any, command: Open) -> Any:
        opening = command.opening
        live = txn.state.session_of(opening.group, opening.member)
        is_other = live is not None and live.incarnation != opening.incarnation
        if is_other and opening.id not in txn.state.handles and wins(live, opening):
            txn.end(live, Cause.REMOVED)
        return transfers.open_session(txn, command)

    patches.replace(machine, "_HANDLERS", machine._HANDLERS | {Open: open_session})


@mutant(
    "a second process with a live member's name is refused",
    faults=("start_duplicate_member", "freeze_member"),
    time_scale=1,
)
def duplicate_member_wins(patches: Patches) -> None:
    _last_one_wins(patches, lambda live, opening: opening.resume != live.id)


@mutant(
    "a resume token alone does not end the previous session",
    faults=("start_duplicate_member", "freeze_member"),
)
def token_ends_old_session(patches: Patches) -> None:
    _last_one_wins(patches, lambda live, opening: opening.resume == live.id)


@mutant("a session handle is never reused", faults=MEMBERS)
def handles_reused(patches: Patches) -> None:
    def end(original: Original, self: Any, session: Any, cause: Cause) -> None:
        if session.handle == self.state.last_handle:
            self.state.last_handle -= 1
        original(self, session, cause)

    patches.wrap(transaction.Transaction, "end", end)


@mutant("a repeated request is applied once", faults=("kill_leader", "slow_network", *HANDOVERS))
def requests_run_twice(patches: Patches) -> None:
    def once(original: Original, state: State, index: Any, command: Any) -> Any:
        state.requests.pop(getattr(command, "request_id", ""), None)
        return original(state, index, command)

    patches.wrap(machine, "_apply_once", once)


@mutant("equal logs give equal states", faults=MEMBERS)
def apply_reads_a_clock(patches: Patches) -> None:
    """Each node records a different time."""
    readings = count(1)

    def grant(original: Original, self: Any, *args: Any, **rest: Any) -> Any:
        self.at_ms = next(readings)
        return original(self, *args, **rest)

    patches.wrap(transaction.Transaction, "grant", grant)


@mutant("an owner that is asked to release a slot keeps it until it confirms", faults=HANDOVERS)
def release_not_awaited(patches: Patches) -> None:
    """A release request counts as a completed release."""

    def request_release(txn: Any, command: AskRelease) -> Any:
        outcome = transfers.ask_release(txn, command)
        for release in command.asked:
            slot = txn.slot(release.group, release.slot)
            if slot is not None and slot.release is not None:
                txn.vacate(release.group, release.slot, command.cause)
        return outcome

    patches.replace(machine, "_HANDLERS", machine._HANDLERS | {AskRelease: request_release})


@mutant(
    "drained members and zones get no slots",
    faults=("operator_drains", "operator_drains_a_zone", "kill_member"),
)
def drained_are_eligible(patches: Patches) -> None:
    """Neither the planner nor the state machine checks for drains."""

    def ignore_drains(original: Original, state: State, *args: Any, **kwargs: Any) -> Any:
        members = {
            group: {name: replace(member, drained="") for name, member in by_name.items()}
            for group, by_name in state.members.items()
        }
        undrained = state.copy()
        undrained.members, undrained.drained_places = dict(members), {}
        return original(undrained, *args, **kwargs)

    patches.wrap(transfers, "why_ineligible_by_state", ignore_drains)
    patches.wrap(ranking, "why_ineligible", ignore_drains)


@mutant(
    "a scheduled operation is started once, by one leader",
    faults=("operator_schedules_an_operation", "kill_leader", "isolate_node"),
)
def schedule_runs_twice(patches: Patches) -> None:
    """A leader starts a due operation even if another has started it."""

    def advance(txn: Any, command: KeepAppointment) -> Any:
        operation = txn.state.appointments.get(command.id)
        if operation is not None and not command.outcome:
            txn.state.appointments[operation.id] = replace(
                operation, begun_ms=0, due_ms=command.due_ms
            )
        return admin.advance_appointment(txn, command)

    patches.replace(machine, "_HANDLERS", machine._HANDLERS | {KeepAppointment: advance})


# ---- planner ----


@mutant(
    "the entry that ends a session reassigns all its slots", faults=("kill_member", "freeze_member")
)
def one_slot_per_entry(patches: Patches) -> None:
    def choose(original: Original, *args: Any, **kwargs: Any) -> Any:
        choice = original(*args, **kwargs)
        return replace(choice, grants=choice.grants[:1])

    patches.wrap(planner, "choose", choose)


@mutant(
    "rebalancing moves at most max_moves slots at a time", faults=("kill_member", "member_leaves")
)
def max_moves_ignored(patches: Patches) -> None:
    def rebalance(original: Original, view: Any, group: Group) -> Any:
        return original(view, replace(group, spec=replace(group.spec, max_moves=0)))

    patches.wrap(moves, "_rebalance", rebalance)


# ---- restore ----

RESTORED = ("restore_from_backup", "operator_moves_a_slot", "isolate_member")


def _restored(patches: Patches, change: Callable[[State], None]) -> None:
    def restored(original: Original, *args: Any, **kwargs: Any) -> Any:
        new = original(*args, **kwargs)
        change(new)
        return new

    patches.wrap(restore, "restore_state", restored)


@mutant(
    "a restored cluster grants nothing until the lost cluster's leases have expired",
    faults=RESTORED,
)
def restored_at_once(patches: Patches) -> None:
    _restored(patches, lambda new: setattr(new, "quiet_ms", 0))


@mutant("a restored cluster's terms are above all terms of the lost cluster", faults=RESTORED)
def restored_terms_recur(patches: Patches) -> None:
    """Members follow the restore although its epoch is not higher."""

    def descends_from(self: ClusterIdentity, other: ClusterIdentity) -> bool:
        return any(map(other.matches, self._ancestors()))

    patches.replace(ClusterIdentity, "descends_from", descends_from)
    _restored(patches, lambda new: setattr(new, "settings", replace(new.settings, epoch=0)))


@mutant("a restored cluster rejects the lost cluster's data directories", faults=RESTORED)
def lost_cluster_joins(patches: Patches) -> None:
    """A data directory is accepted regardless of its cluster ID."""

    def open_identity(original: Original, disk: Any, *args: Any, **kwargs: Any) -> Any:
        if identity.NAME in disk.names():
            kwargs["cluster_id"] = identity._decode(disk.read(identity.NAME)).cluster_id
        return original(disk, *args, **kwargs)

    patches.wrap(sim_identity, "open_identity", open_identity)
    patches.replace(replica, "check_cluster_settings", lambda *_: None)
