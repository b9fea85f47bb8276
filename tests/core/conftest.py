"""Fixtures for coord.core."""

import pytest

from tests.support.core.harness import Harness


@pytest.fixture
def cluster() -> Harness:
    return Harness()


@pytest.fixture
def pair(cluster: Harness) -> Harness:
    """`payments` with primary `a` and standby `b`."""
    cluster.create()
    cluster.join("a")
    cluster.run_planner()
    cluster.join("b")
    cluster.run_planner()
    assert cluster.primary() == "a"
    return cluster
