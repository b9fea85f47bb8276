"""The options --fast and --needs, and the markers that they select by.

`needs` is explained in tests/support/requirements.py. `slow` marks a test that starts nodes, agents
or servers as processes, takes more than about a third of a second (a second for all its
parameters), or uses a package that the extra `test` lacks.
"""

import gc
import os
import re
import signal
from pathlib import Path

import pytest

# As in coord's own processes. gRPC's fork handlers crash children, and a test may import it first.
os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "0")
# It must precede the first import of a helper.
pytest.register_assert_rewrite("tests.support")

from tests.support import crashes, forking, scheduling  # noqa: E402
from tests.support.requirements import require  # noqa: E402

FAST = "not slow and not needs and not databases"
SLOW_MODULE = re.compile(r"^pytestmark = \[?\s*pytest\.mark\.slow\b", re.MULTILINE)
NOT_FORKED = ("test_", "cli/", "daemon/", "agent/process/", "agent/test_parent.py")
"""Paths that test how the programs start and which processes they have. See support/forking.py."""


def pytest_addoption(parser):
    parser.addoption("--fast", action="store_true", help=f"select only tests that are {FAST}")
    parser.addoption("--no-fork", action="store_true", help="execute every program of coord anew")
    parser.addoption(
        "--needs",
        action="append",
        metavar="NAME",
        help="select only tests whose marker `needs` has this name; may be repeated",
    )


def pytest_configure(config):
    config.pluginmanager.register(crashes)
    config.pluginmanager.register(scheduling)
    # A shell ignores it in background jobs. The programs that tests interrupt would inherit that.
    if signal.getsignal(signal.SIGINT) == signal.SIG_IGN:
        signal.signal(signal.SIGINT, signal.default_int_handler)
    if config.getoption("fast"):
        selected = config.option.markexpr
        config.option.markexpr = f"({selected}) and {FAST}" if selected else FAST


def pytest_collection():
    """Nearly all objects that the imports create stay alive, so collect garbage less often."""
    gc.set_threshold(50_000, 10, 10)


def pytest_ignore_collect(collection_path, config):
    """--fast does not even import a slow module, which saves its time and its dependencies."""
    if config.getoption("fast") and collection_path.match("test_*.py"):
        return bool(SLOW_MODULE.search(collection_path.read_text())) or None
    return None


def pytest_collection_modifyitems(config, items):
    if names := config.getoption("needs"):
        config.hook.pytest_deselected(items=[item for item in items if not needs_any(item, names)])
        items[:] = [item for item in items if needs_any(item, names)]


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


@pytest.fixture
def caplog(caplog):
    """An earlier test's unfinished task logs an error when it is collected, whenever that is."""
    gc.collect()
    return caplog


def pytest_runtest_setup(item):
    for marker in item.iter_markers("needs"):
        require(*marker.args)
