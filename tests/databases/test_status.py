"""What agents and nodes report about real servers, with and without a coordinator."""

import pytest

from tools.harness.databases import LOOPBACK, http_status, wait_for

pytestmark = pytest.mark.slow


def bootstrap(cluster):
    for host in (cluster.a, cluster.b):
        host.tables["http"] = {"listen": f"{LOOPBACK}:{cluster.free_port()}"}
    cluster.bootstrap(cluster.a, cluster.b)
    return cluster.a, cluster.b


def passes(host, path):
    return http_status(host.tables["http"]["listen"], path) == 200


@pytest.mark.databases("postgres", matrix=["mariadb", "mysql"])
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
def test_a_primary_serves_reads_during_an_outage_even_after_a_reboot(cluster):
    a, b = bootstrap(cluster)
    a.insert(3)
    b.stop()
    cluster.stop_coordinator()
    for reboot in (False, True):
        if reboot:
            a.crash()
            a.start()
        wait_for(lambda: not passes(a, "/primary") and passes(a, "/read-only"), "read-only", 40)
        assert a.count() == 3
        assert not a.writable()
    cluster.start_coordinator()
    b.start()
    assert cluster.primary().count() == 3
    assert "restart 1 of" not in a.log()
