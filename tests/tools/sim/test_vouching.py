"""Renewals without a disk. To run more: scripts/simulate with --slow-disks or --vouching."""

import pytest

from coord.client.lease.tracker import LeaseTracker
from tools.sim.campaign import Campaign
from tools.sim.checks.vouching_operations import OPERATIONS
from tools.sim.mutants import core, vouching
from tools.sim.mutants.catalog import mutants_in, run_mutant
from tools.sim.runner import Simulation, disk_options

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("check", ["slow, leader dies", "stall, leader dies"])
def test_primaries_keep_their_terms(check):
    result = Simulation("1", disk_options("1", check)).run()
    assert result.violations + result.liveness_failures == []
    assert result.vouched > 50


@pytest.mark.parametrize("operation", OPERATIONS)
@pytest.mark.parametrize("seed", ["1", pytest.param("2", marks=pytest.mark.extended)])
def test_a_primary_needs_no_log_before_and_after_an_operation(operation, seed):
    result = Simulation(seed, disk_options(seed, operation)).run()
    assert result.violations + result.liveness_failures == []


@pytest.mark.parametrize("seed", ["2", "12"], ids=["with locks", "with failsafe mode"])
def test_vouching_for_every_heartbeat_is_safe_under_faults(seed):
    result = Campaign(vouching=True).run(seed)
    assert result.violations + result.liveness_failures == []
    assert result.faults > 20
    assert result.vouched > 0


@pytest.mark.extended
@pytest.mark.parametrize(
    "mutant", [core.expiry_unchecked, *mutants_in(vouching)], ids=lambda mutant: mutant.name
)
def test_a_run_fails_with_the_mutant_and_passes_without_it(mutant):
    outcome = run_mutant(mutant, ["1", "2", "3"])
    assert outcome.result is not None, outcome.description


def test_a_taken_term_survives_a_restart_of_all_nodes_that_vouched():
    result = Simulation("1", disk_options("1", "taken not logged, all restart")).run()
    assert result.violations + result.liveness_failures == []


@pytest.mark.parametrize("mode", ["vouching", pytest.param("minority", marks=pytest.mark.extended)])
def test_members_that_renew_as_often_as_databases_are_safe_and_stay_primary(monkeypatch, mode):
    monkeypatch.setattr(LeaseTracker, "_is_urgent", lambda tracker: bool(tracker.authority.terms))
    result = Campaign(**{mode: True}).run("2")
    assert result.violations + result.liveness_failures == []
    assert result.faults


def test_nodes_are_upgraded_while_wall_clocks_jump():
    result = Campaign(vouching=True).run("770004")
    assert result.violations + result.liveness_failures == []


def test_a_new_session_may_expire_before_the_longer_lease_of_a_closed_one():
    assert Campaign(vouching=True).run("5012").violations == []
