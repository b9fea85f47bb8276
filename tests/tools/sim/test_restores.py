"""Restoring a lost cluster from a backup, combined with other faults."""

from dataclasses import replace

import pytest

from tools.sim.env.rng import SimRandomSource
from tools.sim.faults.catalog import FAULTS
from tools.sim.options import draw_options
from tools.sim.runner import Simulation, ordinary_options

pytestmark = pytest.mark.slow


def test_a_restore_never_causes_two_primaries() -> None:
    lost = ("restore_from_backup",) * 10  # Its weight is low.
    kinds = ("isolate_member", "freeze_member", "kill_leader", *lost)
    options = draw_options(SimRandomSource("restores 1"), tuple(FAULTS), 1.0)
    options = replace(
        options,
        brief_outages=False,
        faults=kinds,
        duration_s=60,
        fault_every_s=0.5,
        fault_scale=0.5,
    )
    simulation = Simulation("restores 1", options)
    result = simulation.run()
    assert not result.failed, result
    assert max(node.settings.epoch for node in simulation.nodes) >= 2


@pytest.mark.parametrize("with_receipts", [True, False])
def test_a_rollback_of_all_nodes_is_safe_only_with_receipts(monkeypatch, with_receipts) -> None:
    if not with_receipts:
        monkeypatch.setattr("coord.core.receipts.issue", lambda _: b"")
    options = replace(ordinary_options("rb1"), rollback=True, duration_s=0, minority_leases=0)
    result = Simulation("rb1", options).run()
    assert result.failed != with_receipts, result
