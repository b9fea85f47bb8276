"""Failures that all three databases must survive in the same way."""

import shutil
from contextlib import suppress
from pathlib import Path

import pytest

from tests.support.releases.recordings import PREVIOUS
from tools.chaos.databases import crash_campaign
from tools.chaos.databases.crash_campaign import reboot
from tools.harness.databases import SQL_ERRORS, wait_for
from tools.harness.servers import GROUP

pytestmark = pytest.mark.slow


@pytest.fixture
def cluster(make_cluster):
    return make_cluster(synchronous="strict")


def wait_for_rows(rows, *hosts):
    for host in hosts:
        wait_for(lambda host=host: host.count() == rows, f"{host} has {rows} rows")


def wait_until_refused(host):
    """The member stays read-only, and reports how an operator can overrule that."""

    def refused():
        assert not host.writable(), "a stale copy was opened for writes"
        status = host.cluster.status()
        return f"coordctl failover {GROUP} --to {host}" in status

    wait_for(refused)


def set_aside(host):
    """Whether the table, or after a rewind the WAL with its inserts, has been kept."""
    cluster, replaced = host.cluster, host.home / "data.coord/replaced"
    if cluster.database != "postgres":
        return any(replaced.rglob("t.ibd"))
    segments = replaced.rglob("0000000" + "?" * 17)
    dumps = (cluster.run(cluster.bin / "pg_waldump", "-r", "Heap", one).stdout for one in segments)
    return sum(dump.count("INSERT") for dump in dumps) >= 5


def roll_back_primary(cluster):
    """Leaves db-a running on a snapshot with 1 of 21 rows, and db-b down."""
    a, b = cluster.a, cluster.b
    cluster.bootstrap(a, b)
    a.insert(1)
    cluster.run("cp", "-a", a.data, a.home / "snapshot")
    a.insert(20)
    cluster.crash()  # At once: the record need not have these commits.
    shutil.rmtree(a.data)
    (a.home / "snapshot").rename(a.data)
    reboot(a)
    wait_until_refused(a)


@pytest.mark.databases("mariadb", matrix=["postgres", "mysql"])
def test_a_stale_primary_that_boots_first_stays_read_only(cluster):
    a, b, c = cluster.hosts
    cluster.bootstrap(a, b, c)
    a.insert(1)
    a.crash()
    cluster.primary().insert(20)
    cluster.crash()
    reboot(a)
    wait_until_refused(a)
    reboot(b)
    reboot(c)
    assert cluster.primary().count() == 21
    wait_for_rows(21, a, b, c)


@pytest.mark.databases("postgres", matrix=["mysql"])
def test_an_old_snapshot_waits_for_the_current_copy(cluster):
    roll_back_primary(cluster)
    reboot(cluster.b)
    assert cluster.primary().count() == 21
    wait_for_rows(21, cluster.a, cluster.b)


@pytest.mark.databases(matrix=["mariadb"])
def test_no_session_keeps_the_server_id_of_a_restored_copy(cluster):
    """Its commits would count as errant at the next failover."""
    roll_back_primary(cluster)
    with cluster.a.connect() as pooled, pooled.cursor() as cursor:
        old_id = cluster.a.value("SELECT @@global.server_id")
        reboot(cluster.b)
        assert cluster.primary().count() == 21
        wait_for_rows(21, cluster.a, cluster.b)
        assert cluster.a.value("SELECT @@global.server_id") != old_id
        with pytest.raises(SQL_ERRORS):
            cursor.execute("SELECT @@server_id")


@pytest.mark.matrix
def test_an_operator_can_promote_a_snapshot_and_the_newer_copy_is_kept(cluster):
    roll_back_primary(cluster)
    # Under "strict" it serves only once a standby has joined.
    result = cluster.coordctl("--timeout", "5s", "failover", GROUP, "--to", "db-a", "--yes")
    assert result.returncode == 0 or "'db-a' has slot 0" in result.stderr, result.stderr
    wait_for(cluster.a.writable)
    reboot(cluster.b)
    wait_for(cluster.b.replicating)
    wait_for_rows(1, cluster.a, cluster.b)
    assert set_aside(cluster.b)


@pytest.mark.matrix
def test_the_data_of_a_diverged_primary_is_set_aside(make_cluster):
    cluster = make_cluster(synchronous="off")
    a, b = cluster.a, cluster.b
    cluster.bootstrap(a, b)
    b.crash()
    a.insert(5)
    a.crash()
    reboot(b)
    wait_until_refused(b)
    cluster.coordctl("failover", GROUP, "--to", "db-b", "--yes")
    wait_for(b.writable)
    b.insert(2)
    reboot(a)
    wait_for_rows(2, a)
    assert set_aside(a)


@pytest.mark.matrix
def test_an_asynchronous_group_fails_over(make_cluster):
    cluster = make_cluster(synchronous="off")
    cluster.bootstrap(cluster.a, cluster.b)
    cluster.a.insert(50)
    cluster.a.crash()
    assert cluster.primary() is cluster.b


@pytest.mark.matrix
def test_a_stopped_replica_is_restarted_or_taken_out_of_service(cluster):
    a, b = cluster.a, cluster.b
    cluster.bootstrap(a, b)
    postgres = cluster.database == "postgres"
    b.sql("SELECT pg_wal_replay_pause()" if postgres else "STOP REPLICA SQL_THREAD")
    a.insert(5)
    wait_for(lambda: b.probe("standby") == 503 or b.count() == 5)
    a.crash()
    assert cluster.primary().count() == 5


@pytest.mark.matrix
def test_a_broken_replica_is_out_of_service_and_not_promoted(cluster):
    a, b, c = cluster.hosts
    b.tables["member"]["priority"] = 200
    cluster.bootstrap(a, b, c)
    if cluster.database == "postgres":
        (b.data / "pg_wal").chmod(0o500)
        a.sql("SELECT pg_switch_wal()")
    else:
        unlock = ["SET GLOBAL super_read_only = OFF"] if cluster.database == "mysql" else []
        b.sql(*unlock, "SET sql_log_bin = 0", "DROP TABLE shop.t")
    a.insert(5)
    wait_for(lambda: b.probe("standby") == 503)
    a.crash()
    assert cluster.primary().count() == 5


@pytest.mark.databases(matrix=["postgres"])
def test_a_standby_promoted_by_hand_is_fenced(cluster):
    """For the others, see test_changes_by_hand_are_undone."""
    a, b = cluster.a, cluster.b
    cluster.bootstrap(a, b)
    with suppress(*SQL_ERRORS):  # It may be fenced before it answers.
        b.sql("SELECT pg_promote()")
    assert "selected new timeline" in b.log()
    wait_for(lambda: not b.writable())
    wait_for(b.replicating)
    a.insert(3)
    wait_for_rows(3, b)


@pytest.mark.matrix
def test_a_voided_synchronous_setting_is_restored(cluster):
    a, b = cluster.a, cluster.b
    cluster.bootstrap(a, b)
    if cluster.database == "postgres":
        loaded = a.value("SELECT pg_conf_load_time()")
        a.sql("ALTER SYSTEM SET synchronous_standby_names = ''", "SELECT pg_reload_conf()")
        wait_for(lambda: a.value("SELECT pg_conf_load_time()") > loaded)
        query = "SHOW synchronous_standby_names"
    else:
        name = f"rpl_semi_sync_{'master' if cluster.database == 'mariadb' else 'source'}_enabled"
        a.sql(f"SET GLOBAL {name} = OFF")
        query = f"SELECT @@{name}"
    wait_for(lambda: a.value(query), "commits wait for a standby again")
    a.insert(20)
    cluster.wait_for_standby(b, a)
    a.crash()
    assert cluster.primary().count() == 20


@pytest.mark.matrix
def test_a_coordinator_outage_leaves_the_group_readable_and_ends_by_itself(cluster):
    a, b = cluster.a, cluster.b
    cluster.bootstrap(a, b)
    a.insert(3)
    cluster.stop_coordinator()
    wait_for(lambda: not a.writable())
    wait_for_rows(3, a, b)
    assert not a.writable()
    assert not b.writable()
    cluster.start_coordinator()
    cluster.primary().insert(1)
    wait_for_rows(4, a, b)


@pytest.mark.matrix
def test_a_reload_takes_over_the_servers_of_the_previous_release(cluster):
    a, b = hosts = cluster.a, cluster.b
    for host in hosts:
        host.env["PYTHONPATH"] = str(PREVIOUS.unpack(host.home / "package"))
    cluster.bootstrap(a, b)
    a.insert(3)
    pid_file = "postmaster.pid" if cluster.database == "postgres" else "server.pid"
    pids = [(host.data / pid_file).read_text() for host in hosts]
    for host in (b, a):
        shutil.rmtree(host.home / "package/coord")
        (host.home / "package/coord").symlink_to(Path(__file__).parents[2] / "coord")
        host.reload()
    a.insert(1)
    cluster.wait_for_standby(b, a)
    assert [(host.data / pid_file).read_text() for host in hosts] == pids
    a.crash()
    assert cluster.primary().count() == 4


@pytest.mark.matrix
@pytest.mark.usefixtures("make_cluster")
def test_a_full_outage_under_load_loses_no_commit(database):
    result = crash_campaign.run(database, rounds=1, seed=1, events=["outage"], lease=6)
    assert result.passed, result
