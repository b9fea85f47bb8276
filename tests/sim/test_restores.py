"""A cluster that is lost and begun anew from a backup, while everything else goes wrong, too."""

from dataclasses import replace

from coord.sim.env.rng import SimRandomSource
from coord.sim.faults.catalog import FAULTS
from coord.sim.options import drawn
from coord.sim.runner import Simulation


def test_members_outlive_their_cluster_and_never_meet_a_second_primary() -> None:
    lost = ("all_is_lost_but_a_backup",) * 10  # It is rare by nature.
    kinds = ("isolate_member", "freeze_member", "kill_leader", *lost)
    options = drawn(SimRandomSource("restores 1"), tuple(FAULTS), 1.0)
    options = replace(
        options, gentle=False, faults=kinds, duration_s=60, fault_every_s=0.5, lasting=0.5
    )
    simulation = Simulation("restores 1", options)
    result = simulation.run()
    assert not result.failed, result
    assert max(node.settings.epoch for node in simulation.nodes) >= 2
