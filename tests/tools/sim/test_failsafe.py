"""Failsafe mode in the simulator. To run more: scripts/simulate --failsafe [--mutants]."""

import json
import signal
from dataclasses import replace
from itertools import count

import pytest

from tests.support.mutant_seeds import seeds_for
from tools.sim import __main__ as program
from tools.sim.mutants import failsafe
from tools.sim.mutants.catalog import mutants_in, run_mutant
from tools.sim.options import node_names
from tools.sim.runner import Simulation, failsafe_options, ordinary_options

pytestmark = pytest.mark.slow


def test_a_campaign_stops_at_a_number_of_faults_and_exercises_promises(capsys) -> None:
    handler = signal.getsignal(signal.SIGTERM)
    assert program.main(["--failsafe", "--total-faults", "500", "--json"]) == 0
    assert signal.getsignal(signal.SIGTERM) is handler  # Or a SIGTERM would fail a later test.
    stats = json.loads(capsys.readouterr().out)
    assert 500 <= stats["faults"] < 4000
    assert stats["faults_in_failsafe"] > stats["faults"] / 20
    assert stats["extensions_by_promises"] > stats["takeovers_after_promises"] > 0


def test_agents_survive_an_outage_of_three_nodes() -> None:
    options = replace(failsafe_options("1"), nodes=node_names(3), agents=1, duration_s=10)
    lines: list[str] = []
    result = Simulation("1", options, trace=lines.append).run()
    assert (result.violations, result.liveness_failures) == ([], [])
    assert any("takeover check" in line for line in lines)


def test_some_ordinary_runs_have_failsafe_groups() -> None:
    seed = next(
        seed
        for seed in map(str, count(1))
        if "members_lose_the_nodes" in ordinary_options(seed).faults
    )
    assert int(seed) < 50
    assert not Simulation(seed).run().failed


@pytest.mark.extended
@pytest.mark.parametrize("mutant", mutants_in(failsafe), ids=lambda mutant: mutant.name)
def test_the_mutant_is_detected(mutant) -> None:
    outcome = run_mutant(mutant, seeds_for(mutant.name, 20))
    assert outcome.result is not None, f"{mutant.safeguard}: {outcome.description}"
