"""Probe results are recorded with a transition but never affect a decision."""

from dataclasses import replace

import pytest

from coord.core.planning.ranking import ProbeResult
from coord.core.planning.view import LeaderView
from coord.core.state import State
from coord.node.leader.leadership import Leadership
from tools.sim.env.rng import SimRandomSource
from tools.sim.runner import Simulation

pytestmark = pytest.mark.slow


def owners(seed: str) -> dict[tuple[str, int, int], str]:
    simulation = Simulation(seed)
    assert not simulation.run().failed
    return simulation.checker.owners


def test_probe_results_do_not_change_slot_assignment(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    expected, rng, view = owners("105"), SimRandomSource("probes"), Leadership.view

    def probed(leader: Leadership, state: State) -> LeaderView:
        seen = {
            handle: ProbeResult(ok=rng.happens(0.5), detail=f"tcp took {rng.integer(1, 999)} ms")
            for handle in state.sessions
        }
        return replace(view(leader, state), probes=seen)

    monkeypatch.setattr(Leadership, "view", probed)
    assert owners("105") == expected
    assert len(expected) > 10
