"""Fixtures for a real gRPC server on loopback, backed by an in-memory node."""

from typing import Any

import pytest

from tests.support.server.one_node import OneNode
from tests.support.server.serving import serving


@pytest.fixture(name="serving")
def serving_fixture() -> Any:
    return serving


@pytest.fixture
def one_node() -> Any:
    return OneNode
