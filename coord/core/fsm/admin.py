"""Handlers for administrative commands: groups, pauses, drains, the schedule and membership.

The messages here are stored in the replicated state and cannot be reworded (see `coord.core.fsm`).
"""

from collections.abc import Collection

from coord.core import failsafe, schedule
from coord.core.commands import (
    AddAuditEntry,
    DeleteGroup,
    DropAppointment,
    InitCluster,
    KeepAppointment,
    PutAppointment,
    PutGroup,
    RemoveMember,
    SetDrain,
    SetNodes,
    SetPause,
)
from coord.core.events import NodesChanged
from coord.core.fsm import restarts
from coord.core.fsm.transaction import Transaction, rejected, trim_slots
from coord.core.ids import NO_SESSION, GroupName, WallMs
from coord.core.levels import CONFIGURE_LEVEL, STOP_PROOF_LEVEL
from coord.core.records import replace
from coord.core.settings import join_problems, validate_spec
from coord.core.state import DRILL, DRILLS_KEPT, Group, GroupSpec, Outcome, Pause, Slot, State

GROUPS_MAX = 10_000


def bootstrap(txn: Transaction, command: InitCluster) -> Outcome:
    state = txn.state
    if not state.settings.cluster_id:
        state.settings = command.settings
    known = set(state.groups_from_file)
    new: dict[GroupName, Group] = {}
    for group in command.groups:
        if group.name not in known:
            new.setdefault(group.name, group)
    state.groups_from_file += tuple(new)
    for group in new.values():
        invalid = validate_spec(group.spec, state.settings)
        if not (
            existing_group(state, group.name)
            or invalid
            or why_not_creatable(state, group.name, group.spec)
        ):
            create_group(txn, group.name, group.spec, group.spec)
    return Outcome()


def put_group(txn: Transaction, command: PutGroup) -> Outcome:
    state, name = txn.state, command.name
    problems = validate_spec(command.spec, state.settings)
    if problems:
        return rejected("InvalidArgument", f"group '{name}': {join_problems(problems)}")
    group = existing_group(state, name)
    if command.generation == 0:
        is_waiting = group and group.deleting and group.failsafe and group.failsafe.former_term
        if is_waiting and state.feature_level >= STOP_PROOF_LEVEL:
            return rejected(
                "AlreadyExists",
                f"group '{name}' is still being deleted, because its former primary may be running "
                f"in failsafe mode; if that has certainly stopped: coordctl group delete {name} "
                f"--now",
            )
        if group is not None:
            status = "is still being deleted" if group.deleting else "exists already"
            return rejected(
                "AlreadyExists",
                f"group '{name}' {status}; change it with: coordctl group set {name}",
            )
        if len(state.permanent_names()) >= GROUPS_MAX:
            return rejected("TooMuch", f"the cluster holds {GROUPS_MAX} groups, its limit")
        if problem := why_not_creatable(state, name, command.spec):
            return rejected("Conflict", problem)
        create_group(txn, name, command.spec, GroupSpec())
        txn.audit(command.actor, "group create", name)
        return Outcome(generation=state.groups[name].generation)
    if group is None and name in state.groups:
        return rejected(
            "NotFound",
            f"'{name}' is only the temporary group of a lock; to give it settings, create it "
            f"with: coordctl group create {name}",
        )
    if group is None or group.deleting:
        return rejected("NotFound", f"there is no group '{name}'")
    if group.generation != command.generation:
        return rejected(
            "Conflict",
            f"group '{name}' was changed meanwhile (generation {group.generation}, not "
            f"{command.generation}); read it again and repeat the change",
        )
    if problem := why_not_updatable(group, command.spec):
        return rejected("Conflict", problem)
    update_group(txn, group, command.spec, spec_from_file(group, state.groups_from_file))
    txn.audit(command.actor, "group set", name)
    return Outcome(generation=group.generation + 1)


def existing_group(state: State, name: GroupName) -> Group | None:
    """The group that keeps this name from being created. A temporary one is taken over instead."""
    group = state.groups.get(name)
    return None if group and group.temporary and not group.deleting else group


def why_not_creatable(state: State, name: GroupName, spec: GroupSpec) -> str:
    """Why no group of this name can have this valid spec yet. Empty if it can."""
    if (group := state.groups.get(name)) and group.temporary:
        return why_not_updatable(group, spec)
    if name in state.awaited and spec.slots > 1:
        remedy = f"; if it has certainly stopped: coordctl group end-wait {name}"
        return (
            f"a primary of group '{name}' from before the restore may still be running in failsafe "
            f"mode; until its limit has passed, the group can be created only with one slot"
            f"{remedy if state.feature_level >= STOP_PROOF_LEVEL else ''}"
        )
    return ""


def why_not_updatable(group: Group, spec: GroupSpec) -> str:
    """Why the group cannot get this valid spec yet. Empty if it can."""
    if group.failsafe is not None and spec.slots > 1:
        return (
            f"group '{group.name}' cannot get more slots while failsafe mode is in force; first "
            f"run `coordctl group set {group.name} --failsafe 0s`, which takes effect once the "
            f"primary has acknowledged it"
        )
    if spec.failsafe_ms and len(group.slots) > 1:
        return f"group '{group.name}' still has {len(group.slots)} slots; shrink it to one first"
    return ""


def spec_from_file(group: Group, groups_from_file: Collection[GroupName]) -> GroupSpec:
    """The spec that a configuration file last gave the group. If that is unknown, every value that
    is not a default counts as set by a command."""
    if group.from_file is not None:
        return group.from_file
    return group.spec if group.generation == 1 and group.name in groups_from_file else GroupSpec()


def update_group(txn: Transaction, group: Group, spec: GroupSpec, from_file: GroupSpec) -> None:
    slots = group.slots + (Slot(),) * (spec.slots - len(group.slots))
    txn.state.groups[group.name] = replace(
        group,
        spec=spec,
        slots=trim_slots(slots, spec.slots),
        generation=group.generation + 1,
        from_file=from_file if txn.state.feature_level >= CONFIGURE_LEVEL else None,
    )
    txn.group_changed(group.name)
    if spec.failsafe_ms != group.spec.failsafe_ms:
        _change_failsafe_limit(txn, group.name)


def _change_failsafe_limit(txn: Transaction, name: GroupName) -> None:
    txn.put_failsafe(name, failsafe.limit_changed(txn.state.groups[name], txn.index))


def create_group(txn: Transaction, name: GroupName, spec: GroupSpec, from_file: GroupSpec) -> None:
    if temporary := txn.state.groups.get(name):  # Its holder and waiters stay.
        update_group(txn, replace(temporary, temporary=False, creator=""), spec, from_file)
        txn.state.count_group(temporary, -1)
        txn.state.count_group(txn.state.groups[name], 1)
        return
    awaited = txn.state.awaited.pop(name, None)
    txn.state.groups[name] = Group(
        name=name,
        spec=spec,
        slots=(Slot(),) * spec.slots,
        created_at_ms=txn.at_ms,
        failsafe=awaited.failsafe if awaited else None,
        from_file=from_file if txn.state.feature_level >= CONFIGURE_LEVEL else None,
    )
    txn.state.count_group(txn.state.groups[name], 1)
    txn.state.members[name] = {}
    txn.group_changed(name)
    if spec.failsafe_ms:
        _change_failsafe_limit(txn, name)


def delete_group(txn: Transaction, command: DeleteGroup) -> Outcome:
    """Marks the group as deleted. It is removed as soon as no member can be working in it."""
    group = txn.state.groups.get(command.name)
    if group is None:
        return rejected("NotFound", f"there is no group '{command.name}'")
    if not group.deleting:
        txn.state.groups[command.name] = replace(group, deleting=True)
        txn.audit(command.actor, "group delete", command.name)
    txn.group_changed(command.name)
    return Outcome()


def set_pause(txn: Transaction, command: SetPause) -> Outcome:
    group = txn.state.groups.get(command.group)
    if group is None:
        return rejected("NotFound", f"there is no group '{command.group}'")
    is_expiry = command.until_ms and not command.paused  # Proposed since feature level 6.
    if is_expiry and group.pause is not None and group.pause.until_ms != command.until_ms:
        return Outcome()  # An operator has replaced the pause that ended.
    pause = None
    if command.paused:
        pause = Pause(
            reason=command.reason,
            actor=command.actor,
            since_ms=command.at_ms,
            until_ms=command.until_ms,
        )
    txn.state.groups[command.group] = replace(group, pause=pause)
    txn.group_changed(command.group)
    if command.actor:
        action = "pause" if command.paused else "resume"
        txn.audit(command.actor, action, command.group, command.reason or "done")
    return Outcome()


def set_drain(txn: Transaction, command: SetDrain) -> Outcome:
    state = txn.state
    reason = command.reason or "drained"
    action = "drain" if command.drained else "undrain"
    if command.place:
        if command.drained:
            state.drained_places[command.place] = reason
        else:
            state.drained_places.pop(command.place, None)
        txn.all_groups_changed()
        txn.audit(command.actor, action, command.place, command.reason or "done")
        return Outcome()
    members = state.members.get(command.group, {})
    member = members.get(command.member)
    if member is None:
        return rejected("NotFound", f"group '{command.group}' has no member '{command.member}'")
    drained = replace(member, drained=reason if command.drained else "")
    state.mutable_members(command.group)[command.member] = drained
    txn.group_changed(command.group)
    target = f"{command.group}/{command.member}"
    txn.audit(command.actor, action, target, command.reason or "done")
    return Outcome()


def remove_member(txn: Transaction, command: RemoveMember) -> Outcome:
    member = txn.state.members.get(command.group, {}).get(command.member)
    record = txn.state.groups[command.group].failsafe if command.group in txn.state.groups else None
    # A successor can outlast its member record.
    if member is None and not (record and failsafe.find(record, command.member)):
        return rejected("NotFound", f"group '{command.group}' has no member '{command.member}'")
    members = txn.state.mutable_members(command.group)
    if member is None or member.session == NO_SESSION:
        members.pop(command.member, None)
        if record is not None:
            txn.put_failsafe(command.group, failsafe.removed(record, command.member, txn.index))
    else:
        members[command.member] = replace(member, removing=True, queued=None)
    txn.group_changed(command.group)
    txn.audit(command.actor, "member remove", f"{command.group}/{command.member}")
    return Outcome()


def put_appointment(txn: Transaction, command: PutAppointment) -> Outcome:
    requested, appointments = command.appointment, txn.state.appointments
    group = txn.state.groups.get(requested.group)
    if group is None or group.deleting:
        return rejected("NotFound", f"there is no group '{requested.group}'")
    if not 0 <= requested.slot < group.spec.slots:
        return rejected("NotFound", f"group '{requested.group}' has no slot {requested.slot}")
    if problem := schedule.why_invalid(requested, txn.at_ms):
        return rejected("InvalidArgument", f"this cannot be scheduled: {problem}")
    if problem := restarts.why_excluded(txn.state, requested):
        return rejected("Conflict", problem)
    if len(appointments) >= schedule.APPOINTMENTS_MAX:
        return rejected("TooMuch", f"{schedule.APPOINTMENTS_MAX} appointments stand, the limit")
    appointment = replace(requested, id=str(txn.index), begun_ms=WallMs(0), outcome="")
    appointments[appointment.id] = appointment
    txn.group_changed(appointment.group)
    txn.audit(
        appointment.actor,
        f"schedule {appointment.act.name.lower()}",
        appointment.group,
        appointment.reason or "done",
    )
    return Outcome()


def advance_appointment(txn: Transaction, command: KeepAppointment) -> Outcome:
    """Marks a scheduled operation as started, or records its outcome and its next due time."""
    appointment = txn.state.appointments.get(command.id)
    finished = bool(command.outcome)
    if (
        appointment is None
        or appointment.due_ms != command.due_ms
        or bool(appointment.begun_ms) != finished
    ):
        return rejected("Conflict", f"appointment {command.id} was kept, or cancelled, meanwhile")
    if not finished:
        updated = replace(appointment, begun_ms=WallMs(max(1, txn.at_ms)))
    else:
        updated = replace(
            appointment, begun_ms=WallMs(0), outcome=command.outcome, due_ms=command.next_ms
        )
    if finished and not command.next_ms:
        del txn.state.appointments[appointment.id]
        action = f"scheduled {appointment.act.name.lower()}"
        txn.audit(appointment.actor, action, appointment.group, command.outcome)
    else:
        txn.state.appointments[appointment.id] = updated
    txn.group_changed(appointment.group)
    return Outcome()


def drop_appointment(txn: Transaction, command: DropAppointment) -> Outcome:
    appointment = txn.state.appointments.pop(command.id, None)
    if appointment is None:
        return rejected("NotFound", f"there is no appointment '{command.id}'")
    txn.group_changed(appointment.group)
    txn.audit(command.actor, f"cancel {appointment.act.name.lower()}", appointment.group)
    if appointment.restart is not None and appointment.begun_ms:
        restarts.interrupt(txn, appointment.group, f"cancelled by {command.actor or 'an operator'}")
    return Outcome()


def set_nodes(txn: Transaction, command: SetNodes) -> Outcome:
    """The change was validated before it entered the log (`core.nodes.why_invalid_change`)."""
    txn.state.roster = command.roster
    txn.events.append(NodesChanged(command.roster))
    if command.action:
        txn.audit(command.actor, command.action, command.target)
    return Outcome()


def add_audit_entry(txn: Transaction, command: AddAuditEntry) -> Outcome:
    txn.audit(command.actor, command.action, command.target, command.outcome)
    group = GroupName(command.target)
    if command.action == DRILL and group in txn.state.groups:
        drills = (*txn.state.drills.get(group, ()), txn.state.audit[-1])
        txn.state.drills[group] = drills[-DRILLS_KEPT:]
    return Outcome()
