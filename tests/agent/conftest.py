"""Fixtures that run real agents and their programs on this machine."""

from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest

from tests.support import processes
from tests.support.agent.group import LONG, AgentGroup, SharedCluster


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SharedCluster]:
    cluster = SharedCluster(tmp_path_factory.mktemp("nodes"))
    yield cluster
    cluster.close()


@pytest.fixture
def agent_group(cluster: SharedCluster, tmp_path: Path) -> Any:
    """A context manager for an `AgentGroup`, which stops all of its agents on exit."""

    @asynccontextmanager
    async def open_group(lease: str = LONG) -> AsyncIterator[AgentGroup]:
        group = AgentGroup(tmp_path, cluster.endpoints, cluster.group(lease))
        try:
            yield group
        finally:
            await group.close()

    return open_group


@pytest.fixture
def is_alive() -> Any:
    return processes.is_alive
