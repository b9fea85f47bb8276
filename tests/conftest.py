"""The options and fixtures of all tests. tests/support/tiers.py chooses which tests run."""

import gc
import logging
import os
import signal
from pathlib import Path

import pytest

# As in coord's own processes. gRPC's fork handlers crash children, and a test may import it first.
os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "0")
# It must precede the first import of a helper.
pytest.register_assert_rewrite("tests.support")

from coord.client.locks.connections import connections  # noqa: E402
from coord.system.logqueue import sdk_queue, stderr  # noqa: E402
from tests.support import crashes, forking, scheduling, tiers  # noqa: E402
from tests.support.requirements import require  # noqa: E402

NOT_FORKED = ("docs/", "repository/", "cli/", "daemon/", "agent/process/", "agent/test_parent.py")
"""Paths that test how the programs start and which processes they have. See support/forking.py."""


def pytest_addoption(parser, pluginmanager):
    pluginmanager.register(tiers)
    pluginmanager.register(crashes)
    parser.addoption("--no-fork", action="store_true", help="execute every program of coord anew")
    parser.addoption(
        "--needs",
        action="append",
        metavar="NAME",
        help="select only tests whose marker `needs` has this name; may be repeated",
    )


def pytest_configure(config):
    config.pluginmanager.register(scheduling)
    # A shell ignores it in background jobs. The programs that tests interrupt would inherit that.
    if signal.getsignal(signal.SIGINT) == signal.SIG_IGN:
        signal.signal(signal.SIGINT, signal.default_int_handler)


def pytest_collection():
    """Nearly all objects that the imports create stay alive, so collect garbage less often."""
    gc.set_threshold(50_000, 10, 10)


def pytest_collection_modifyitems(config, items):
    if names := config.getoption("needs"):
        tiers.select(config, items, lambda item: needs_any(item, names))


def needs_any(item, names):
    return any(name in marker.args for marker in item.iter_markers("needs") for name in names)


def pytest_collection_finish():
    """Never looks for garbage among the objects of the collected tests."""
    gc.freeze()


@pytest.fixture(scope="module", autouse=True)
def _forked_programs(request):
    path = request.path.relative_to(Path(__file__).parent).as_posix()
    with pytest.MonkeyPatch.context() as patch:
        if not (request.config.getoption("no_fork") or path.startswith(NOT_FORKED)):
            forking.install(patch)
        yield


@pytest.fixture(scope="module", autouse=True)
def _default_logging():
    """A test that calls a program's `main` in this process also sets up that program's log."""
    root = logging.getLogger()
    level = root.level
    yield
    root.removeHandler(stderr)
    root.setLevel(level)


@pytest.fixture(autouse=True)
def _closed_lock_connections():
    """A lock's connection would stay open for a minute, and warn that its TLS files are gone."""
    yield
    connections.before_fork()
    connections.forget_clusters()  # A later test's cluster may get the same ports.


@pytest.fixture
def caplog(caplog):
    """An earlier test's unfinished task logs an error when it is collected, whenever that is.
    The SDK may also still have lines of that test in its queue."""
    gc.collect()
    sdk_queue.flush(30)
    return caplog


def pytest_runtest_setup(item):
    for marker in item.iter_markers("needs"):
        require(*marker.args)
