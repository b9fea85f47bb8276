"""Random fault schedules. The cluster checks its invariants after every step."""

import pytest

from tests.support.engine.cluster import Cluster
from tests.support.engine.faults import FaultInjector

pytestmark = pytest.mark.slow

SEEDS = range(25)
ROUNDS = 60


@pytest.mark.parametrize("seed", SEEDS)
def test_no_fault_schedule_loses_a_command_or_makes_nodes_diverge(seed: int) -> None:
    cluster = Cluster(3 if seed % 3 else 5, seed=seed)
    injector = FaultInjector(cluster)
    injector.run(ROUNDS)
    injector.end()
