"""Fixtures for tests on real database servers. The harness is tools/harness/databases.py.

A test that takes `cluster`, `make_cluster` or `primary` runs once per database. To restrict that:

    @pytest.mark.databases("mariadb", matrix=["mysql"])

Those in `matrix` belong to that tier. COORD_DATABASES=postgres,mysql selects only the tests that
run once for each of these. COORD_LOG_LINES is how much of each log a failed test prints.

`@pytest.mark.locale("de_DE.UTF-8")` runs a test's agents and servers in that locale, and
COORD_LOCALE those of every test.
"""

import os
from contextlib import ExitStack

import pytest

from tests.support.requirements import unavailable
from tests.support.tiers import select
from tools.harness import locales
from tools.harness.databases import Cluster
from tools.harness.servers import DATABASES, bin_dir


def pytest_generate_tests(metafunc):
    if "database" in metafunc.fixturenames:
        marker = metafunc.definition.get_closest_marker("databases")
        always = marker.args if marker else DATABASES
        matrix = marker.kwargs.get("matrix", ()) if marker else ()
        marked = [pytest.param(name, marks=pytest.mark.matrix) for name in matrix]
        scope = "class" if "shared_cluster" in metafunc.fixturenames else "function"
        metafunc.parametrize("database", [*always, *marked], scope=scope)


def pytest_collection_modifyitems(config, items):
    if names := os.environ.get("COORD_DATABASES"):
        select(config, items, lambda item: database_of(item) in names.split(","))


def database_of(item):
    return item.callspec.params["database"] if "database" in item.fixturenames else None


def require_server(database):
    if bin_dir(database) is None:
        # MySQL does not come from Debian, so it is optional even in CI.
        (pytest.skip if database == "mysql" else unavailable)(
            f"{database} is not installed: see scripts/setup"
        )


def print_logs(cluster):
    """pytest shows captured output only for failed tests."""
    print(cluster.logs(int(os.environ.get("COORD_LOG_LINES", 60))))


@pytest.fixture
def make_cluster(database, request):
    """A factory that takes the keyword arguments of `Cluster` and enters it."""
    require_server(database)
    marker = request.node.get_closest_marker("locale")
    if marker and not locales.available():
        unavailable("needs locale definitions: apt-get install locales")
    with ExitStack() as stack:

        def make(**arguments):
            locale = marker.args[0] if marker else ""
            cluster = stack.enter_context(Cluster(database, locale=locale, **arguments))
            stack.callback(print_logs, cluster)
            return cluster

        yield make


@pytest.fixture
def cluster(make_cluster):
    return make_cluster()


@pytest.fixture(scope="class")
def shared_cluster(database):
    require_server(database)
    with Cluster(database, lease="20s") as cluster:
        cluster.bootstrap(cluster.a)
        yield cluster


@pytest.fixture
def primary(shared_cluster):
    """A primary without standbys, which the tests of a class share. Its shop.t is empty."""
    shared_cluster.a.sql("DELETE FROM shop.t")
    yield shared_cluster.a
    print_logs(shared_cluster)
