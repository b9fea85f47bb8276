"""Simulated members take locks under faults, and the checkers notice a broken rule."""

from dataclasses import replace

import pytest

from coord.client.callbacks.overdue import OverdueCheck
from coord.core.fsm import locks
from tools.sim.options import Options
from tools.sim.runner import Simulation, lock_options

pytestmark = pytest.mark.slow


def contended():
    options = Options(duration_s=10, faults=("kill_member", "kill_leader", "freeze_member"))
    return Simulation("1", replace(options, groups=(replace(options.groups[0], locks=3),)))


def test_locks_change_hands_under_faults():
    simulation = contended()
    assert not simulation.run().failed
    assert simulation.checker.grants.grants["a"] > 3


@pytest.mark.parametrize("broken", [False, True])
def test_a_temporary_group_keeps_its_minimum_hold(monkeypatch, broken):
    if broken:
        monkeypatch.setattr("coord.core.locks.keeps_min_hold", lambda *_: False)
    options = Options(duration_s=30, faults=("kill_member", "kill_leader"))
    plan = replace(options.groups[0], members=2, locks=2, temporary=True, min_hold_ms=900)
    options = replace(options, groups=(plan,), workload=False)
    failed = [result for seed in "123" if (result := Simulation(seed, options).run()).failed]
    assert bool(failed) == broken
    assert all("minimum hold" in str(result.violations) for result in failed)


def test_a_drawn_run_with_locks_passes():
    options = lock_options("1")
    assert not Simulation("1", replace(options, duration_s=15 * options.time_scale)).run().failed


@pytest.mark.parametrize(
    ("name", "broken", "violation"),
    [
        ("_waiters", lambda real: lambda *args: real(*args)[::-1], "having waited for longer"),
        ("_why_not_free", lambda real: lambda *args: "", "asked not to"),
        ("grant_to_waiters", lambda real: lambda txn: None, "is free, although"),
    ],
)
def test_a_broken_rule_is_reported(monkeypatch, name, broken, violation):
    monkeypatch.setattr(locks, name, broken(getattr(locks, name)))
    assert violation in str(contended().run().violations)


def test_brief_outages_of_the_nodes_leave_no_lock_to_expire():
    options = lock_options("35")
    assert options.brief_outages
    assert not Simulation("35", options).run(until_s=22).failed


@pytest.mark.parametrize("broken", [False, True])
def test_a_block_that_does_not_stop_ends_with_its_lease(monkeypatch, broken):
    if broken:
        monkeypatch.setattr(OverdueCheck, "_check_lease", lambda _: 0)
    options = Options(duration_s=40, faults=("freeze_member", "isolate_member", "freeze_all_nodes"))
    plan = options.groups[0]
    plan = replace(plan, spec=replace(plan.spec, slots=2), members=2, locks=2, slow_work=True)
    result = Simulation("1", replace(options, groups=(plan,), workload=False)).run()
    assert (result.failed, "after its lease" in str(result.violations)) == (broken, broken)
