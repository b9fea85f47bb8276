"""Operators change the nodes while everything else goes wrong, too."""

from dataclasses import replace

import pytest

from coord.sim.env.rng import SimRandomSource
from coord.sim.faults.catalog import FAULTS
from coord.sim.faults.membership import newest_roster
from coord.sim.options import drawn
from coord.sim.runner import Simulation

CHANGES = ("operator_replaces_a_node", "operator_removes_a_node")


@pytest.mark.parametrize("seed", ["nodes 100", "nodes 119"])
def test_disks_are_lost_and_nodes_removed_and_nobody_notices(seed: str) -> None:
    kinds = tuple(FAULTS)
    options = drawn(SimRandomSource(seed), kinds)
    options = replace(
        options,
        gentle=False,
        faults=(*(options.faults or kinds), *CHANGES),
        duration_s=min(options.duration_s, 60 * options.pace),
    )
    simulation = Simulation(seed, options)
    result = simulation.run()
    assert not result.failed, result
    assert newest_roster(simulation).epoch >= 3
