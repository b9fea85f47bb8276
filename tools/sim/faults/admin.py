"""Operator actions during a run: switchovers, drains, pauses, group changes, schedules."""

from dataclasses import replace
from functools import partial
from typing import Any

from coord.core.commands import (
    AddAuditEntry,
    Command,
    Configure,
    ConfiguredGroup,
    DeleteGroup,
    DropAppointment,
    KeepAppointment,
    PutAppointment,
    PutGroup,
    RemoveMember,
    ReportRouter,
    SetDrain,
    SetPause,
)
from coord.core.ids import GroupName, MemberId, SlotIndex, Term, WallMs
from coord.core.planning.requests import failover, switchover
from coord.core.schedule import Appointment
from coord.core.state import Outcome, Router
from coord.errors import CoordError, OutcomeUnknown, Rejected
from tools.sim.cluster.member import ZONES
from tools.sim.cluster.node import SimNode
from tools.sim.env.clock import MS
from tools.sim.faults.context import Fault, FaultContext, pick_node
from tools.sim.faults.membership import reconcile_nodes


def submit(sim: FaultContext, command: Command) -> None:
    request_id = getattr(command, "request_id", "")
    pick_node(sim).submit(command, partial(_check_outcome, sim, request_id))


def _check_outcome(sim: FaultContext, request_id: str, answer: Outcome | CoordError) -> None:
    # A node counts the copies that it sent, which assumes that links never duplicate a message.
    if not sim.options.reorder_rate:
        sim.checker.outcomes.answered(request_id, answer)


def operator_sends_with_timeouts(sim: FaultContext) -> str:
    """Sends requests that time out because their node receives nothing from its peers. Those with
    an unknown outcome are retried at the same node."""

    def send(node: SimNode, command: AddAuditEntry, timeout_ms: float, retries: int) -> None:
        def answered(answer: Outcome | CoordError) -> None:
            _check_outcome(sim, command.request_id, answer)
            if retries and isinstance(answer, OutcomeUnknown):
                send(node, command, timeout_ms, retries - 1)

        node.submit(command, answered, timeout_ms)

    node = sim.rng.one_of(sim.nodes)
    peers = [peer.name for peer in sim.nodes if peer is not node]
    for peer in peers:
        sim.network.block(peer, node.name)
        sim.later(1, 6, partial(sim.network.unblock, peer, node.name))
    for _ in range(6):
        command = AddAuditEntry(
            request_id=sim.request_id("note"), action="note", target="", outcome=""
        )
        timeout_ms = sim.rng.between(1, 1500) * sim.options.time_scale
        sim.later(0, 1, partial(send, node, command, timeout_ms, sim.rng.integer(0, 2)))
    return f"an operator sends requests to {node.name}, which receives nothing from its peers"


def _pick_group(sim: FaultContext) -> GroupName:
    return sim.rng.one_of(sim.options.groups).name


def operator_moves_a_slot(sim: FaultContext) -> str:
    leader = sim.ready_leader
    if leader is None:
        return ""
    view = leader.replica.leader.view(leader.replica.state)
    name, request_id = _pick_group(sim), sim.request_id("move")
    group = leader.replica.state.groups.get(name)
    slot = SlotIndex(sim.rng.integer(0, len(group.slots) - 1 if group else 0))
    members = [m.name for m in sim.members if m.group == name]
    manual = sim.rng.happens(0.3)
    try:
        if manual:
            to = sim.rng.one_of(members)
            command, _ = failover(view, name, slot, to, now=False, request_id=request_id)
        else:
            command = switchover(view, name, slot, "", request_id=request_id)
    except Rejected:
        return ""
    submit(sim, command)
    return f"an operator moves {name}/{slot}"


def routers_drain_slowly(sim: FaultContext) -> str:
    """Two routers register, and a move follows. Each then drains, leaves or just expires."""
    leader, name = sim.leader(), _pick_group(sim)
    if leader is None:
        return ""
    state = leader.replica.state
    term = state.groups[name].slots[0].term if name in state.groups else Term(0)
    for router in (Router(id="r1"), Router(id="r2")):
        first = ReportRouter(request_id=sim.request_id("router"), group=name, router=router)
        submit(sim, first)
        last = replace(
            first,
            request_id=sim.request_id("router"),
            drained_term=term,
            leave=sim.rng.happens(0.3),
        )
        if sim.rng.happens(0.7):
            sim.later(0.3, 2, partial(submit, sim, last))
    sim.later(0.1, 0.3, partial(operator_moves_a_slot, sim))
    return f"routers register for {name}"


def operator_pauses(sim: FaultContext) -> str:
    name = _pick_group(sim)
    submit(
        sim, SetPause(request_id=sim.request_id("pause"), group=name, paused=True, reason="work")
    )

    def resume() -> None:
        submit(sim, SetPause(request_id=sim.request_id("resume"), group=name, paused=False))

    sim.later(0.5, 6, resume)
    return f"an operator pauses {name}"


def _drain_for_a_while(sim: FaultContext, **target: Any) -> None:
    def drain(drained: bool) -> None:
        submit(sim, SetDrain(request_id=sim.request_id("drain"), drained=drained, **target))

    drain(True)
    sim.later(0.5, 6, lambda: drain(False))


def operator_drains(sim: FaultContext) -> str:
    member = sim.rng.one_of(sim.members)
    _drain_for_a_while(sim, group=member.group, member=member.name)
    return f"an operator drains {member.key}"


def operator_drains_a_zone(sim: FaultContext) -> str:
    place = f"zone:{sim.rng.one_of(ZONES)}"
    _drain_for_a_while(sim, place=place)
    return f"an operator drains {place}"


def operator_changes_a_group(sim: FaultContext) -> str:
    name = _pick_group(sim)
    leader = sim.leader()
    group = leader.replica.state.groups.get(name) if leader else None
    if group is None:
        return ""
    spec = replace(
        group.spec,
        slots=max(1, group.spec.slots + sim.rng.integer(-1, 1)) if group.spec.slots > 1 else 1,
        lease_ms=int(sim.rng.integer(800, 5000) * sim.options.time_scale),
        max_moves=sim.rng.integer(0, 2),
        resume=sim.rng.happens(0.5),
    )
    command = PutGroup(
        request_id=sim.request_id("set"), name=name, spec=spec, generation=group.generation
    )
    submit(sim, command)
    return f"an operator changes {name}"


def operator_applies_a_configuration(sim: FaultContext) -> str:
    """Changes the leases and the drift margin while sessions hold the old ones. The nodes' files
    stay as they are. The values stay within what the run's clocks and its restores allow for."""
    leader = sim.ready_leader
    if leader is None:
        return ""
    state, planned = leader.replica.state, sim.options.settings
    lease_max_ms = int(planned.lease_max_ms * sim.rng.one_of([0.8, 1, 1]))
    settings = replace(
        state.settings,
        lease_default_ms=min(
            lease_max_ms, int(sim.rng.integer(800, 5000) * sim.options.time_scale)
        ),
        lease_max_ms=lease_max_ms,
        drift_ppm=planned.drift_ppm * sim.rng.integer(1, 2),
    )
    groups = []
    if group := state.groups.get(_pick_group(sim)):
        spec = replace(group.spec, lease_ms=0)
        groups.append(
            ConfiguredGroup(name=group.name, spec=spec, from_file=spec, generation=group.generation)
        )
    command = Configure(
        request_id=sim.request_id("configure"),
        settings=settings,
        previous=state.settings,
        groups=tuple(groups),
    )
    submit(sim, command)
    return "an operator applies a configuration"


def operator_recreates_a_group(sim: FaultContext) -> str:
    planned = sim.rng.one_of(sim.options.groups)
    submit(sim, DeleteGroup(request_id=sim.request_id("delete"), name=planned.name))

    def create() -> None:
        command = PutGroup(request_id=sim.request_id("make"), name=planned.name, spec=planned.spec)
        submit(sim, command)

    for delay_s in (1, 4, 8, 12):
        sim.later(delay_s, delay_s + 0.1, create)
    return f"an operator deletes and recreates {planned.name}"


def operator_removes_a_member(sim: FaultContext) -> str:
    if not any(node.running for node in sim.nodes):
        return ""
    member = sim.rng.one_of(sim.members)
    command = RemoveMember(
        request_id=sim.request_id("remove"), group=member.group, member=MemberId(member.name)
    )
    submit(sim, command)
    return f"an operator removes {member.key}"


def operator_transfers_leadership(sim: FaultContext) -> str:
    leader = sim.leader()
    if leader is None or not leader.running:
        return ""

    def transfer(node: SimNode) -> None:
        node.engine.transfer_leadership()

    leader.dispatch(transfer)
    sim.world.after(MS, leader.wake)
    return f"{leader.name} is asked to transfer leadership"


POLLS = 4
"""How many times the nodes poll for due operations after each new one."""


def operator_schedules_an_operation(sim: FaultContext) -> str:
    """Every node tries to start it, as a deposed leader would alongside its successor."""
    name = sim.rng.one_of(sim.options.groups).name
    request_id = sim.request_id("schedule")
    operation = Appointment(group=name, due_ms=WallMs(sim.world.now_us // MS))
    command = PutAppointment(request_id=request_id, appointment=operation)
    sim.rng.one_of(sim.nodes).submit(command)
    for _ in range(POLLS):
        sim.later(0.1, 4, lambda: _start_due(sim))
    sim.later(1, 6, lambda: _cancel_all(sim))
    return f"an operator schedules an operation for {name}"


def _start_due(sim: FaultContext) -> None:
    for node in sim.nodes:
        if node.running:
            for operation in node.replica.state.appointments.values():
                if not operation.begun_ms:
                    _start_operation(sim, node, operation)


def _start_operation(sim: FaultContext, node: SimNode, operation: Appointment) -> None:
    def on_outcome(outcome: Outcome | CoordError) -> None:
        if isinstance(outcome, Outcome) and not outcome.error:
            sim.checker.operation_started(node, operation)
            record(outcome="done", next_ms=WallMs(operation.due_ms + 1))

    def record(outcome: str = "", next_ms: WallMs = WallMs(0)) -> None:
        request_id = sim.request_id("keep")
        command = KeepAppointment(
            request_id=request_id,
            id=operation.id,
            due_ms=operation.due_ms,
            outcome=outcome,
            next_ms=next_ms,
        )
        node.submit(command, (lambda _: None) if outcome else on_outcome)

    record()


def _cancel_all(sim: FaultContext) -> None:
    node = sim.rng.one_of(sim.nodes)
    for operation_id in node.replica.state.appointments if node.running else ():
        node.submit(DropAppointment(request_id=sim.request_id("cancel"), id=operation_id))


def undo_admin_changes(sim: FaultContext) -> None:
    """Reverts drains and pauses, recreates deleted groups, and completes node changes."""
    if sim.ready_leader is None:
        return
    reconcile_nodes(sim)
    state = sim.ready_leader.replica.state
    if state.settings.lease_max_ms < sim.options.settings.lease_max_ms:
        settings = replace(state.settings, lease_max_ms=sim.options.settings.lease_max_ms)
        request_id = sim.request_id("configure")
        submit(sim, Configure(request_id=request_id, settings=settings, previous=state.settings))
    for place in state.drained_places:
        submit(sim, SetDrain(request_id=sim.request_id("undrain"), place=place, drained=False))
    for plan in sim.options.groups:
        group = state.groups.get(plan.name)
        if group is None:
            submit(sim, PutGroup(request_id=sim.request_id("make"), name=plan.name, spec=plan.spec))
        elif group.pause is not None:
            submit(
                sim, SetPause(request_id=sim.request_id("resume"), group=plan.name, paused=False)
            )
        for member in state.members.get(plan.name, {}).values():
            if member.drained:
                request_id = sim.request_id("undrain")
                submit(
                    sim,
                    SetDrain(
                        request_id=request_id, group=plan.name, member=member.id, drained=False
                    ),
                )


ADMIN_FAULTS: dict[Fault, float] = {
    operator_moves_a_slot: 3,
    operator_sends_with_timeouts: 2,
    operator_pauses: 1,
    operator_drains: 1,
    operator_drains_a_zone: 0.5,
    operator_changes_a_group: 1,
    operator_applies_a_configuration: 1,
    operator_recreates_a_group: 0.5,
    operator_removes_a_member: 1,
    operator_transfers_leadership: 1,
    operator_schedules_an_operation: 0.5,
    routers_drain_slowly: 1,
}
