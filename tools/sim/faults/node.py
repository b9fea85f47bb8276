"""Faults of coordinator nodes: crashes, power loss, freezes, and slow, full or failing disks."""

from tools.sim.cluster.node import SYNC_MS
from tools.sim.env.clock import MS
from tools.sim.faults.context import FaultContext, pick_node


def kill_node(sim: FaultContext) -> str:
    node = pick_node(sim)
    if not node.running:
        return ""
    node.crash(power=False)
    sim.later(0.05, 8, node.start)
    return f"{node.name} is killed"


def cut_power(sim: FaultContext) -> str:
    node = pick_node(sim)
    if not node.running:
        return ""
    node.crash(power=True)
    sim.later(0.5, 8, node.start)
    return f"{node.name} loses power"


def cut_power_between_disk_operations(sim: FaultContext) -> str:
    node = pick_node(sim)
    if not node.running:
        return ""
    node.disk.cut_power_after(sim.rng.integer(0, 12))
    sim.later(1, 8, node.start)
    return f"{node.name} will lose power during a disk operation"


def cut_power_to_all_nodes(sim: FaultContext) -> str:
    for node in sim.nodes:
        node.crash(power=True)
        sim.later(0.5, 5, node.start)
    return "all nodes lose power"


def kill_leader(sim: FaultContext) -> str:
    leader = sim.leader()
    if leader is None:
        return kill_node(sim)
    leader.crash(power=sim.rng.happens(0.5))
    sim.later(0.05, 8, leader.start)
    return f"{leader.name}, the leader, crashes"


def _lease_us(sim: FaultContext) -> float:
    """Longer than any lease of this cluster."""
    return 1.3 * MS * max(plan.spec.lease_ms or 3000 for plan in sim.options.groups)


def lose_majority(sim: FaultContext) -> str:
    """Lasts longer than a lease. Members that keep sending heartbeats keep their sessions."""
    last = sim.rng.one_of(sim.nodes)
    if not last.running:
        return ""
    for node in sim.nodes:
        if node is not last:
            node.crash(power=False)
            sim.world.after(_lease_us(sim), node.start)
    return f"only {last.name} is left"


def freeze_all_nodes(sim: FaultContext) -> str:
    """As if all nodes ran on one overloaded host."""
    for node in sim.nodes:
        node.freeze(machine=False)
        sim.world.after(_lease_us(sim), node.thaw)
    return "all nodes are frozen"


def freeze_node(sim: FaultContext) -> str:
    node, machine = pick_node(sim), sim.rng.happens(0.5)
    if not node.running:
        return ""
    node.freeze(machine=machine)
    sim.later(0.1, 12, node.thaw)
    return f"{node.name} is {'suspended' if machine else 'frozen'}"


def slow_disk(sim: FaultContext) -> str:
    node = pick_node(sim)
    if not node.running:
        return ""
    node.sync_ms = sim.rng.between(20, 3000) * sim.options.time_scale
    sim.later(0.5, 6, lambda: setattr(node, "sync_ms", SYNC_MS))
    return f"{node.name}'s disk takes {node.sync_ms:.0f} ms for a sync"


def full_disk(sim: FaultContext) -> str:
    node = pick_node(sim)
    if not node.running:
        return ""
    capacity = node.disk.capacity_bytes
    node.disk.capacity_bytes = capacity - node.disk.free_bytes() + sim.rng.integer(0, 20_000)

    def clear() -> None:
        node.disk.capacity_bytes = 1 << 30  # Not the old value: another fault may have lowered it.
        node.start()

    sim.later(1, 8, clear)
    return f"{node.name}'s disk is full"


def failing_disk(sim: FaultContext) -> str:
    node = pick_node(sim)
    if not node.running:
        return ""
    node.disk.failing = {sim.rng.one_of(["sync", "append"])}

    def repair() -> None:
        node.disk.failing = set()
        node.start()

    sim.later(1, 8, repair)
    return f"{node.name}'s disk reports errors"
