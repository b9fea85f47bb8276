"""Renewals without a disk. To run more: scripts/simulate with --slow-disks or --vouching."""

import pytest

from tools.sim.campaign import Campaign
from tools.sim.mutants import core, vouching
from tools.sim.mutants.catalog import mutants_in, run_mutant
from tools.sim.runner import Simulation, disk_options

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("check", ["slow, leader dies", "stall, leader dies"])
def test_primaries_keep_their_terms(check):
    result = Simulation("1", disk_options("1", check)).run()
    assert result.violations + result.liveness_failures == []
    assert result.vouched > 50


def test_vouching_for_every_heartbeat_is_safe_under_faults():
    result = Campaign(vouching=True).run("2")
    assert result.violations + result.liveness_failures == []
    assert result.faults > 20
    assert result.vouched > 20


@pytest.mark.parametrize(
    "mutant", [*mutants_in(vouching), core.expiry_unchecked], ids=lambda mutant: mutant.name
)
def test_a_run_fails_with_the_mutant_and_passes_without_it(mutant):
    outcome = run_mutant(mutant, ["1", "2", "3"])
    assert outcome.result is not None, outcome.description


def test_a_taken_term_survives_a_restart_of_all_nodes_that_vouched():
    result = Simulation("1", disk_options("1", "taken not logged, all restart")).run()
    assert result.violations + result.liveness_failures == []
