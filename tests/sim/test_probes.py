"""What is seen at members' addresses is told with a transition, and decides nothing."""

from dataclasses import replace

import pytest

from coord.core.planning.ranking import Probe
from coord.core.planning.view import View
from coord.core.state import State
from coord.node.leader import Leader
from coord.sim.env.rng import SimRandomSource
from coord.sim.runner import Simulation


def owners(seed: str) -> dict[tuple[str, int, int], str]:
    simulation = Simulation(seed)
    assert not simulation.run().failed
    return simulation.checker.owners


def test_whatever_probes_say_the_same_members_get_the_same_slots(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    expected, rng, view = owners("105"), SimRandomSource("probes"), Leader.view

    def probed(judge: Leader, state: State) -> View:
        seen = {
            handle: Probe(ok=rng.happens(0.5), detail=f"tcp took {rng.integer(1, 999)} ms")
            for handle in state.sessions
        }
        return replace(view(judge, state), probes=seen)

    monkeypatch.setattr(Leader, "view", probed)
    assert owners("105") == expected
    assert len(expected) > 10
