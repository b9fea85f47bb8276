"""Fixtures for coord.node."""

import pytest

from tests.support.node.replicas import Replicas


@pytest.fixture
def replicas() -> Replicas:
    return Replicas()
