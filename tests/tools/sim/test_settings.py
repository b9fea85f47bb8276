"""Simulated runs use the group settings, and the checkers notice when one is ignored."""

from dataclasses import replace

import pytest

from coord.core.state import FailoverMode
from tests.support.mutant_seeds import seeds_for
from tools.sim.cluster import checked_planner
from tools.sim.mutants.catalog import apply_mutant, run_mutant, select_mutants
from tools.sim.runner import Simulation

SEEDS = [str(number) for number in range(1, 21)]


@pytest.mark.extended
@pytest.mark.parametrize(
    ("name", "setting"),
    [
        ("max-lag-forgotten", "max_lag"),
        ("switchover-ignores-capacity", "capacity"),
        ("endless-handover", "max_lag"),
        ("restored-standbys-trusted", "not being promotable"),
        ("hold-ignored", "hold"),
        ("failback-hold-ignored", "failback_hold"),
        ("obstacle-ignored", "its obstacle"),
        ("manual-ignored", "failover = manual"),
        ("max-failovers-ignored", "max_failovers"),
    ],
)
def test_an_ignored_setting_is_reported(name, setting):
    outcome = run_mutant(select_mutants([name])[0], seeds_for(name, len(SEEDS)))
    assert outcome.result is not None, outcome.description
    assert f"despite {setting}" in outcome.description


@pytest.mark.slow
def test_the_cooldown_check_alone_finds_an_endless_handover(monkeypatch):
    monkeypatch.setattr(checked_planner, "check_decision", lambda *_: ())
    outcome = run_mutant(select_mutants(["endless-handover"])[0], SEEDS)
    assert outcome.result is not None, outcome.description
    assert "despite the cooldown" in outcome.description


@pytest.mark.slow
def test_the_stability_check_alone_finds_an_endless_handover(monkeypatch):
    monkeypatch.setattr(checked_planner.WaitChecker, "check", lambda *_: ())
    monkeypatch.setattr(checked_planner, "check_decision", lambda *_: ())
    (mutant,) = select_mutants(["endless-handover"])

    def violations(seed):
        return Simulation(seed, replace(mutant.options(seed), duration_s=1)).run().violations

    with apply_mutant(mutant):
        seed = next(seed for seed in SEEDS if "fault-free cluster" in str(violations(seed)))
    assert not violations(seed)


def test_ordinary_runs_draw_the_settings():
    plans = [plan for seed in range(60) for plan in Simulation(str(seed)).options.groups]
    for setting in ("max_lag", "by_progress", "max_failovers", "hold_ms", "start_grace_ms"):
        assert any(getattr(plan.spec, setting) for plan in plans), setting
    assert any(plan.spec.failover == FailoverMode.MANUAL for plan in plans)
    assert any(plan.synchronous for plan in plans)
