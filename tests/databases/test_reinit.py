"""`coord-agent reinit` on real servers."""

import subprocess

import pytest

from tools.harness.databases import wait_for

pytestmark = pytest.mark.slow


def replaced(host):
    return [path for path in host.home.glob("data.coord/replaced/*-data-*") if path.is_dir()]


@pytest.mark.databases(matrix=["postgres", "mariadb", "mysql"])
@pytest.mark.any_version
def test_reinit_of_a_running_standby(cluster):
    a, b = cluster.a, cluster.b
    cluster.bootstrap(a, b)
    a.insert(3)
    refused = a.agent("reinit", "--yes")
    assert refused.returncode == 1
    assert "is the primary" in refused.stderr

    def answer(text):
        return subprocess.run([*b.configure(), "reinit"], input=text, timeout=60).returncode

    assert answer(b"n\n") == 1
    assert not list(cluster.dir.glob("*/data/coord.reinit"))
    assert not replaced(b)
    assert answer(b"y\n") == 0
    wait_for(lambda: replaced(b))
    a.insert(1)
    wait_for(lambda: b.count() == 4)
    assert len(replaced(b)) == 1

    b.settings["keep_replaced"] = 1
    assert answer(b"y\n") == 1
    assert not (b.data / "coord.reinit").exists()

    cluster.crash()
    refused = b.agent("reinit", "--yes")
    assert refused.returncode == 1
    assert "no primary to copy from" in refused.stderr


@pytest.mark.matrix
@pytest.mark.parametrize("flags", [(), ("--discard",)], ids=["keep", "discard"])
def test_reinit_of_a_stopped_standby_with_damaged_data(cluster, flags):
    a, b = cluster.a, cluster.b
    cluster.bootstrap(a, b)
    a.insert(3)
    b.stop()
    (b.data / ("global/pg_control" if cluster.database == "postgres" else "ibdata1")).write_text("")
    assert b.agent("reinit", "--yes").returncode == b.agent("reinit", "--cancel").returncode == 0
    assert not (b.data / "coord.reinit").exists()
    assert "when its agent runs" in b.agent("reinit", "--yes", *flags).stdout
    b.start()
    wait_for(lambda: b.count() == 3)
    assert len(replaced(b)) == (0 if flags else 1)


@pytest.mark.databases(matrix=["postgres", "mariadb", "mysql"])
@pytest.mark.any_version
def test_a_clone_that_fails_after_the_data_were_discarded_is_repeated(cluster):
    a, b = cluster.a, cluster.b
    cluster.bootstrap(a, b)
    a.insert(3)
    b.stop()
    b.settings["clone_command"] = "sh -c 'echo clone attempt $((6 * 7)) >&2; exit 1'"
    assert b.agent("reinit", "--yes", "--discard").returncode == 0
    b.start()
    wait_for(lambda: b.log().count("clone attempt 42") >= 2)
    b.stop()
    del b.settings["clone_command"]
    b.start()
    wait_for(lambda: b.count() == 3)
