"""Reads at lagging nodes, deposed leaders, observers and learners are never stale, and pass."""

import pytest

from tools.sim.checks.read_scripts import READ_SCRIPTS, WITH_ELECTION
from tools.sim.mutants import reads
from tools.sim.mutants.catalog import mutants_in, run_mutant
from tools.sim.runner import Simulation, script_options

CASES = [
    (script, voters)
    for script in READ_SCRIPTS
    for voters in (2, 3, 4, 5)
    if voters > 2 or script not in WITH_ELECTION
]


@pytest.mark.parametrize(("script", "voters"), CASES)
def test_the_reads_are_linearizable(script, voters):
    result = Simulation("1", script_options("1", script, voters)).run()
    assert result.violations + result.liveness_failures == []


@pytest.mark.slow
@pytest.mark.parametrize("mutant", mutants_in(reads), ids=lambda mutant: mutant.name)
def test_the_runs_above_detect_the_mutant(mutant):
    assert run_mutant(mutant, ["1"]).result is not None, f"not detected: {mutant.safeguard}"
