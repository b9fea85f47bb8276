"""Leases and the drift margin change while members and nodes fail."""

from dataclasses import replace

import pytest

from tools.sim.env.rng import SimRandomSource
from tools.sim.faults.catalog import FAULTS
from tools.sim.options import draw_options
from tools.sim.runner import Simulation

pytestmark = pytest.mark.slow


def test_a_changed_lease_never_causes_two_primaries():
    kinds = ("isolate_member", "kill_member", "kill_leader", "operator_applies_a_configuration")
    options = draw_options(SimRandomSource("restores 1"), tuple(FAULTS), 1.0)
    options = replace(
        options,
        brief_outages=False,
        faults=kinds,
        duration_s=40,
        fault_every_s=0.5,
        fault_scale=0.5,
    )
    simulation = Simulation("configure", options)
    result = simulation.run()
    assert not result.violations
    assert not result.liveness_failures
    audit = simulation.ready_leader.replica.state.audit
    assert any(entry.action == "config apply" for entry in audit)
