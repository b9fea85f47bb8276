"""Draws the group settings that restrict failover, and turns on the workload that tests them."""

from dataclasses import replace

from coord.core.state import FailoverMode, ZonePreference
from coord.sim.env.rng import SimRandomSource
from coord.sim.options import GroupPlan, Options

SHARE = 0.35
"""Of all runs. The others keep failing over freely, which tests the leases harder."""


def sometimes_restricted(options: Options, rng: SimRandomSource) -> Options:
    if options.gentle or not rng.happens(SHARE):
        return options
    groups = tuple(_restricted(plan, options.pace, rng) for plan in options.groups)
    return replace(options, groups=groups, workload=True, agents=0)


def _restricted(plan: GroupPlan, pace: float, rng: SimRandomSource) -> GroupPlan:
    single = plan.spec.slots == 1
    spec = replace(
        plan.spec,
        max_lag=rng.one_of([0, 10, 50]),
        by_progress=single and rng.happens(0.5),
        failover=FailoverMode.MANUAL if rng.happens(0.15) else FailoverMode.AUTOMATIC,
        max_failovers=rng.one_of([0, 0, 0, 1, 2]),
        flap_window_ms=int(rng.one_of([5_000, 30_000]) * pace),
        hold_ms=int(rng.one_of([0, 0, 300, 2_000]) * pace),
        start_grace_ms=int(rng.one_of([0, 0, 1_000]) * pace),
        zone_preference=rng.one_of(list(ZonePreference)),
    )
    return replace(plan, spec=spec, synchronous=single and rng.happens(0.3))
