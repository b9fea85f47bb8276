"""Simulated clocks run between two readings, and a quiet cluster rests and reacts in time."""

from itertools import pairwise

import pytest

from tools.sim.campaign import Campaign
from tools.sim.env.clock import MachineClock, World
from tools.sim.env.rng import SimRandomSource
from tools.sim.mutants import timers
from tools.sim.mutants.catalog import apply_mutant, mutants_in, run_mutant
from tools.sim.runner import QUIET, Simulation, script_options


def readings(seed, name):
    world = World(SimRandomSource(seed) if seed else None)
    clock = MachineClock(world, rate_ppm=0, started_us=10**12, wall_offset_ms=0)
    return [getattr(clock, name)() for _ in range(5000)]


@pytest.mark.parametrize("seed", ["", "1"])
def test_no_two_readings_of_the_engines_clock_are_equal(seed):
    assert all(first < second for first, second in pairwise(readings(seed, "engine_s")))


@pytest.mark.parametrize("name", ["node_ms", "member_ms"])
def test_the_seed_decides_which_readings_are_slow(name):
    values = readings("1", name)
    assert values == sorted(values) == readings("1", name) != readings("2", name)
    assert values[0] < values[-1]


@pytest.mark.parametrize("voters", [1, 2, 3, 4, 5])
def test_a_quiet_cluster_rests_and_reacts_in_time(voters):
    seed = str(voters)
    result = Simulation(seed, script_options(seed, QUIET, voters)).run()
    assert result.violations + result.liveness_failures == []


@pytest.mark.slow
@pytest.mark.parametrize("mutant", mutants_in(timers), ids=lambda mutant: mutant.name)
def test_the_mutant_is_detected(mutant):
    assert run_mutant(mutant, ["1"]).result is not None, f"not detected: {mutant.safeguard}"


@pytest.mark.slow
def test_each_run_of_a_campaign_is_followed_by_a_quiet_cluster():
    with apply_mutant(timers.every_tick_steps):
        [failure] = Campaign(slow_disks=True).run("1").liveness_failures
    assert failure.startswith(QUIET)
