"""Cluster membership changes, combined with other faults."""

from dataclasses import replace

import pytest

from tools.sim.env.rng import SimRandomSource
from tools.sim.faults.catalog import FAULTS
from tools.sim.faults.membership import latest_membership
from tools.sim.options import draw_options
from tools.sim.runner import Simulation

pytestmark = pytest.mark.slow

CHANGES = ("operator_replaces_a_node", "operator_removes_a_node")


@pytest.mark.parametrize("seed", ["nodes 100", "nodes 119"])
def test_replacing_and_removing_nodes_is_safe(seed: str) -> None:
    kinds = tuple(FAULTS)
    options = draw_options(SimRandomSource(seed), kinds)
    options = replace(
        options,
        brief_outages=False,
        faults=(*(options.faults or kinds), *CHANGES),
        duration_s=min(options.duration_s, 60 * options.time_scale),
    )
    simulation = Simulation(seed, options)
    result = simulation.run()
    assert not result.failed, result
    assert latest_membership(simulation).epoch >= 3
