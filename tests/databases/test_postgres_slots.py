"""Failover slots on a PostgreSQL standby, and other replication that a failover affects."""

import os
import signal
import time

import pytest

from coord.agent.drivers.flags import Flag
from coord.agent.drivers.postgres.standby import SLOTS_CYCLE_MS
from coord.daemon.local import LOOPBACK
from tools.harness.databases import wait_for

pytestmark = pytest.mark.slow


@pytest.mark.databases(matrix=["postgres"])
def test_the_copy_of_the_last_failover_slot_is_dropped_with_it(cluster):
    a, b = cluster.a, cluster.b
    cluster.options += ["wal_level=logical"]
    cluster.bootstrap(a, b)
    if int(a.value("SHOW server_version_num")) < 170000:
        pytest.skip("failover slots need PostgreSQL 17")
    a.sql("SELECT pg_create_logical_replication_slot('cdc', 'test_decoding', failover => true)")
    advance = "SELECT pg_logical_slot_get_changes('cdc', NULL, NULL)"
    copied = "SELECT count(*) FROM pg_replication_slots WHERE synced AND NOT temporary"

    def synchronized():
        a.sql("SELECT pg_log_standby_snapshot()", advance)
        return b.value(copied)

    wait_for(synchronized)
    worker = b.value("SELECT pid FROM pg_stat_activity WHERE backend_type = 'slotsync worker'")
    os.kill(worker, signal.SIGSTOP)  # An idle worker sleeps for up to 30 s.
    a.sql("SELECT pg_drop_replication_slot('cdc')")
    time.sleep(2 * SLOTS_CYCLE_MS / 1000)
    os.kill(worker, signal.SIGCONT)
    wait_for(lambda: not b.value(copied), "the copy is dropped", timeout=20)
    wait_for(lambda: not (b.data / Flag.SLOT_SYNC.value).exists())


@pytest.mark.databases(matrix=["postgres"])
def test_replication_with_other_systems_that_a_failover_breaks_is_warned_about(cluster):
    a = cluster.a
    cluster.bootstrap(a)
    source = f"host={LOOPBACK} port={a.port} user=coord password={cluster.password}"
    a.sql(
        f"CREATE SUBSCRIPTION feed CONNECTION '{source}' PUBLICATION p WITH (connect = false)",
        "ALTER SUBSCRIPTION feed ENABLE",
        "SELECT pg_create_physical_replication_slot('barman')",
    )
    receive = (cluster.bin / "pg_receivewal", "-d", source, "-S", "barman")
    cluster.spawn("receiver", *cluster.as_account, *receive, "-D", cluster.mkdir("received"))

    def detail():
        return cluster.coordctl("-o", "json", "status").stdout + a.agent("status").stdout

    wait_for(lambda: "exist only on this server (barman)" in a.log())
    wait_for(lambda: "can miss changes in a failover (feed)" in detail())
    a.sql("ALTER SUBSCRIPTION feed SET (synchronous_commit = on)")
    wait_for(lambda: "(feed)" not in detail())
