"""Fixtures for a real gRPC server on loopback, backed by an in-memory node."""

import asyncio
from collections.abc import Callable
from typing import Any

import pytest

from tests.support.server.member_stream import TIMEOUT_S
from tests.support.server.one_node import OneNode
from tests.support.server.serving import serving


async def _eventually(condition: Callable[[], Any]) -> None:
    """Waits until `condition()` is true. Fails after TIMEOUT_S."""
    async with asyncio.timeout(TIMEOUT_S):
        while not condition():  # noqa: ASYNC110 -- the condition has no event to wait on
            await asyncio.sleep(0.005)


@pytest.fixture(name="serving")
def serving_fixture() -> Any:
    return serving


@pytest.fixture
def eventually() -> Any:
    return _eventually


@pytest.fixture
def one_node() -> Any:
    return OneNode
