"""Trouble in a minority of nodes. To run more: scripts/simulate --minority --minutes 10."""

from dataclasses import replace

import pytest

from tools.sim.mutants.catalog import run_mutant, select_mutants
from tools.sim.runner import Simulation, minority_options, ordinary_options


def test_many_ordinary_runs_end_with_a_troubled_minority():
    drawn = [ordinary_options(str(seed)) for seed in range(200)]
    troubled = [options for options in drawn if options.minority_leases]
    assert len(troubled) > len(drawn) / 3
    assert {len(options.nodes) for options in troubled} == {3, 5}
    assert any(options.slow_transfer for options in troubled)


@pytest.mark.slow
def test_primaries_keep_their_terms_while_two_of_five_nodes_are_troubled():
    lines = []
    options = replace(minority_options("12"), minority_leases=6, slow_transfer=True)
    result = Simulation("12", options, trace=lines.append).run()
    assert result.violations + result.liveness_failures == []
    assert len(options.nodes) == 5
    assert any("] for" in line and " and n" in line for line in lines)
    assert result.healthy_primary_s > 50


@pytest.mark.extended
@pytest.mark.parametrize(
    ("name", "failure"),
    [
        ("low-disk-refuses-renewals", "lost term"),
        ("slow-links-keep-leader", "lost term"),
        ("snapshot-not-paced", "snapshot"),
        ("two-nodes-tried", "lost term"),
    ],
)
def test_the_mutant_is_detected(name, failure):
    (mutant,) = select_mutants([name])
    outcome = run_mutant(mutant, [str(seed) for seed in range(1, 21)])
    assert outcome.result is not None, outcome.description
    assert failure in outcome.description
