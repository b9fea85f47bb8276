"""With `strict`, a MariaDB or MySQL standby is listed as promotable before it confirms a commit."""

import os
import signal
from contextlib import contextmanager, suppress

import pytest

from tests.support.processes import suspend
from tools.harness.databases import wait_for
from tools.harness.processes import with_descendants
from tools.harness.servers import GROUP

pytestmark = [pytest.mark.slow, pytest.mark.databases(matrix=["mariadb", "mysql"])]


@contextmanager
def frozen(*pids):
    for pid in pids:
        suspend(pid)
    try:
        yield
    finally:
        for pid in pids:
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGCONT)


def reload_as(host, mode):
    """Returns when the new agent has recorded its list, if it is the primary's."""
    records = host.log().count("promotable standbys")
    host.settings["synchronous"] = mode
    host.reload()
    if host.writable():
        wait_for(lambda: host.log().count("promotable standbys") > records)


def switch_over(cluster, host, standby):
    result = cluster.coordctl("switchover", GROUP, "--to", host.name)
    assert result.returncode == 0, result.stderr
    assert cluster.primary() is host
    cluster.wait_for_standby(standby, host)


def assert_commit_survives(cluster, server):
    """The frozen `server` of c returns, and confirms a commit before any agent has noticed."""
    a, b, _ = cluster.hosts
    with frozen(a.status()["agent"]):
        b.sql("STOP REPLICA IO_THREAD")
        os.kill(server, signal.SIGCONT)
        a.insert()
        a.crash()
    assert cluster.primary() is b
    assert b.count() == 1


@pytest.mark.databases("mariadb", matrix=["mysql"])
def test_no_commit_is_lost_with_a_standby_that_was_away_during_the_change_to_strict(make_cluster):
    cluster = make_cluster(synchronous="on", lease="12s")
    a, b, c = cluster.hosts
    cluster.bootstrap(a, b, c)
    reload_as(b, "strict")
    server = c.status()["pid"]
    with frozen(*with_descendants([c.process.pid])):
        wait_for(lambda: c.name not in a.log().rpartition("promotable standbys")[2].split("\n")[0])
        reload_as(a, "strict")
        assert_commit_survives(cluster, server)


def test_by_default_no_commit_is_lost_with_a_standby_that_is_not_listed_again_yet(make_cluster):
    cluster = make_cluster(synchronous=None, lease="12s")
    a, b, c = cluster.hosts
    cluster.bootstrap(a, b, c)
    wait_for(lambda: len(cluster.promotable()) == 3)
    server = c.status()["pid"]
    with frozen(*with_descendants([c.process.pid])):
        wait_for(lambda: cluster.promotable() == [a.name, b.name])
        assert_commit_survives(cluster, server)


def test_no_commit_is_lost_with_a_standby_that_was_away_while_the_role_moved_and_returned(
    make_cluster,
):
    cluster = make_cluster(synchronous="strict", lease="20s")
    a, b, c = cluster.hosts
    cluster.bootstrap(a, b, c)
    server = c.status()["pid"]
    with frozen(*with_descendants([c.process.pid])):
        switch_over(cluster, b, a)
        switch_over(cluster, a, b)
        assert_commit_survives(cluster, server)


def test_members_that_cannot_confirm_do_not_stay_on_the_list(make_cluster):
    cluster = make_cluster(synchronous="on")
    a, b, c = cluster.hosts
    c.settings["nosync"] = True
    cluster.bootstrap(a, b)
    c.start()
    wait_for(c.replicating)
    for host in (a, b, c):  # A strict standby that has seen commits without a wait lists all.
        reload_as(host, "strict")
    wait_for(lambda: cluster.promotable() == [a.name, b.name])
    c.crash()
    reload_as(a, "strict")
    assert cluster.promotable() == [a.name, b.name]
    a.crash()
    assert cluster.primary() is b
    reload_as(b, "strict")
    assert cluster.promotable() == [b.name]


@pytest.mark.parametrize("mode", ["on", "strict"])
def test_a_standby_waits_to_be_listed_only_by_a_strict_primary(make_cluster, mode):
    """A group passes through mixed values when it changes the mode, or gets its third member."""
    cluster = make_cluster(synchronous="on", lease="60s")
    a, b, c = cluster.hosts
    cluster.bootstrap(a, b)
    wait_for(lambda: b.name in cluster.promotable())
    c.settings["synchronous"] = mode
    c.start()
    a.insert(3)
    wait_for(lambda: c.name in cluster.promotable() and c.count() == 3)

    c.stop()
    reload_as(a, "strict")
    wait_for(lambda: f"strict on {a.name}" in cluster.warning("setting_differs"))
    assert cluster.coordctl("member", "remove", GROUP, c.name).returncode == 0
    wait_for(lambda: c.name not in cluster.promotable())
    with frozen(a.status()["agent"]):
        c.start()
        wait_for(lambda: c.replicating() or "has not listed it" in c.status().get("trouble", ""))
        assert not c.replicating()
    wait_for(lambda: c.name in cluster.promotable() and c.replicating())


def test_a_clone_keeps_the_flag_of_a_former_primary_without_strict(cluster):
    a, b = cluster.a, cluster.b
    cluster.bootstrap(a, b)
    switch_over(cluster, b, a)
    assert a.agent("reinit", "--yes").returncode == 0
    wait_for(lambda: "copying the data of" in a.log() and a.replicating())
    assert (a.data / "coord.unlisted").exists()
