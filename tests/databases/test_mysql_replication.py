"""Running MariaDB and MySQL servers: changes by hand, broken replication, and who is promoted."""

import os
import shutil
import signal
import time
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack

import pymysql
import pytest

from tests.support.processes import suspend
from tools.harness.databases import wait_for
from tools.harness.servers import GROUP

pytestmark = [pytest.mark.slow, pytest.mark.databases("mariadb", matrix=["mysql"])]


def dialect(host, sql):
    if host.cluster.database == "mysql":
        return sql
    sql = sql.replace("REPLICATION SOURCE", "MASTER").replace("SOURCE_", "MASTER_")
    return sql.replace("_source_", "_master_").replace("PERSIST", "GLOBAL")


def counter(host, name):
    return int(host.sql(dialect(host, f"SHOW GLOBAL STATUS LIKE '{name}'"))[0][1])


def promotable(primary):
    return primary.log().rpartition("promotable standbys: ")[2].partition("\n")[0]


def clones(host):
    return host.log().count("copying the data of")


def write_on_standby(host, *statements):
    unlock = ["SET GLOBAL super_read_only = OFF"] if host.cluster.database == "mysql" else []
    wait_for(lambda: host.sql(*unlock, *statements) == [])


def try_snapshot(host, target):
    """Fails if the agent removes a temporary file meanwhile."""
    shutil.rmtree(target, ignore_errors=True)
    server = host.status()["pid"]
    suspend(server)
    try:
        return host.cluster.run("cp", "-a", host.data, target).returncode == 0
    finally:
        os.kill(server, signal.SIGCONT)


def purge(host):
    def purged():
        host.sql("FLUSH LOCAL BINARY LOGS")
        host.sql(f"PURGE BINARY LOGS TO '{host.sql('SHOW BINARY LOGS')[-1][0]}'")
        return host.value("SHOW BINARY LOGS") > newest

    newest = host.sql("SHOW BINARY LOGS")[-1][0]
    wait_for(purged)


@pytest.mark.locale("de_DE.UTF-8")
@pytest.mark.matrix
def test_changes_by_hand_are_undone(make_cluster):
    cluster = make_cluster(synchronous="strict")
    a, b = cluster.a, cluster.b
    cluster.bootstrap(a, b)

    b.sql("STOP REPLICA")
    a.sql(dialect(a, "SET PERSIST rpl_semi_sync_source_enabled = 0"), "SET GLOBAL sync_binlog = 0")
    a.sql(dialect(a, "SET GLOBAL rpl_semi_sync_source_timeout = 1"))
    restored = "@@sync_binlog AND @@rpl_semi_sync_source_enabled AND @@rpl_semi_sync_source_timeout"
    wait_for(lambda: a.value(dialect(a, f"SELECT {restored} > 1")), "settings are restored", 20)
    with ThreadPoolExecutor() as pool:
        commit = pool.submit(a.insert)
        wait_for(lambda: counter(a, "Rpl_semi_sync_source_wait_sessions"))
        wait_for(lambda: b.probe("standby") != 200)
        assert not commit.done()
        b.sql("RESET REPLICA ALL", "SET GLOBAL read_only = OFF")
        commit.result()
    wait_for(lambda: b.count() == 1 and not b.writable())
    assert clones(b) == 1

    cluster.stop_coordinator()
    b.sql("SET GLOBAL read_only = OFF")
    wait_for(lambda: b.value("SELECT @@read_only"), "fenced without a coordinator")


def test_no_standby_follows_a_primary_that_continued_alone(cluster):
    a, b = cluster.a, cluster.b
    cluster.bootstrap(a, b)
    b.sql("STOP REPLICA")
    a.insert(3)
    a.crash()
    wait_for(lambda: b.writable() or "not in sync" in b.log())
    assert not b.writable()
    a.start()
    assert cluster.primary() is a
    wait_for(lambda: b.count() == 3 and promotable(a) == b.name)


@pytest.mark.matrix
def test_a_standby_that_cannot_apply_is_out_of_service_until_it_is_repaired(cluster):
    a, b = cluster.a, cluster.b
    cluster.bootstrap(a, b)
    write_on_standby(b, "SET sql_log_bin = 0", "RENAME TABLE shop.t TO shop.moved")
    a.insert(3)
    wait_for(lambda: b.probe("standby") != 200, "out of service", 20)
    wait_for(lambda: "not promotable: replication failed" in b.log())
    write_on_standby(b, "SET sql_log_bin = 0", "RENAME TABLE shop.moved TO shop.t")
    cluster.wait_for_standby(b, a)
    assert clones(b) == 1


@pytest.mark.matrix
def test_an_errant_transaction_does_not_survive_a_failover(make_cluster):
    cluster = make_cluster(synchronous="strict")
    a, b, c = cluster.hosts
    cluster.bootstrap(a, b, c)
    a.insert(5)
    wait_for(lambda: b.count() == c.count() == 5)
    write_on_standby(b, "DELETE FROM shop.t")
    a.crash()
    assert cluster.primary().count() == 5
    cluster.wait_for_standby(b, c)
    assert len(list(b.home.glob("**/shop/t.ibd"))) == 2


@pytest.mark.matrix
@pytest.mark.databases("mariadb")
def test_a_new_primary_fetches_every_gtid_domain(make_cluster):
    cluster = make_cluster(synchronous="strict")
    a, b, c = cluster.hosts
    c.tables["member"]["nofailover"] = True
    cluster.bootstrap(a, b, c)
    b.sql("STOP REPLICA IO_THREAD")
    a.sql("SET gtid_domain_id = 7", "INSERT INTO shop.t VALUES (1)")
    a.crash()
    assert cluster.primary() is b
    assert b.count() == 1


@pytest.mark.matrix
@pytest.mark.locale("de_DE.UTF-8")
def test_a_standby_is_cloned_only_when_no_member_has_the_log(cluster):
    a, b, c = cluster.hosts
    cluster.bootstrap(a, b, c)
    for purging, expected in (((a,), 1), ((a, c), 2)):
        b.sql("STOP REPLICA")
        a.insert(3)
        cluster.wait_for_standby(c, a)
        for host in purging:
            purge(host)
        b.sql("START REPLICA")
        cluster.wait_for_standby(b, a)
        assert clones(b) == expected


@pytest.mark.matrix
def test_a_delayed_nosync_standby_neither_acknowledges_nor_blocks_a_failover(make_cluster):
    cluster = make_cluster(synchronous="strict")
    a, b, c = cluster.hosts
    c.settings["nosync"] = True
    cluster.bootstrap(a, b)
    c.start()
    wait_for(c.replicating)
    assert counter(a, "Rpl_semi_sync_source_clients") == 1
    delay = dialect(c, "CHANGE REPLICATION SOURCE TO SOURCE_DELAY = 3600")
    c.sql("STOP REPLICA", delay, "START REPLICA")
    a.insert(3)
    assert promotable(a) == b.name
    cluster.crash(a, c)
    assert cluster.primary().count() == 3
    c.start()
    wait_for(lambda: c.replicating() and c.probe("standby") == 200)
    assert (c.replica_status()["SQL_Delay"], c.count(), clones(c)) == (3600, 0, 1)


@pytest.mark.matrix
def test_an_operator_can_promote_a_stale_standby(cluster):
    a, b = cluster.a, cluster.b
    cluster.bootstrap(a, b)
    b.sql("STOP REPLICA")
    a.insert(3)
    a.crash()
    wait_for(lambda: "not in sync" in b.log())
    result = cluster.coordctl("failover", GROUP, "--to", b.name, "--yes")
    assert result.returncode == 0, result.stderr
    wait_for(b.writable)
    a.start()
    cluster.wait_for_standby(a, b)
    assert len(list(a.home.glob("**/shop/t.ibd"))) == 2


def test_a_restored_primary_receives_the_transactions_that_it_wrote_itself(make_cluster):
    cluster = make_cluster(synchronous="off")
    a, b = cluster.a, cluster.b
    cluster.bootstrap(a, b)
    wait_for(lambda: try_snapshot(a, a.home / "snapshot"))
    a.insert(5)
    wait_for(lambda: b.count() == 5)
    a.stop()
    wait_for(b.writable)
    b.insert()
    shutil.rmtree(a.data)
    (a.home / "snapshot").rename(a.data)
    a.start()
    wait_for(lambda: a.count() and a.replicating())
    wait_for(lambda: a.count() == 6, "all rows", 10)
    assert clones(a) == 0


@pytest.mark.matrix
def test_neither_a_lock_nor_a_partly_received_transaction_delays_a_promotion(make_cluster):
    cluster = make_cluster(synchronous="strict")
    a, b = cluster.a, cluster.b
    cluster.bootstrap(a, b)
    a.sql("CREATE TABLE shop.big (text LONGTEXT)")
    large = ["INSERT INTO shop.big VALUES (REPEAT('x', 100000))"] * 500
    with b.connect() as backup, ThreadPoolExecutor() as pool:
        backup.query("LOCK TABLES shop.t READ")
        a.insert(3)
        pid, relay_log = int((a.data / "server.pid").read_text()), max(b.data.glob("*relay.0*"))
        commit = pool.submit(a.sql, "SET binlog_format = ROW", "BEGIN", *large, "COMMIT")
        while relay_log.stat().st_size < 1 << 20 and not commit.done():
            time.sleep(0.001)
        suspend(pid)
        a.crash()
        wait_for(b.writable, timeout=40)
    assert b.count() == 3


@pytest.mark.matrix
def test_too_many_connections_are_no_reason_to_restart(cluster):
    a = cluster.a
    a.options.append("max-connections=10")
    cluster.bootstrap(a)
    with ExitStack() as stack:
        cursor = stack.enter_context(a.connect()).cursor()
        refused = 0

        def checks_were_refused():
            nonlocal refused
            try:
                stack.enter_context(a.connect())
            except pymysql.OperationalError:
                refused += 1
            cursor.execute("SHOW GLOBAL STATUS LIKE 'Connection_errors_max_connections'")
            return int(cursor.fetchone()[1]) - refused > 5

        wait_for(checks_were_refused)
    assert a.log().count("starting the program") == 1


@pytest.mark.matrix
@pytest.mark.databases("mariadb")
def test_a_demotion_reports_no_success_for_commits_that_wait(make_cluster):
    """read_only does not stop an administrator, whose commits may begin during the demotion."""
    cluster = make_cluster(synchronous="strict")
    a, b = cluster.a, cluster.b
    cluster.bootstrap(a, b)
    b.crash()

    def commit(session):
        with session, session.cursor() as cursor:
            try:
                while cursor.execute("SELECT 1 FROM DUAL WHERE NOT @@read_only"):
                    pass
                cursor.execute("INSERT INTO shop.t VALUES (1)")
            except pymysql.OperationalError:
                return False
            return True

    with ThreadPoolExecutor(20) as pool:
        commits = [pool.submit(commit, a.connect()) for _ in range(20)]
        a.stop()
        assert not any(one.result() for one in commits)


@pytest.mark.databases(matrix=["mariadb", "mysql"])
def test_commits_end_when_a_standby_reconnects_that_has_not_acknowledged_them(make_cluster):
    cluster = make_cluster(synchronous="strict")
    a, b = cluster.a, cluster.b
    cluster.bootstrap(a, b)
    acks = "rpl_semi_sync_replica_enabled"
    if cluster.database == "mariadb":
        acks = acks.replace("replica", "slave")
    b.sql("STOP REPLICA IO_THREAD")
    with ThreadPoolExecutor(2) as pool:
        commits = [pool.submit(a.insert)]
        wait_for(lambda: counter(a, "Rpl_semi_sync_source_wait_sessions"))
        commits.append(pool.submit(a.insert))  # After this one, MariaDB logs no more.
        time.sleep(2)
        assert not any(one.done() for one in commits)
        # It receives them without an acknowledgement, until its agent reconnects it.
        b.sql(f"SET GLOBAL {acks} = 0", "START REPLICA IO_THREAD")
        for one in commits:
            one.result()
    wait_for(lambda: b.count() == 2)
    assert counter(a, "Rpl_semi_sync_source_no_tx") == 0


@pytest.mark.databases(matrix=["mariadb", "mysql"])
def test_a_switchover_waits_for_a_standby_that_has_stalled(make_cluster):
    cluster = make_cluster(synchronous="on", lease="60s")
    a, b = cluster.hosts[:2]
    cluster.bootstrap(a, b)
    wait_for(lambda: b.status()["sync"] == "sync")
    agent, server = a.status()["agent"], b.status()["pid"]
    with ThreadPoolExecutor(1) as pool:
        try:
            suspend(server)
            a.insert()  # Returns when the agent has given up on the standby.
            suspend(agent)
            os.kill(server, signal.SIGCONT)
            switchover = pool.submit(cluster.coordctl, "--timeout", "90s", "switchover", "orders")
            assert not wait([switchover], timeout=8).done, switchover.result().stderr
        finally:
            for pid in (agent, server):
                os.kill(pid, signal.SIGCONT)
        assert switchover.result().returncode == 0, switchover.result().stderr
    assert (cluster.primary(), b.count()) == (b, 1)
