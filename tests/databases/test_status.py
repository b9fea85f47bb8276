"""What agents and nodes report about real servers, with and without a coordinator."""

import os
import signal
from concurrent.futures import ThreadPoolExecutor

import pytest

from coord.agent.databases.postgres.server.health import QUERY
from tests.support.processes import suspend
from tools.harness.databases import LOOPBACK, http_status, wait_for
from tools.harness.servers import GROUP

pytestmark = pytest.mark.slow


def bootstrap(cluster):
    for host in (cluster.a, cluster.b):
        host.tables["http"] = {"listen": f"{LOOPBACK}:{cluster.free_port()}"}
    cluster.bootstrap(cluster.a, cluster.b)
    return cluster.a, cluster.b


def passes(host, path):
    return http_status(host.tables["http"]["listen"], path) == 200


@pytest.mark.databases(matrix=["postgres", "mariadb", "mysql"])
def test_a_standby_is_in_service_across_a_reload_and_until_replication_stops(cluster):
    a, b = bootstrap(cluster)
    wait_for(lambda: passes(a, "/primary") and passes(b, "/sync?lag=1MB"), "/sync", 30)
    assert not passes(b, "/primary")

    before = b.status()["agent"]
    reload = cluster.spawn("reload", *b.configure(), "reload")

    def reloaded():
        done = reload.poll() is not None
        assert b.probe("standby") == 200
        assert passes(b, "/replica")
        return done

    wait_for(reloaded)
    assert b.status()["agent"] != before

    if cluster.database == "postgres":
        b.sql("SELECT pg_wal_replay_pause()")
    else:
        b.sql(
            *(["SET GLOBAL super_read_only = OFF"] if cluster.database == "mysql" else []),
            "SET sql_log_bin = 0",
            "DROP TABLE shop.t",
        )
    a.insert()
    wait_for(lambda: b.probe("standby") == 503 and not passes(b, "/replica"), "unfit", 30)
    status = b.status()
    assert status["role"] == "none"
    assert status["trouble"]


@pytest.mark.databases(matrix=["postgres", "mariadb", "mysql"])
@pytest.mark.any_version
def test_a_database_whose_check_fails_during_a_pause_is_reported_and_not_stopped(cluster):
    a, b = bootstrap(cluster)
    pids = [host.status()["pid"] for host in (a, b)]
    assert cluster.coordctl("pause", GROUP).returncode == 0
    wait_for(lambda: all("the group is paused" in host.log() for host in (a, b)))
    try:
        for pid in pids:
            suspend(pid)
        failure = f"check '{cluster.database}' failed"
        for host in (a, b):
            wait_for(lambda host=host: failure in host.status()["trouble"], timeout=40)
        wait_for(lambda: failure in cluster.status())
        assert not passes(a, "/primary")
    finally:
        for pid in pids:
            os.kill(pid, signal.SIGCONT)
    wait_for(lambda: passes(a, "/primary") and passes(b, "/replica"))
    assert [host.status()["pid"] for host in (a, b)] == pids


@pytest.mark.databases(matrix=["postgres"])
def test_a_database_with_slow_logins_is_reported_and_not_restarted(cluster):
    a, _ = bootstrap(cluster)
    pid = a.status()["pid"]
    settings = ("ALTER SYSTEM SET pre_auth_delay = 5", "ALTER SYSTEM SET log_statement = 'all'")
    a.sql(*settings, "SELECT pg_reload_conf()")
    wait_for(lambda: "the program is slow" in cluster.status())
    wait_for(lambda: a.log().count(QUERY) > 3, "more checks than `fall`", timeout=60)
    assert a.status()["pid"] == pid
    assert passes(a, "/primary")


def expect_a_stall(cluster, end_stall, *settings):
    """A commit waits, and the primary says so, until `end_stall` is called."""
    a = cluster.a
    with ThreadPoolExecutor(1) as pool:
        try:
            commit = pool.submit(a.sql, *settings, "INSERT INTO shop.t VALUES (1)")
            wait_for(lambda: commit.done() or not passes(a, "/primary"), "no service", timeout=20)
            assert not commit.done(), commit.exception()
            assert "does not acknowledge" in a.status()["trouble"]
            wait_for(lambda: "does not acknowledge" in cluster.status())
            assert not commit.done()
        finally:
            end_stall()
    commit.result()
    wait_for(lambda: passes(a, "/primary"), "it serves again")


@pytest.mark.databases("postgres", matrix=["mariadb", "mysql"])
def test_a_primary_does_not_serve_while_its_standby_is_connected_but_stalled(make_cluster):
    cluster = make_cluster(synchronous="strict")
    if cluster.database == "postgres":
        # On both: a standby that learns of another value on its primary restarts its receiver.
        cluster.options.append("wal_sender_timeout=60s")
    _, b = bootstrap(cluster)
    if cluster.database == "postgres":
        pid = b.value("SELECT pid FROM pg_stat_wal_receiver")
    else:
        pid = b.status()["pid"]
        assert cluster.coordctl("pause", GROUP).returncode == 0  # Or its agent would kill it.
        wait_for(lambda: "the group is paused" in b.log())
    suspend(pid)
    expect_a_stall(cluster, lambda: os.kill(pid, signal.SIGCONT))


@pytest.mark.databases(matrix=["postgres"])
def test_a_primary_does_not_serve_while_its_commits_wait_for_a_paused_replay(cluster):
    _, b = bootstrap(cluster)
    b.sql("SELECT pg_wal_replay_pause()")
    wait_for(lambda: b.value("SELECT pg_get_wal_replay_pause_state()") == "paused")
    setting = "SET synchronous_commit = remote_apply"
    expect_a_stall(cluster, lambda: b.sql("SELECT pg_wal_replay_resume()"), setting)


@pytest.mark.databases(matrix=["postgres", "mariadb", "mysql"])
def test_a_primary_serves_reads_during_an_outage_even_after_a_reboot(cluster):
    a, b = bootstrap(cluster)
    a.insert(3)
    b.stop()
    cluster.stop_coordinator()
    for reboot in (False, True):
        if reboot:
            a.crash()
            a.start()
        # Until its lease ends, a primary whose commits wait passes /read-only too.
        wait_for(lambda: not passes(a, "/leader") and passes(a, "/read-only"), "read-only", 40)
        assert not passes(a, "/primary")
        assert a.count() == 3
        assert not a.writable()
    cluster.start_coordinator()
    b.start()
    assert cluster.primary().count() == 3
    assert "restart 1 of" not in a.log()


@pytest.mark.any_version
@pytest.mark.databases(matrix=["postgres"])
def test_the_standby_of_a_quorum_passes_the_check_for_it(cluster):
    cluster.settings["synchronous_quorum"] = 1
    _, b = bootstrap(cluster)
    wait_for(lambda: passes(b, "/quorum"), "/quorum", 30)
    assert not passes(b, "/sync")
