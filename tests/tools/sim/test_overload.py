"""Nodes that are short of CPU. To run more: scripts/simulate --overload --minutes 10."""

import pytest

from tests.support.mutant_seeds import seeds_for
from tools.sim.checks.overload import overload_options
from tools.sim.mutants import overload
from tools.sim.mutants.catalog import mutants_in, run_mutant
from tools.sim.runner import Simulation

pytestmark = pytest.mark.slow


@pytest.mark.extended
@pytest.mark.parametrize("mutant", mutants_in(overload), ids=lambda mutant: mutant.name)
def test_a_run_fails_with_the_mutant_and_passes_without_it(mutant):
    outcome = run_mutant(mutant, seeds_for(mutant.name, 8))
    assert outcome.result is not None, outcome.description


def test_the_cluster_recovers_when_an_overload_ends():
    result = Simulation("1", overload_options("1", "collapse")).run()
    assert result.violations + result.liveness_failures == []
