"""Commands by which operators say what they want: groups, pauses, drains, removals."""

from dataclasses import replace

from coord.core import schedule as agenda
from coord.core.commands import (
    DeleteGroup,
    DropAppointment,
    Found,
    KeepAppointment,
    Note,
    PutAppointment,
    PutGroup,
    RemoveMember,
    SetDrain,
    SetNodes,
    SetPause,
)
from coord.core.events import NodesChanged
from coord.core.fsm.transaction import Transaction, rejected
from coord.core.ids import NOBODY, GroupName, WallMs
from coord.core.spec import GROUP_SETTINGS, LEASE_MIN_MS, PROBES, SLOTS_MAX, SettingKind
from coord.core.state import (
    DRILL,
    DRILLS_KEPT,
    Group,
    GroupSpec,
    Outcome,
    Pause,
    Settings,
    Slot,
)

GROUPS_MAX = 10_000


def bootstrap(txn: Transaction, command: Found) -> Outcome:
    state = txn.state
    if not state.settings.cluster_id:
        state.settings = command.settings
    for group in command.groups:
        if group.name in state.seeded:
            continue
        state.seeded = (*state.seeded, group.name)
        if group.name not in state.groups and not validate_spec(group.spec, state.settings):
            _create(txn, group.name, group.spec)
    return Outcome()


def validate_spec(spec: GroupSpec, settings: Settings) -> list[str]:
    """Everything that is wrong with a spec, in sentences. Empty: it can be used."""
    lease_ms = spec.lease_ms or settings.lease_default_ms
    checks = [
        (1 <= spec.slots <= SLOTS_MAX, f"slots must be 1 to {SLOTS_MAX}, not {spec.slots}"),
        (
            (not spec.lease_ms or lease_ms >= LEASE_MIN_MS) and lease_ms <= settings.lease_max_ms,
            f"lease must be {LEASE_MIN_MS} ms to {settings.lease_max_ms} ms, not {lease_ms} ms",
        ),
        (
            not 0 < spec.objective_ms < lease_ms,
            f"an objective of {spec.objective_ms} ms cannot be met with a lease of {lease_ms} ms: "
            f"a crashed primary's lease has to run out first",
        ),
        (spec.release_timeout_ms > 0, "release_timeout must be above 0"),
        (
            PROBES.fullmatch(spec.probe) is not None,
            f'probe must be "ping", "tcp", "grpc" or "http:/PATH", not {spec.probe[:60]!r}',
        ),
    ]
    problems = [message for valid, message in checks if not valid]
    for setting in GROUP_SETTINGS:
        numeric = setting.kind in (SettingKind.INTEGER, SettingKind.DURATION)
        if not numeric or setting.name in ("slots", "lease", "release_timeout"):  # Checked above.
            continue
        value = getattr(spec, setting.attribute)
        if value < setting.minimum and value != setting.default:
            problems.append(
                f"{setting.name} must be at least {setting.minimum}, not {value}"
                if setting.minimum
                else f"{setting.attribute} must not be negative"
            )
    return problems


def put_group(txn: Transaction, command: PutGroup) -> Outcome:
    state, name = txn.state, command.name
    wrong = validate_spec(command.spec, state.settings)
    if wrong:
        return rejected("InvalidArgument", f"group '{name}': {'; '.join(wrong)}")
    known = state.groups.get(name)
    if command.generation == 0:
        if known is not None:
            state_of = "is still being deleted" if known.deleting else "exists already"
            return rejected(
                "AlreadyExists",
                f"group '{name}' {state_of}; change it with: coordctl group set {name}",
            )
        if len(state.groups) >= GROUPS_MAX:
            return rejected("TooMuch", f"the cluster holds {GROUPS_MAX} groups, its limit")
        _create(txn, name, command.spec)
        txn.audit(command.actor, "group create", name)
        return Outcome(generation=1)
    if known is None or known.deleting:
        return rejected("NotFound", f"there is no group '{name}'")
    if known.generation != command.generation:
        return rejected(
            "Conflict",
            f"group '{name}' was changed meanwhile (generation {known.generation}, not "
            f"{command.generation}); read it again and repeat the change",
        )
    slots = known.slots + (Slot(),) * (command.spec.slots - len(known.slots))
    while len(slots) > command.spec.slots and slots[-1].owner == NOBODY:
        slots = slots[:-1]
    generation = known.generation + 1
    state.groups[name] = replace(known, spec=command.spec, slots=slots, generation=generation)
    txn.group_changed(name)
    txn.audit(command.actor, "group set", name)
    return Outcome(generation=generation)


def _create(txn: Transaction, name: GroupName, spec: GroupSpec) -> None:
    txn.state.groups[name] = Group(
        name=name, spec=spec, slots=(Slot(),) * spec.slots, created_at_ms=txn.at_ms
    )
    txn.state.members[name] = {}
    txn.group_changed(name)


def delete_group(txn: Transaction, command: DeleteGroup) -> Outcome:
    """Frees the name at once if nobody is there; else when the last session has ended."""
    known = txn.state.groups.get(command.name)
    if known is None:
        return rejected("NotFound", f"there is no group '{command.name}'")
    if not known.deleting:
        txn.state.groups[command.name] = replace(known, deleting=True)
        txn.audit(command.actor, "group delete", command.name)
    txn.group_changed(command.name)
    return Outcome()


def set_pause(txn: Transaction, command: SetPause) -> Outcome:
    known = txn.state.groups.get(command.group)
    if known is None:
        return rejected("NotFound", f"there is no group '{command.group}'")
    pause = None
    if command.paused:
        pause = Pause(
            reason=command.reason,
            actor=command.actor,
            since_ms=command.at_ms,
            until_ms=command.until_ms,
        )
    txn.state.groups[command.group] = replace(known, pause=pause)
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
            state.closed_places[command.place] = reason
        else:
            state.closed_places.pop(command.place, None)
        for name in state.groups:
            txn.group_changed(name)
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
    if member is None:
        return rejected("NotFound", f"group '{command.group}' has no member '{command.member}'")
    members = txn.state.mutable_members(command.group)
    if member.session == NOBODY:
        del members[command.member]
    else:
        members[command.member] = replace(member, removing=True, queued=None)
    txn.group_changed(command.group)
    txn.audit(command.actor, "member remove", f"{command.group}/{command.member}")
    return Outcome()


def put_appointment(txn: Transaction, command: PutAppointment) -> Outcome:
    wanted, appointments = command.appointment, txn.state.appointments
    group = txn.state.groups.get(wanted.group)
    if group is None or group.deleting:
        return rejected("NotFound", f"there is no group '{wanted.group}'")
    if not 0 <= wanted.slot < group.spec.slots:
        return rejected("NotFound", f"group '{wanted.group}' has no slot {wanted.slot}")
    if wrong := agenda.why_invalid(wanted, txn.at_ms):
        return rejected("InvalidArgument", f"this cannot be scheduled: {wrong}")
    if len(appointments) >= agenda.APPOINTMENTS_MAX:
        return rejected("TooMuch", f"{agenda.APPOINTMENTS_MAX} appointments stand, the limit")
    made = replace(wanted, id=str(txn.index), begun_ms=WallMs(0), outcome="")
    appointments[made.id] = made
    txn.group_changed(made.group)
    txn.audit(made.actor, f"schedule {made.act.name.lower()}", made.group, made.reason or "done")
    return Outcome()


def advance_appointment(txn: Transaction, command: KeepAppointment) -> Outcome:
    """Begins it, or notes its outcome and when it is due again."""
    known = txn.state.appointments.get(command.id)
    ends = bool(command.outcome)
    if known is None or known.due_ms != command.due_ms or bool(known.begun_ms) != ends:
        return rejected("Conflict", f"appointment {command.id} was kept, or cancelled, meanwhile")
    if not ends:
        kept = replace(known, begun_ms=WallMs(max(1, txn.at_ms)))
    else:
        kept = replace(known, begun_ms=WallMs(0), outcome=command.outcome, due_ms=command.next_ms)
    if ends and not command.next_ms:
        del txn.state.appointments[known.id]
        what = f"scheduled {known.act.name.lower()}"
        txn.audit(known.actor, what, known.group, command.outcome)
    else:
        txn.state.appointments[known.id] = kept
    txn.group_changed(known.group)
    return Outcome()


def drop_appointment(txn: Transaction, command: DropAppointment) -> Outcome:
    known = txn.state.appointments.pop(command.id, None)
    if known is None:
        return rejected("NotFound", f"there is no appointment '{command.id}'")
    txn.group_changed(known.group)
    txn.audit(command.actor, f"cancel {known.act.name.lower()}", known.group)
    return Outcome()


def set_nodes(txn: Transaction, command: SetNodes) -> Outcome:
    """Whether it may be is judged before it enters the log (`core.nodes.objection`)."""
    txn.state.roster = command.roster
    txn.events.append(NodesChanged(command.roster))
    if command.action:
        txn.audit(command.actor, command.action, command.target)
    return Outcome()


def note(txn: Transaction, command: Note) -> Outcome:
    txn.audit(command.actor, command.action, command.target, command.outcome)
    group = GroupName(command.target)
    if command.action == DRILL and group in txn.state.groups:
        drills = (*txn.state.drills.get(group, ()), txn.state.audit[-1])
        txn.state.drills[group] = drills[-DRILLS_KEPT:]
    return Outcome()
