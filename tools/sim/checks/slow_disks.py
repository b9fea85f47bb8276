"""A healthy primary keeps its term while the disks of a majority, or of all nodes, are slow.

Each check begins in a healthy cluster at the default timing, and returns the liveness failures.
"""

from collections.abc import Callable
from functools import partial

from tools.sim.cluster.node import SYNC_MS
from tools.sim.env.clock import MS, SECOND
from tools.sim.faults.context import FaultContext
from tools.sim.faults.vouching import pick_majority

STALL_MAX_S = 30
SYNC_MAX_MS = 1000
AFTERWARDS_S = 8
"""Long enough for an election, and for the expiries that the new leader finds due."""


def _run(sim: FaultContext, seconds: float) -> None:
    sim.world.run_until(sim.world.now_us + int(seconds * SECOND), sim.checker.violations)


def _check_terms_kept(sim: FaultContext, *, stalls: bool, leader_dies: bool) -> list[str]:
    _run(sim, sim.rng.between(2, 3))
    terms = {member: member.primary_terms() for member in sim.members}
    span_s = sim.rng.one_of([3, 10, STALL_MAX_S])
    sync_ms = sim.rng.one_of([sim.rng.between(50, SYNC_MAX_MS), SYNC_MAX_MS])
    for node in pick_majority(sim):
        span_us = int((span_s - sim.rng.between(0, 2)) * SECOND)
        if stalls:
            node.stalled_until_us = sim.world.now_us + span_us
        else:
            node.sync_ms = sync_ms
            sim.world.after(span_us, partial(setattr, node, "sync_ms", SYNC_MS))
        what = "stalls" if stalls else f"takes {sync_ms:.0f} ms for a sync"
        sim.trace(f"for {span_us / SECOND:.1f} s, {node.name}'s disk {what}")
    before_s, leader = span_s * sim.rng.fraction() ** 2, sim.leader()
    _run(sim, before_s)
    if leader_dies and (leader := sim.leader() or leader):
        sim.trace(f"{leader.name}, the last leader, crashes")
        leader.crash(power=True)
    _run(sim, span_s - before_s + AFTERWARDS_S)
    return [
        f"{member.key} lost term {term} although a majority ran and was connected"
        for member, before in terms.items()
        for _, term in sorted(before.items() - member.primary_terms().items())
    ]


def _check_limit(sim: FaultContext) -> list[str]:
    """A cluster that is restored meanwhile waits only `lease_max` for the primaries of this one."""
    limit_us = sim.options.settings.lease_max_ms * MS
    for node in sim.nodes:
        node.stalled_until_us = sim.world.now_us + 2 * limit_us
    _run(sim, limit_us / SECOND * 1.02 + 0.1)  # With drift, and commits that were under way.
    for member in sim.members:
        if member.primary_terms():
            sim.checker.fail(f"{member.key} is primary for longer than a restored cluster waits")
    return []


SLOW_DISKS: dict[str, Callable[[FaultContext], list[str]]] = {
    "slow": partial(_check_terms_kept, stalls=False, leader_dies=False),
    "slow, leader dies": partial(_check_terms_kept, stalls=False, leader_dies=True),
    "stall": partial(_check_terms_kept, stalls=True, leader_dies=False),
    "stall, leader dies": partial(_check_terms_kept, stalls=True, leader_dies=True),
    "stall beyond lease_max": _check_limit,
}
