"""Without faults, handovers must end, even if a primary stays degraded and standbys stay behind."""

from dataclasses import replace

from coord.core.planning.ranking import DEGRADED, FAILED, HEALTHY
from tools.sim.cluster.workload import Workload
from tools.sim.env.clock import MS
from tools.sim.env.rng import SimRandomSource
from tools.sim.faults.context import FaultContext

LAG = 1_000_000
CHECKS_PER_LEASE = 20


def check_stability(sim: FaultContext, workload: Workload, rng: SimRandomSource) -> None:
    """Runs after the recovery phase. Lag comes first, so that the leader knows of it by the time a
    primary reports a problem."""
    for plan in sim.options.groups:
        head = workload.head(plan) + LAG
        for member in workload.members(plan):
            if member.primary_terms() or rng.happens(0.3):
                workload.advance(member, head)
    _observe(sim, allow_regrants=True)
    for plan in sim.options.groups:
        if owners := [member for member in workload.members(plan) if member.primary_terms()]:
            owner = rng.one_of(owners)
            health = rng.one_of([HEALTHY, DEGRADED, DEGRADED, FAILED])
            owner.report = replace(owner.report, health=health)
    _observe(sim, allow_regrants=False)


def _observe(sim: FaultContext, *, allow_regrants: bool) -> None:
    """For one lease. Each member's new report may move each slot once."""
    checker, leader = sim.checker.grants, sim.leader()
    if leader is None:
        sim.checker.fail("a fault-free cluster lost its leader")
        return
    checker.grants.clear()
    checker.regrants.clear()
    lease_ms = max(member.tracker.lease_ms for member in sim.members)
    for _ in range(CHECKS_PER_LEASE):
        sim.world.run_until(
            sim.world.now_us + lease_ms * MS // CHECKS_PER_LEASE, sim.checker.violations
        )
        if sim.checker.violations:
            return
        for plan in sim.options.groups:
            group = leader.replica.state.groups.get(plan.name)
            if group and (count := checker.grants[plan.name]) > len(group.slots) * plan.members:
                sim.checker.fail(f"{plan.name} had {count} grants in a fault-free cluster")
            if checker.regrants[plan.name] and not allow_regrants:
                sim.checker.fail(
                    f"{plan.name} demoted an owner without a successor in a fault-free cluster"
                )
