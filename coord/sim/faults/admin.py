"""Operators at work, meanwhile: switchovers, drains, pauses, groups made, changed and deleted."""

from dataclasses import replace
from functools import partial

from coord.core.commands import (
    Command,
    DeleteGroup,
    Note,
    PutGroup,
    RemoveMember,
    SetDrain,
    SetPause,
)
from coord.core.ids import GroupName, MemberId, SlotIndex
from coord.core.planning.requests import failover, switchover
from coord.core.state import Outcome
from coord.errors import CoordError, OutcomeUnknown, Rejected
from coord.node.leader import Phase
from coord.sim.cluster.member import ZONES
from coord.sim.cluster.node import SimNode
from coord.sim.env.clock import MS
from coord.sim.faults.appointments import operator_makes_an_appointment
from coord.sim.faults.context import Fault, Trouble
from coord.sim.faults.membership import tend


def _ask(sim: Trouble, command: Command) -> None:
    node = sim.rng.one_of([n for n in sim.nodes if n.running] or sim.nodes)
    request_id = getattr(command, "request_id", "")
    node.ask(request_id, command, partial(_check, sim, request_id))


def _check(sim: Trouble, request_id: str, answer: Outcome | CoordError) -> None:
    # A node counts the copies that it sent, which assumes that links never duplicate a message.
    if not sim.options.unruly:
        sim.checkers.outcomes.answered(request_id, answer)


def operator_sends_with_timeouts(sim: Trouble) -> str:
    """Requests that time out because their node stops hearing the others. Those with an unknown
    outcome are retried at the same node."""

    def send(node: SimNode, command: Note, timeout_ms: float, retries: int) -> None:
        def answered(answer: Outcome | CoordError) -> None:
            _check(sim, command.request_id, answer)
            if retries and isinstance(answer, OutcomeUnknown):
                send(node, command, timeout_ms, retries - 1)

        node.ask(command.request_id, command, answered, timeout_ms)

    node = sim.rng.one_of(sim.nodes)
    peers = [peer.name for peer in sim.nodes if peer is not node]
    for peer in peers:
        sim.network.block(peer, node.name)
        sim.later(1, 6, partial(sim.network.unblock, peer, node.name))
    for _ in range(6):
        command = Note(request_id=sim.request("note"), action="note", target="", outcome="")
        timeout_ms = sim.rng.between(1, 1500) * sim.options.pace
        sim.later(0, 1, partial(send, node, command, timeout_ms, sim.rng.whole(0, 2)))
    return f"an operator sends requests to {node.name}, which hears no other node"


def _group(sim: Trouble) -> GroupName:
    return sim.rng.one_of(sim.options.groups).name


def operator_moves_a_slot(sim: Trouble) -> str:
    leader = sim.leader()
    if leader is None or leader.replica.judge.phase is not Phase.JUDGING:
        return ""
    view = leader.replica.judge.view(leader.replica.state)
    name, request_id = _group(sim), sim.request("move")
    group = leader.replica.state.groups.get(name)
    slot = SlotIndex(sim.rng.whole(0, len(group.slots) - 1 if group else 0))
    members = [m.name for m in sim.members if m.group == name]
    by_hand = sim.rng.happens(0.3)
    try:
        if by_hand:
            to = sim.rng.one_of(members)
            command, _ = failover(view, name, slot, to, now=False, request_id=request_id)
        else:
            command = switchover(view, name, slot, "", request_id=request_id)
    except Rejected:
        return ""
    _ask(sim, command)
    return f"an operator moves {name}/{slot}"


def operator_pauses(sim: Trouble) -> str:
    name = _group(sim)
    _ask(sim, SetPause(request_id=sim.request("pause"), group=name, paused=True, reason="work"))

    def resume() -> None:
        _ask(sim, SetPause(request_id=sim.request("resume"), group=name, paused=False))

    sim.later(0.5, 6, resume)
    return f"an operator pauses {name}"


def operator_drains(sim: Trouble) -> str:
    member = sim.rng.one_of(sim.members)

    def drain(drained: bool) -> None:
        command = SetDrain(
            request_id=sim.request("drain"),
            group=member.group,
            member=MemberId(member.name),
            drained=drained,
        )
        _ask(sim, command)

    drain(True)
    sim.later(0.5, 6, lambda: drain(False))
    return f"an operator drains {member.key}"


def operator_drains_a_zone(sim: Trouble) -> str:
    place = f"zone:{sim.rng.one_of(ZONES)}"

    def drain(drained: bool) -> None:
        _ask(sim, SetDrain(request_id=sim.request("drain"), place=place, drained=drained))

    drain(True)
    sim.later(0.5, 6, lambda: drain(False))
    return f"an operator drains {place}"


def operator_changes_a_group(sim: Trouble) -> str:
    name = _group(sim)
    leader = sim.leader()
    group = leader.replica.state.groups.get(name) if leader else None
    if group is None:
        return ""
    spec = replace(
        group.spec,
        slots=max(1, group.spec.slots + sim.rng.whole(-1, 1)) if group.spec.slots > 1 else 1,
        lease_ms=int(sim.rng.whole(800, 5000) * sim.options.pace),
        max_moves=sim.rng.whole(0, 2),
        resume=sim.rng.happens(0.5),
    )
    command = PutGroup(
        request_id=sim.request("set"), name=name, spec=spec, generation=group.generation
    )
    _ask(sim, command)
    return f"an operator changes {name}"


def operator_makes_a_group_anew(sim: Trouble) -> str:
    planned = sim.rng.one_of(sim.options.groups)
    _ask(sim, DeleteGroup(request_id=sim.request("delete"), name=planned.name))

    def make() -> None:
        command = PutGroup(request_id=sim.request("make"), name=planned.name, spec=planned.spec)
        _ask(sim, command)

    for delay_s in (1, 4, 8, 12):
        sim.later(delay_s, delay_s + 0.1, make)
    return f"an operator deletes {planned.name}, and makes it again"


def operator_removes_a_member(sim: Trouble) -> str:
    member = sim.rng.one_of(sim.members)
    command = RemoveMember(
        request_id=sim.request("remove"), group=member.group, member=MemberId(member.name)
    )
    _ask(sim, command)
    return f"an operator removes {member.key}"


def operator_hands_leadership_over(sim: Trouble) -> str:
    leader = sim.leader()
    if leader is None or not leader.running:
        return ""

    def transfer(node: SimNode) -> None:
        node.engine.transfer_leadership()

    leader.do(transfer)
    sim.world.after(MS, leader.wake)
    return f"{leader.name} shall hand leadership over"


def tidy_up(sim: Trouble) -> None:
    """What operators left behind is taken back: drains, pauses, groups that are missing."""
    if sim.judge is None:
        return
    tend(sim)
    state = sim.judge.replica.state
    for place in state.closed_places:
        _ask(sim, SetDrain(request_id=sim.request("undrain"), place=place, drained=False))
    for plan in sim.options.groups:
        group = state.groups.get(plan.name)
        if group is None:
            _ask(sim, PutGroup(request_id=sim.request("make"), name=plan.name, spec=plan.spec))
        elif group.pause is not None:
            _ask(sim, SetPause(request_id=sim.request("resume"), group=plan.name, paused=False))
        for member in state.members.get(plan.name, {}).values():
            if member.drained:
                request_id = sim.request("undrain")
                _ask(
                    sim,
                    SetDrain(
                        request_id=request_id, group=plan.name, member=member.id, drained=False
                    ),
                )


OPERATORS: dict[Fault, float] = {
    operator_moves_a_slot: 3,
    operator_sends_with_timeouts: 2,
    operator_pauses: 1,
    operator_drains: 1,
    operator_drains_a_zone: 0.5,
    operator_changes_a_group: 1,
    operator_makes_a_group_anew: 0.5,
    operator_removes_a_member: 1,
    operator_hands_leadership_over: 1,
    operator_makes_an_appointment: 0.5,
}
