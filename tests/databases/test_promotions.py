"""A promotion ends the waits that it can, and gives way only if that helps."""

import os
import signal
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from threading import Event

import pytest

from coord.agent.databases.mysql.server.reserve import RESERVED
from coord.agent.databases.storage.flags import Flag
from tools.harness.databases import SQL_ERRORS, wait_for

pytestmark = [pytest.mark.slow, pytest.mark.databases(matrix=["postgres", "mariadb", "mysql"])]


def start(make_cluster, *options):
    """db-b is the successor."""
    cluster = make_cluster(synchronous="strict", by_progress=False, lease="4s")
    cluster.options += options
    cluster.b.tables["member"]["priority"] = 100
    cluster.bootstrap(*cluster.hosts)
    wait_for(lambda: all((host.data / Flag.VERIFIED).exists() for host in cluster.hosts))
    wait_for(lambda: len(cluster.promotable()) == 3)
    return cluster


def run(session, *statements):
    with session.cursor() as cursor:
        for statement in statements:
            cursor.execute(statement)
        return cursor.description and cursor.fetchone()


@contextmanager
def repeating(*actions):
    def repeat(action):
        while not stop.wait(0.05):
            with suppress(*SQL_ERRORS):
                action()

    stop = Event()
    with ThreadPoolExecutor(len(actions)) as pool:
        jobs = [pool.submit(repeat, action) for action in actions]
        try:
            yield
        finally:
            stop.set()
    for job in jobs:
        job.result()


def test_readers_take_every_connection_of_both_standbys(make_cluster, database):
    cluster = start(make_cluster, "max_connections=30")
    a, b, c = cluster.hosts
    postgres, users = database == "postgres", ("shop", "reports")
    clause = "PASSWORD" if postgres else "IDENTIFIED BY"
    a.sql(*(f"CREATE USER {user} {clause} '{cluster.password}'" for user in users))
    held, refused = {b: [], c: []}, set()

    def fill():
        for host, sessions in held.items():
            try:
                sessions.append(host.connect(user=users[len(sessions) % 2]))
            except SQL_ERRORS:
                refused.update([host] if sessions else [])

    with b.connect() as writer, repeating(fill):
        wait_for(lambda: len(refused) == 2)
        if not postgres:
            wait_for(lambda: cluster.warning("connections_used_up").count("its 30 conn") == 2)
            assert not cluster.warning("setting_differs")
        b.reload()
        # Administrators use what the server itself reserves.
        held[b] += [wait_for(b.connect) for _ in range(4)]
        wait_for(lambda: b.status()["replication"] == "streaming")
        a.crash()
        new = wait_for(lambda: next((one for one in held if one.probe("primary") == 200), None))
        wait_for(lambda: new.insert() or True)
        assert run(writer, "SELECT 1")
    assert max(map(len, held.values())) <= 40
    for session in (*held[b], *held[c]):
        assert postgres or run(session, "SELECT 1")
        session.close()
    if not postgres:
        limits = "SELECT @@max_connections, @@GLOBAL.max_user_connections = 1"
        wait_for(lambda: b.sql(limits) == c.sql(limits) == [(30, 0)])


@pytest.mark.databases(matrix=["mariadb", "mysql"])
def test_clients_that_can_use_the_reserve_are_ended_by_a_restart(cluster):
    a, b, _ = cluster.hosts
    b.options.append("max_connections=20")
    cluster.bootstrap(a, b)
    a.insert()
    held = []

    def fill():
        while "leave no connection" not in b.log():
            held.append(b.connect())

    with repeating(fill):
        wait_for(lambda: len(held) > RESERVED)
        a.crash()
        wait_for(lambda: b.probe("primary") == 200)
    for session in held:
        session.close()
    assert b.count() == 1
    assert "leave no connection" in b.log()


HOLDS = {
    "postgres": [("BEGIN", "SELECT * FROM shop.t"), ("SELECT pg_wal_replay_pause()",)],
    "mariadb": [("LOCK TABLES shop.t READ",), ("BACKUP STAGE START", "BACKUP STAGE BLOCK_COMMIT")],
    "mysql": [("FLUSH TABLES WITH READ LOCK",), ("LOCK INSTANCE FOR BACKUP",)],
}


@pytest.mark.parametrize(("kind", "change"), [(0, True), (1, True), (1, False)])
def test_both_standbys_are_held_by_busy_sessions(make_cluster, database, kind, change):
    """The successor commits only once the other standby follows it."""
    cluster = start(make_cluster, *["max_standby_streaming_delay=-1"] * (database == "postgres"))
    a, b, c = cluster.hosts
    with b.connect() as on_b, c.connect() as on_c:
        for session in on_b, on_c:
            run(session, *HOLDS[database][kind])
        if change:
            a.sql("ALTER TABLE shop.t ADD note int", "ALTER TABLE shop.t DROP note")
            wait_for(lambda: (c.status().get("lag_ms") or 0) > 3000)
        assert run(on_b, "SELECT 1") == run(on_c, "SELECT 1")
        with repeating(lambda: run(on_b, "SELECT 1"), lambda: run(on_c, "SELECT 1")):
            a.crash()
            wait_for(lambda: 200 in (b.probe("primary"), c.probe("primary")), timeout=45)
    cluster.primary().insert()
    assert "on_promote failed" not in b.log() + c.log()


@pytest.mark.databases(matrix=["mariadb", "mysql"])
def test_a_successor_gives_way_only_when_its_long_transaction_stands_still(make_cluster):
    cluster = start(make_cluster)
    a, b, c = cluster.hosts
    a.sql(
        f"CREATE FUNCTION shop.slow() RETURNS int DETERMINISTIC BEGIN WHILE @@port = {b.port} DO "
        "CASE @@GLOBAL.net_retry_count WHEN 71 THEN DO BENCHMARK(1e5, 1) + SLEEP(0.01); "
        "WHEN 72 THEN DO SLEEP(600); ELSE INSERT INTO shop.t VALUES (SLEEP(1)); END CASE; "
        "END WHILE; RETURN 1; END",
        "CREATE TABLE shop.done (n int)",
    )
    a.sql("SET binlog_format = STATEMENT", "INSERT INTO shop.done VALUES (shop.slow())")
    a.crash()

    def keeps_the_role():
        time.sleep(15)  # The limit is 10 s.
        assert "no progress" not in b.log()
        assert not any(one.writable() for one in (b, c))

    wait_for(lambda: "promoted: " in b.log())
    keeps_the_role()  # It writes one row a second.
    os.kill(b.status()["pid"], signal.SIGKILL)
    wait_for(lambda: b.log().count("starting the program") == 2)
    wait_for(lambda: b.sql("SET GLOBAL net_retry_count = 71") or True)
    keeps_the_role()  # It has recovered, and computes without writing.
    b.sql("SET GLOBAL net_retry_count = 72")
    with repeating(b.count):  # A reader's work is no progress.
        wait_for(c.writable, timeout=120)
    assert "no progress" in b.log()
    assert not b.writable()
    assert c.value("SELECT n FROM shop.done") == 1
