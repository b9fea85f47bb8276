"""Runs the examples in the SDK's docstrings."""

import asyncio
import doctest
from types import ModuleType

import pytest

import coord
from coord.client import aio, discovery, environment, sync
from coord.client.locks import aio as async_lock
from coord.client.locks import sync as blocking_lock
from tests.support.client.fake_cluster import FakeCluster

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    "module",
    [aio, discovery, environment, sync, async_lock, blocking_lock],
    ids=lambda module: module.__name__,
)
def test_docstring_examples(
    module: ModuleType, threaded_cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("COORD_ENDPOINTS", ",".join(threaded_cluster.endpoints))
    names = {"coord": coord, "asyncio": asyncio}
    finder = doctest.DocTestFinder()
    examples = [test for test in finder.find(module, extraglobs=names) if test.examples]
    assert examples
    for example in examples:
        keeps_primary = "Client" in example.name or module is environment
        with (
            coord.sync.Member("payments", "gateway-1", address="10.0.0.1:9001")
            if keeps_primary
            else monkeypatch.context()
        ) as member:
            if keeps_primary:
                member.until_primary()
            assert doctest.DocTestRunner().run(example).failed == 0
