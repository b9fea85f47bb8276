"""Accidents: each happens, and most of them end again by themselves."""

from collections.abc import Mapping, Sequence
from dataclasses import replace

from coord.core.planning.ranking import Report
from coord.sim.cluster.member import SimMember
from coord.sim.cluster.node import SYNC_MS, SimNode
from coord.sim.env.clock import MS
from coord.sim.env.kernel import TOKEN
from coord.sim.faults.admin import OPERATORS
from coord.sim.faults.context import Fault, Trouble
from coord.sim.faults.disk import DAMAGES
from coord.sim.faults.host import HOST_FAULTS
from coord.sim.faults.membership import NODE_CHANGES
from coord.sim.faults.restore import RESTORES
from coord.sim.recovery import STOP_MS, end_twin

FOREVER_MS = 1e12


def _node(sim: Trouble) -> SimNode:
    """One that can suffer, if there is one."""
    return sim.rng.one_of([node for node in sim.nodes if node.running] or sim.nodes)


def _member(sim: Trouble) -> SimMember:
    fit = [member for member in sim.members if member.alive and not member.frozen]
    return sim.rng.one_of(fit or sim.members)


# ---- nodes ----


def kill_node(sim: Trouble) -> str:
    node = _node(sim)
    if not node.running:
        return ""
    node.crash(power=False)
    sim.later(0.05, 8, node.start)
    return f"{node.name} is killed"


def cut_power(sim: Trouble) -> str:
    node = _node(sim)
    if not node.running:
        return ""
    node.crash(power=True)
    sim.later(0.5, 8, node.start)
    return f"{node.name} loses power"


def cut_power_between_disk_operations(sim: Trouble) -> str:
    node = _node(sim)
    if not node.running:
        return ""
    node.disk.cut_power_after(sim.rng.whole(0, 12))
    sim.later(1, 8, lambda: _restart(node))
    return f"{node.name} will lose power during a disk operation"


def _restart(node: SimNode) -> None:
    if not node.alive:
        node.start()


def cut_power_everywhere(sim: Trouble) -> str:
    for node in sim.nodes:
        node.crash(power=True)
        sim.later(0.5, 5, node.start)
    return "all nodes lose power"


def kill_leader(sim: Trouble) -> str:
    leader = sim.leader()
    if leader is None:
        return kill_node(sim)
    leader.crash(power=sim.rng.happens(0.5))
    sim.later(0.05, 8, leader.start)
    return f"{leader.name}, the leader, dies"


def _lease_us(sim: Trouble) -> float:
    """Longer than any lease of this cluster."""
    return 1.3 * MS * max(plan.spec.lease_ms or 3000 for plan in sim.options.groups)


def lose_majority(sim: Trouble) -> str:
    """For longer than a lease: whoever goes on beating keeps its session all the same."""
    last = sim.rng.one_of(sim.nodes)
    if not last.running:
        return ""
    for node in sim.nodes:
        if node is not last:
            node.crash(power=False)
            sim.world.after(_lease_us(sim), node.start)
    return f"only {last.name} is left"


def everything_stands_still(sim: Trouble) -> str:
    """As if all nodes were on one host, and that had better things to do."""
    for node in sim.nodes:
        node.freeze(machine=False)
        sim.world.after(_lease_us(sim), node.thaw)
    return "all nodes stand still"


def freeze_node(sim: Trouble) -> str:
    node, machine = _node(sim), sim.rng.happens(0.5)
    if not node.running:
        return ""
    node.freeze(machine=machine)
    sim.later(0.1, 12, node.thaw)
    return f"{node.name} {'and its machine stand' if machine else 'stands'} still"


def slow_disk(sim: Trouble) -> str:
    node = _node(sim)
    if not node.running:
        return ""
    node.sync_ms = sim.rng.between(20, 3000) * sim.options.pace
    sim.later(0.5, 6, lambda: setattr(node, "sync_ms", SYNC_MS))
    return f"{node.name}'s disk takes {node.sync_ms:.0f} ms for a sync"


def full_disk(sim: Trouble) -> str:
    node = _node(sim)
    if not node.running:
        return ""
    room = node.disk.capacity_bytes
    node.disk.capacity_bytes = room - node.disk.free_bytes() + sim.rng.whole(0, 20_000)

    def clear() -> None:
        node.disk.capacity_bytes = 1 << 30  # Whatever it was: another fault may have filled it.
        _restart(node)

    sim.later(1, 8, clear)
    return f"{node.name}'s disk is full"


def failing_disk(sim: Trouble) -> str:
    node = _node(sim)
    if not node.running:
        return ""
    node.disk.failing = {sim.rng.one_of(["sync", "append"])}

    def mend() -> None:
        node.disk.failing = set()
        _restart(node)

    sim.later(1, 8, mend)
    return f"{node.name}'s disk reports errors"


# ---- network ----


def _block(sim: Trouble, pairs: Sequence[tuple[str, str]], low_s: float, high_s: float) -> None:
    for pair in pairs:
        sim.network.block(*pair)

    def unblock() -> None:
        for pair in pairs:
            sim.network.unblock(*pair)

    sim.later(low_s, high_s, unblock)


def isolate_node(sim: Trouble) -> str:
    node = _node(sim)
    others = [name for name in sim.machines if name != node.name]
    pairs = [pair for other in others for pair in ((node.name, other), (other, node.name))]
    _block(sim, pairs, 0.2, 12)
    return f"{node.name} is cut off from everybody"


def cut_one_path(sim: Trouble) -> str:
    first = sim.rng.one_of(sim.nodes)
    second = sim.rng.one_of([node for node in sim.nodes if node is not first])
    one_way = sim.rng.happens(0.5)
    pairs: list[tuple[str, str]] = [(first.name, second.name)]
    if not one_way:
        pairs.append((second.name, first.name))
    _block(sim, pairs, 0.2, 12)
    return f"the path from {first.name} to {second.name} is cut{' one way' if one_way else ''}"


def deafen_node(sim: Trouble) -> str:
    """One direction only: it is heard and does not hear, or the other way round."""
    node = _node(sim)
    deaf = sim.rng.happens(0.5)
    others = [name for name in sim.machines if name != node.name]
    _block(sim, [(other, node.name) if deaf else (node.name, other) for other in others], 0.2, 12)
    return f"{node.name} {'hears nobody' if deaf else 'is heard by nobody'}"


def split_network(sim: Trouble) -> str:
    """Two halves, each with some nodes and some members."""
    east = {name for name in sorted(sim.machines) if sim.rng.happens(0.5)}
    pairs = [(a, b) for a in sim.machines for b in sim.machines if (a in east) != (b in east)]
    _block(sim, pairs, 0.2, 12)
    return f"{', '.join(sorted(east)) or 'nobody'} is cut off from the rest"


def isolate_member(sim: Trouble) -> str:
    member = _member(sim)
    lost = [node.name for node in sim.nodes if sim.rng.happens(0.7)] or [sim.nodes[0].name]
    pairs: list[tuple[str, str]] = [(member.host, node) for node in lost]
    if deaf := sim.rng.happens(0.7):
        pairs += [(node, member.host) for node in lost]
    _block(sim, pairs, 0.2, 12)
    return f"{member.key} cannot reach {', '.join(lost)}{'' if deaf else ', but hears them'}"


def slow_network(sim: Trouble) -> str:
    sim.network.delay_ms = sim.rng.between(5, 80) * sim.options.pace
    sim.network.jitter_ms = sim.rng.between(0, 200) * sim.options.pace

    def recover() -> None:
        sim.network.delay_ms, sim.network.jitter_ms = sim.options.delay_ms, sim.options.jitter_ms

    sim.later(0.5, 6, recover)
    return f"messages take {sim.network.delay_ms:.0f} ms and more"


# ---- members ----


def kill_member(sim: Trouble) -> str:
    member = _member(sim)
    if not member.alive:
        return ""
    member.crash()
    sim.later(0.01, 8, member.start)
    return f"{member.key} is killed"


def kill_primary_and_leader(sim: Trouble) -> str:
    primaries = [member for member in sim.members if member.claims()]
    if primaries:
        member = sim.rng.one_of(primaries)
        member.crash()
        sim.later(0.5, 8, member.start)
        return f"{member.key}, a primary, is killed; {kill_leader(sim)}"
    return kill_leader(sim)


def freeze_member(sim: Trouble) -> str:
    member, machine = _member(sim), sim.rng.happens(0.5)
    if not member.alive:
        return ""
    member.freeze(machine=machine)
    sim.later(0.1, 12, member.thaw)
    return f"{member.key} stands still"


def member_leaves(sim: Trouble) -> str:
    member = _member(sim)
    if not member.alive:
        return ""
    member.leave()

    def back() -> None:
        if member.left:
            member.crash()
            member.start()

    sim.later(0.5, 8, back)
    return f"{member.key} leaves"


def member_falls_ill(sim: Trouble) -> str:
    member = _member(sim)
    member.report = replace(member.report, health=sim.rng.whole(1, 2), detail="ill")
    sim.later(0.5, 8, lambda: setattr(member, "report", Report(progress=member.report.progress)))
    return f"{member.key} reports itself ill"


def work_hangs(sim: Trouble) -> str:
    """Whatever it is asked to give up, its work does not stop, until somebody restarts it."""
    member = _member(sim)
    member.stop_ms = FOREVER_MS

    def restart() -> None:
        member.stop_ms = STOP_MS
        member.crash()
        member.start()

    sim.later(2, 12, restart)
    return f"{member.key}'s work does not stop any more"


def somebody_starts_a_twin(sim: Trouble) -> str:
    """A machine was cloned, or somebody believed it dead: the first one lives, or stands still."""
    living = [member for member in sim.members if member.alive and member.host == member.name]
    if not living:
        return ""
    member = sim.rng.one_of(living)
    twin = sim.add_member(member.name, member.group, sim.request(f"{member.name}'s twin"))
    twin.kernel.files[TOKEN] = member.kernel.files.get(TOKEN)
    twin.start()
    sim.later(0.5, 10, lambda: end_twin(sim, twin))
    return f"somebody starts {member.key} a second time, elsewhere"


def step_wall_clock(sim: Trouble) -> str:
    name = sim.rng.one_of(sorted(sim.machines))
    clock = sim.machines[name]
    clock.wall_offset_ms += sim.rng.whole(-3_600_000, 3_600_000)
    return f"somebody sets the clock of {name}"


ACCIDENTS: dict[Fault, float] = {
    kill_node: 3,
    cut_power: 3,
    cut_power_between_disk_operations: 3,
    cut_power_everywhere: 0.3,
    kill_leader: 3,
    lose_majority: 0.3,
    everything_stands_still: 0.2,
    freeze_node: 3,
    slow_disk: 2,
    full_disk: 1,
    failing_disk: 1,
    isolate_node: 3,
    cut_one_path: 3,
    deafen_node: 1,
    split_network: 1,
    isolate_member: 3,
    slow_network: 2,
    kill_member: 4,
    kill_primary_and_leader: 2,
    freeze_member: 4,
    member_leaves: 2,
    member_falls_ill: 2,
    work_hangs: 1,
    somebody_starts_a_twin: 1,
    step_wall_clock: 1,
    **HOST_FAULTS,
}


FAULTS: Mapping[str, tuple[Fault, float]] = {
    fault.__name__: (fault, weight)
    for fault, weight in (ACCIDENTS | OPERATORS | NODE_CHANGES | DAMAGES | RESTORES).items()
}
"""By name, with how often each happens when all of them may."""
