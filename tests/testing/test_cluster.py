"""coord.testing's real cluster, and its pytest plugin in a project of its own."""

import os
import re
import socket
import subprocess
import sys
from pathlib import Path

import pytest

import coord
from coord.errors import CoordError, InvalidArgument, Unavailable
from coord.testing import Cluster

GUIDE = Path(__file__).parents[2] / "docs/how-to/sdk.md"
CONFTEST = """
import coord.testing

pytest_plugins = ["coord.testing"]
"""
TESTS = """
import asyncio
import pytest
import coord

pytestmark = pytest.mark.coord_cluster(nodes=1, groups=["jobs"])

def test_sync(coord_cluster):
    with coord.sync.Member("jobs", "a") as member:
        assert member.until_primary().term == 1

def test_async(coord_cluster, caplog):
    async def main():
        async with coord.Member("jobs", "a", endpoints=coord_cluster.endpoints) as member:
            assert (await member.until_primary()).term == 1
            assert coord_cluster.leader() == "n1"

    asyncio.run(main())
    assert [record for record in caplog.records if record.name == "asyncio"] == []
"""


def python(*arguments, cwd, **variables):
    environment = {name: value for name, value in os.environ.items() if "PYTEST" not in name}
    done = subprocess.run(
        [sys.executable, *arguments],
        cwd=cwd,
        env=environment | variables,
        capture_output=True,
        text=True,
        timeout=100,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.mark.slow
def test_the_fixtures_work_in_another_project_under_xdist_without_pytest_asyncio(tmp_path):
    (tmp_path / "conftest.py").write_text(CONFTEST)
    (tmp_path / "test_service.py").write_text(TESTS)
    (example,) = re.findall(r"```python\n(# test_reports.py\n.*?)```", GUIDE.read_text(), re.S)
    (tmp_path / "test_reports.py").write_text(example)
    output = python(
        *("-m", "pytest", "-p", "xdist", "-n", "2", "-W", "error", "--strict-markers"),
        f"--basetemp={tmp_path / 'temporary'}",
        cwd=tmp_path,
        PYTEST_DISABLE_PLUGIN_AUTOLOAD="1",
    )
    assert "5 passed" in output


@pytest.mark.slow
def test_only_the_fixture_needs_pytest_and_loading_it_does_not_load_grpc(tmp_path):
    script = "import sys; sys.modules['pytest'] = None; from coord.testing import *"
    python("-c", script, cwd=tmp_path)
    script = "import sys, coord.testing.fixtures; print('grpc' in sys.modules)"
    assert python("-c", script, cwd=tmp_path) == "False\n"


@pytest.mark.slow
def test_nodes_can_be_killed_and_restarted_and_nothing_is_left():
    with Cluster() as cluster:
        folder, endpoints, first = cluster.folder, cluster.endpoints, cluster.leader()
        cluster.kill(first)
        assert cluster.leader() != first
        cluster.start(first)
        restarted = endpoints[cluster.nodes.index(first)]
        with coord.sync.Member("payments", "a", endpoints=[restarted]) as member:
            assert member.until_primary(timeout_ms=30_000).term == 1
        with pytest.raises(InvalidArgument, match="n1, n2, n3"):
            cluster.stop("n4")
    assert not folder.exists()
    for endpoint in endpoints:
        host, port = endpoint.split(":")
        with socket.socket() as probe:
            assert probe.connect_ex((host, int(port))) != 0
    with pytest.raises(Unavailable, match="not running"):
        cluster.leader()


def test_bad_settings_are_reported_before_a_node_starts(tmp_path):
    with pytest.raises(CoordError, match="leese"), Cluster(settings="leese = 1", folder=tmp_path):
        pass
    assert list(tmp_path.glob("*.log")) == []
