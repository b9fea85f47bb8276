"""A few fixed seeds. To run more: scripts/simulate --seeds 1000 --jobs 2."""

import pytest

from tools.sim.campaign import Campaign
from tools.sim.env.rng import SimRandomSource
from tools.sim.options import draw_brief_outages
from tools.sim.runner import Simulation

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("seed", ["109", "112", "126", "134"])
def test_the_run_is_safe_and_recovers(seed: str) -> None:
    result = Campaign().run(seed)
    assert result.violations == []
    assert result.liveness_failures == []
    assert result.faults > 50


def test_brief_node_outages_expire_no_session() -> None:
    result = Simulation("1", draw_brief_outages(1.0, SimRandomSource("1"))).run()
    assert not result.failed
    assert result.faults > 10


def test_a_member_that_failed_to_serve_may_lose_to_a_lower_priority() -> None:
    assert Campaign().run("20270104003").violations == []
