"""A primary stops waiting for a lost standby even if nobody commits."""

import os
import signal
import time
from contextlib import suppress

import pytest

from coord.agent.process.procfs import descendants
from tools.harness.databases import wait_for

pytestmark = [pytest.mark.slow, pytest.mark.databases("postgres")]

MESSAGES = """
SELECT count(*) FROM pg_logical_slot_peek_changes('probes', NULL, NULL)
WHERE data LIKE 'message%'"""


def start(make_cluster, synchronous="strict", **settings):
    cluster = make_cluster(synchronous=synchronous, lease="4s")
    cluster.settings |= settings
    if cluster.database == "postgres":
        # Only the agents may write WAL, or notice a lost standby.
        cluster.options += ["autovacuum=off", "wal_sender_timeout=0", "wal_level=logical"]
    cluster.bootstrap(*cluster.hosts)
    wait_for(lambda: len(cluster.promotable()) == 3)
    if cluster.database == "postgres":
        cluster.a.sql("SELECT pg_create_logical_replication_slot('probes', 'test_decoding')")
        writer = "SELECT pid FROM pg_stat_activity WHERE backend_type = 'background writer'"
        os.kill(cluster.a.value(writer), signal.SIGSTOP)  # It logs snapshots for standbys.
        behind = "SELECT count(*) FROM pg_stat_replication WHERE flush_lsn < pg_current_wal_lsn()"
        cluster.a.insert()
        wait_for(lambda: not cluster.a.value(behind))
    return cluster


def lose(host):
    """No connection is closed."""
    for pid in (host.process.pid, *descendants(host.process.pid)):
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGSTOP)


def awaited(host):
    names = host.value("SHOW synchronous_standby_names")
    return [name for name in ("db_b", "db_c") if name in names]


def test_a_lost_standby_is_dropped_without_a_commit(make_cluster):
    cluster = start(make_cluster)
    lose(cluster.c)
    wait_for(lambda: awaited(cluster.a) == ["db_b"], timeout=30)
    assert cluster.promotable() == ["db-a", "db-b"]


@pytest.mark.matrix
def test_strict_keeps_its_last_standby_and_on_does_not(make_cluster):
    for synchronous, kept in (("strict", ["db-a", "db-b"]), ("on", ["db-a"])):
        cluster = start(make_cluster, synchronous)
        a, b, c = cluster.hosts
        lose(c)
        wait_for(lambda a=a: awaited(a) == ["db_b"])
        lose(b)
        wait_for(lambda a=a: a.value(MESSAGES) >= 2)
        time.sleep(5)
        wait_for(lambda cluster=cluster, kept=kept: cluster.promotable() == kept)
        cluster.crash()


@pytest.mark.matrix
def test_a_standby_whose_agent_alone_is_down_stays_listed(make_cluster):
    cluster = start(make_cluster)
    a, _, c = cluster.hosts
    os.kill(c.status()["agent"], signal.SIGSTOP)
    wait_for(lambda: a.value(MESSAGES))
    time.sleep(6)
    assert a.value(MESSAGES) == 1
    assert (awaited(a), len(cluster.promotable())) == (["db_b", "db_c"], 3)


@pytest.mark.matrix
def test_stopped_standbys_leave_no_change_in_a_logical_slot(make_cluster):
    """pg_upgrade refuses a slot with unread changes."""
    cluster = start(make_cluster)
    a, b, c = cluster.hosts
    c.stop()
    wait_for(lambda: awaited(a) == ["db_b"])
    b.stop()
    time.sleep(4)
    assert (awaited(a), a.value(MESSAGES)) == (["db_b"], 0)


@pytest.mark.databases(matrix=["mariadb", "mysql"])
def test_semisynchronous_commits_stop_waiting_without_a_commit(make_cluster):
    cluster = start(make_cluster, "on")
    lose(cluster.b)
    lose(cluster.c)
    word = "master" if cluster.database == "mariadb" else "source"
    wait_for(lambda: not cluster.a.value(f"SELECT @@rpl_semi_sync_{word}_enabled"))
    assert cluster.promotable() == ["db-a"]
