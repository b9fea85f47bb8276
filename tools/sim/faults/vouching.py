"""Faults under which leases depend on vouching. Runs with `Options.always_vouch` add them."""

from functools import partial

from coord.core.ids import SlotIndex
from coord.core.levels import MIN_LEVEL
from coord.core.planning.requests import failover
from coord.core.state import Session
from coord.errors import Rejected
from tools.sim.cluster.node import SYNC_MS, SimNode
from tools.sim.env.clock import SECOND
from tools.sim.faults.context import Fault, FaultContext, pick_member


def pick_majority(sim: FaultContext) -> list[SimNode]:
    """All live nodes, or a majority of them."""
    nodes = [node for node in sim.nodes if node.alive]
    for _ in range(sim.rng.one_of([0, (len(nodes) - 1) // 2])):
        nodes.remove(sim.rng.one_of(nodes))
    return nodes


def slow_most_disks(sim: FaultContext) -> str:
    sync_ms = sim.rng.between(50, 1000) * sim.options.time_scale
    for node in (nodes := pick_majority(sim)):
        node.sync_ms = sync_ms
        sim.later(1, 12, partial(setattr, node, "sync_ms", SYNC_MS))
    names = ", ".join(node.name for node in nodes)
    return names and f"the disks of {names} take {sync_ms:.0f} ms for a sync"


def stall_most_disks(sim: FaultContext) -> str:
    span_s = sim.rng.between(1, 8) * sim.options.fault_scale
    for node in (nodes := pick_majority(sim)):
        node.stalled_until_us = sim.world.now_us + int(span_s * SECOND)
    names = ", ".join(node.name for node in nodes)
    return names and f"the disks of {names} stall for {span_s:.1f} s"


def keep_heartbeats_from_log(sim: FaultContext) -> str:
    """Unlike with slow disks, the leader can commit an expiry at any moment."""
    member = pick_member(sim)
    span_us = sim.rng.between(1, 10) * sim.options.time_scale * SECOND
    for node in sim.nodes:
        node.unlogged.add(member.name)
        sim.world.after(span_us, partial(node.unlogged.discard, member.name))
    return f"for {span_us / SECOND:.1f} s, no heartbeat of {member.key} reaches the log"


def fail_over_now(sim: FaultContext, owner: Session) -> bool:
    """Like `coordctl failover --now` for the first slot. False if it is refused."""
    if (leader := sim.ready_leader) is None:
        return False
    view = leader.replica.leader.view(leader.replica.state)
    for member in sim.members:
        if member.group == owner.group and member.name != owner.member:
            request_id = sim.request_id("failover")
            try:
                command, _ = failover(
                    view, owner.group, SlotIndex(0), member.name, now=True, request_id=request_id
                )
            except Rejected:
                continue
            leader.submit(command)
            return True
    return False


def kill_primary_and_fail_over_now(sim: FaultContext) -> str:
    member, leader = pick_member(sim), sim.ready_leader
    if leader is None or member.under_agent or 0 not in member.primary_terms():
        return ""
    state = leader.replica.state
    group = state.groups.get(member.group)
    owner = state.sessions.get(group.slots[0].owner) if group and not group.failsafe else None
    if owner is None or owner.id != member.tracker.session or not fail_over_now(sim, owner):
        return ""
    member.crash()
    sim.later(0.1, 8, member.start)
    return f"{member.key} is killed, and an operator fails over with --now"


def upgrade_node(sim: FaultContext) -> str:
    old = [node for node in sim.nodes if node.min_level < MIN_LEVEL and node.running]
    if not old:
        return ""
    node = sim.rng.one_of(old)
    node.crash(power=False)
    node.min_level = MIN_LEVEL
    sim.later(0.1, 1, node.start)
    return f"{node.name} is upgraded"


VOUCHING_FAULTS: dict[Fault, float] = {
    slow_most_disks: 2,
    stall_most_disks: 2,
    keep_heartbeats_from_log: 8,
    kill_primary_and_fail_over_now: 4,
    upgrade_node: 15,
}
