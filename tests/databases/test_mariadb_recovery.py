"""A MariaDB copy whose crash recovery has rolled back a transaction, perhaps a commit."""

import asyncio
import os
import signal
import threading
from contextlib import closing, contextmanager, suppress
from dataclasses import replace

import pytest

from coord.agent.databases.mysql.replication.rolled_back import CAUSE
from coord.agent.databases.mysql.replication.table_comparison import MARK, SNAPSHOT, TableComparison
from coord.agent.databases.mysql.server.session import Session
from coord.agent.databases.storage.flags import Flag
from coord.errors import Unavailable
from tests.support.agent.mysql import mysql
from tests.support.processes import suspend
from tools.harness.databases import SQL_ERRORS, wait_for
from tools.harness.servers import GROUP

pytestmark = [pytest.mark.slow, pytest.mark.databases(matrix=["mariadb"])]

CLONED = "copying the data"


def start(make_cluster, **settings):
    cluster = make_cluster(synchronous="strict", lease="20s", max_failovers=0)
    cluster.settings |= settings
    cluster.bootstrap(cluster.a, cluster.b)
    cluster.a.sql(
        "CREATE TABLE shop.`odd one` (id int PRIMARY KEY, f float, p point, u uuid, j json, "
        "b bit(3), t timestamp NULL, twice int AS (2 * id)) WITH SYSTEM VERSIONING",
        "INSERT INTO shop.`odd one` (id, f, p, u, j, b, t) "
        "VALUES (1, 0.1, POINT(1, 2), UUID(), '{}', 5, NOW())",
    )
    return cluster


def crash_server(host, *, undo_commit=False):
    """Kills the server in a transaction. With `undo_commit`, that has committed, but the redo log
    ends before the commit."""
    pid, redo = host.status()["pid"], host.data / "ib_logfile0"
    with suppress(*SQL_ERRORS), host.connect() as session:
        session.begin()
        session.query("UPDATE shop.`odd one` SET f = f + 1")
        host.sql("FLUSH LOCAL ENGINE LOGS")
        if undo_commit:
            earlier = redo.read_bytes()
            session.commit()
            suspend(pid)
            with redo.open("r+b") as file:
                file.write(earlier)
        os.kill(pid, signal.SIGKILL)
    wait_for(lambda: host.status()["pid"] != pid and host.count() is not None)


def has_commit(host):
    return host.value("SELECT f > 1 FROM shop.`odd one`")


def is_flagged(host):
    return (host.data / Flag.ROLLED_BACK).exists()


@contextmanager
def load(cluster):
    done = threading.Event()

    def write():
        while not done.wait(0.01):
            for host in (cluster.a, cluster.b):
                with suppress(*SQL_ERRORS):
                    if host.writable():
                        host.insert(5)

    thread = threading.Thread(target=write, daemon=True)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join(30)


@pytest.mark.databases("mariadb")
def test_the_standby_takes_over_and_a_copy_that_lost_a_commit_is_cloned(make_cluster):
    cluster = start(make_cluster)
    a, b = cluster.a, cluster.b
    crash_server(a, undo_commit=True)
    assert cluster.primary() is b
    assert has_commit(b)
    wait_for(lambda: CLONED in a.log())
    cluster.wait_for_standby(a, b)
    assert has_commit(a)


@pytest.mark.parametrize("syncs", [True, False], ids=["one applier", "parallel appliers"])
def test_an_ordinary_crash_under_load_costs_no_clone(make_cluster, syncs):
    cluster = start(make_cluster, sync_relay_log=syncs)
    a, b = cluster.a, cluster.b
    a.options.append("lc-messages=de_DE")
    b.options.append("log-error=errors")
    with load(cluster):
        for crashed, other in ((a, b), (b, a)):
            crashed.reload()
            crash_server(crashed)
            assert cluster.primary() is other
            wait_for(lambda one=crashed: "tables are equal" in one.log())
            cluster.wait_for_standby(crashed, other)
    assert (a.log().count(CLONED), b.log().count(CLONED)) == (0, 1)
    assert "does not show whether" not in a.log() + b.log()


def test_a_copy_is_compared_although_the_binary_log_lacks_a_former_gtid_domain(make_cluster):
    cluster = start(make_cluster)
    a, b = cluster.a, cluster.b
    a.sql("SET gtid_domain_id = 7", "INSERT INTO shop.t VALUES (7)")
    a.insert()
    cluster.wait_for_standby(b, a)
    b.sql("FLUSH LOCAL BINARY LOGS")
    delete = ("PURGE BINARY LOGS BEFORE '2037-01-01'", "FLUSH BINARY LOGS DELETE_DOMAIN_ID = (7)")
    wait_for(lambda: not b.sql(*delete))
    a.insert()
    crash_server(a)
    assert cluster.primary() is b
    wait_for(lambda: "tables are equal" in a.log())


def test_a_crash_without_a_rollback_moves_nothing_and_a_standby_needs_no_comparison(make_cluster):
    cluster = start(make_cluster)
    a, b = cluster.a, cluster.b
    crash_server(b)
    wait_for(lambda: "has undone no commit" in b.log())
    cluster.wait_for_standby(b, a)
    pid = a.status()["pid"]
    os.kill(pid, signal.SIGKILL)
    wait_for(lambda: a.status()["pid"] != pid and a.writable())
    assert "rolled back a transaction" not in a.log() + b.log()


def test_a_primary_that_may_not_give_way_warns_until_a_standby_is_found_equal(make_cluster):
    cluster = start(make_cluster)
    a, b = cluster.a, cluster.b
    assert cluster.coordctl("pause", GROUP).returncode == 0
    crash_server(a)
    wait_for(lambda: "a standby has the same rows" in a.log())
    assert f"{CAUSE}; {b.name} should take over" not in a.log()
    wait_for(lambda: not cluster.warning("recovery_rolled_back"))

    crash_server(a, undo_commit=True)
    wait_for(lambda: "it differs from the primary" in cluster.warning("recovery_rolled_back"))
    assert a.writable()
    assert is_flagged(a)
    assert has_commit(b)
    assert b.log().count(CLONED) == 1


def test_an_uncompared_copy_confirms_commits_but_is_not_promoted_even_after_a_reboot(make_cluster):
    cluster = start(make_cluster)
    a, b = cluster.a, cluster.b
    a.sql("CREATE TABLE shop.locked (n int)")
    wait_for(lambda: b.sql("SHOW TABLES FROM shop LIKE 'locked'"))
    a.stop()
    assert cluster.primary() is b
    (a.data / Flag.ROLLED_BACK).touch()
    with b.connect() as obstacle:
        obstacle.query("LOCK TABLES shop.locked WRITE")
        a.start()
        b.insert()
        wait_for(lambda: "comparison with the primary will be repeated" in a.log())
        a.reload()
        b.insert()
        wait_for(lambda: a.count() == 2)
        cluster.crash(a, b)
    (a.data / Flag.VERIFIED).unlink(missing_ok=True)
    a.start()
    wait_for(lambda: "rolled back a transaction" in a.status().get("trouble", ""))
    assert not a.writable()
    b.start()
    assert cluster.primary() is b
    cluster.wait_for_standby(a, b)
    assert not is_flagged(a)
    assert CLONED not in a.log()


async def test_a_scan_ends_only_when_it_holds_up_a_change_of_its_table(cluster):
    a = cluster.a
    cluster.bootstrap(a)
    a.insert(2)
    a.sql("CREATE TABLE shop.other (n int)")
    settings = replace(mysql(a.data), password=cluster.password)
    with closing(Session(settings, a.address)) as session:
        await session.run(*SNAPSHOT)
        comparison = TableComparison(None, session, session, None)
        query = f"SELECT {MARK} SLEEP(600) FROM shop.t"
        scan = asyncio.create_task(comparison._scan(session, query))
        locks = ("LOCK TABLES shop.other WRITE", "DO SLEEP(0.01)", "UNLOCK TABLES") * 100
        await asyncio.gather(*(asyncio.to_thread(a.sql, *locks) for _ in range(2)))
        assert not scan.done()
        await asyncio.to_thread(a.sql, "SET lock_wait_timeout = 30", "ALTER TABLE shop.t ADD x int")
        with pytest.raises(Unavailable, match="interrupted"):
            await scan
