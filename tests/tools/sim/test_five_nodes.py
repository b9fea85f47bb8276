"""Clusters of five nodes, in which a damaged node and a lost one still leave a majority."""

from dataclasses import replace

import pytest

from tools.sim.runner import Simulation, ordinary_options

pytestmark = pytest.mark.slow


def test_the_default_seeds_include_five_nodes_and_these_survive_damaged_journals():
    drawn = {str(seed): ordinary_options(str(seed)) for seed in range(1, 21)}
    seed, options = next(item for item in drawn.items() if len(item[1].nodes) == 5)
    options = replace(
        options,
        faults=("damage_last_frame", "tear_writes_on_all_nodes", "kill_leader"),
        fault_every_s=options.time_scale,
        fault_scale=0.5 * options.time_scale,
        duration_s=30 * options.time_scale,
    )
    lines = []
    assert not Simulation(seed, options, trace=lines.append).run().failed
    assert any("will lose the end of its journal" in line for line in lines)
