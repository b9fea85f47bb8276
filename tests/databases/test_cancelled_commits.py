"""Commits that wait for a standby under `strict`, when the primary's host is lost."""

import json
from concurrent.futures import ThreadPoolExecutor, wait

import pytest

from coord.agent.databases.lineage import continuity
from tools.harness.databases import wait_for

pytestmark = pytest.mark.slow

NOTE = "only on the old primary"


@pytest.fixture
def cluster(make_cluster):
    cluster = make_cluster(synchronous="strict", lease="4s")
    cluster.bootstrap(cluster.a, cluster.b)
    cluster.a.sql("ALTER TABLE shop.t ADD note text")
    wait_for(lambda: continuity.unchanged(cluster.b.data), "its agent has seen it catch up")
    cluster.b.crash()
    return cluster


def crash_during_commit(primary, *, cancel):
    """Returns whether the client was told that its commit had succeeded."""
    with ThreadPoolExecutor() as pool:
        connection = primary.connect()
        # The header of a WAL page may split one copy of the note.
        commit = pool.submit(
            connection.cursor().execute, f"INSERT INTO shop.t VALUES (1, '{NOTE * 2}')"
        )
        try:
            assert not wait([commit], timeout=3).done  # The client's timeout.
            if cancel:
                before = primary.cluster.record().lineage.confirmed
                primary.cancel(connection)
                assert wait([commit], timeout=3).done or primary.cluster.database == "mysql"
                if commit.done():
                    wait_for(lambda: primary.cluster.record().lineage.confirmed != before)
        finally:
            primary.crash()
        return commit.exception() is None


@pytest.mark.databases("postgres", matrix=["mariadb"])
def test_no_failover_passes_over_a_cancelled_commit(cluster):
    a, b = cluster.a, cluster.b
    assert not crash_during_commit(a, cancel=True)
    b.start()
    wait_for(lambda: b.writable() or "its data is stale" in cluster.status())
    assert not b.writable()
    a.start()
    assert cluster.primary().count() == 1


@pytest.mark.databases("mariadb", matrix=["postgres", "mysql"])
def test_a_commit_that_still_waits_prevents_no_failover_and_is_kept(cluster):
    a, b = cluster.a, cluster.b
    assert not crash_during_commit(a, cancel=cluster.database == "mysql")
    b.start()
    wait_for(b.writable)
    a.start()
    cluster.wait_for_standby(a, b)
    assert a.count() == 0
    assert a.kept(NOTE)
    wait_for(lambda: "there with: " in cluster.warning("data_set_aside"))
    wait_for(lambda: json.loads(cluster.status())["groups"][0]["condition"] == "ok")
