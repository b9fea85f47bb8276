"""The pytest plugin that `pytest_plugins = ["coord.testing"]` loads."""

from collections.abc import Iterator
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from coord.testing.cluster import Cluster
    from coord.testing.locks import Locks


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line(
        "markers",
        "coord_cluster(nodes, groups, settings): configures the fixture of that name",
    )


@pytest.fixture
def coord_locks() -> Iterator["Locks"]:
    """A new `coord.testing.Locks` for this test, sync or async."""
    from coord.testing.locks import Locks

    with Locks() as locks:
        yield locks


@pytest.fixture
def coord_cluster(
    request: pytest.FixtureRequest,
    tmp_path_factory: pytest.TempPathFactory,
    monkeypatch: pytest.MonkeyPatch,
) -> Iterator["Cluster"]:
    """A new `coord.testing.Cluster` for this test, with COORD_ENDPOINTS set to its endpoints.

    It serves sync and async tests alike. `@pytest.mark.coord_cluster(nodes=1, groups=["jobs"])`
    passes arguments to `Cluster`. The nodes' logs stay in pytest's temporary directory.
    """
    from coord.testing.cluster import Cluster

    marker = request.node.get_closest_marker("coord_cluster")
    args, options = (marker.args, marker.kwargs) if marker else ((), {})
    with Cluster(*args, **{"folder": tmp_path_factory.mktemp("coord"), **options}) as cluster:
        monkeypatch.setenv("COORD_ENDPOINTS", ",".join(cluster.endpoints))
        monkeypatch.delenv("COORD_CLUSTER", raising=False)
        yield cluster
