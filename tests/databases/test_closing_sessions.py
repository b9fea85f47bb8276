"""In a planned move, the clients' sessions are closed between two transactions."""

import asyncio
import random
import socket
import sys
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import suppress
from pathlib import Path

import psycopg
import pytest

from coord.agent.databases.sessions import client_sessions
from tests.support.databases.sessions import offer_tls, sleep
from tools.chaos.databases.closed_sessions import (
    INSERT,
    Client,
    busy_clients,
    close_sessions,
    count_cut,
    process_of,
    sessions_of,
)
from tools.harness.databases import SQL_ERRORS, TIMEOUT_S, wait_for
from tools.harness.processes import raise_priority
from tools.harness.servers import GROUP
from tools.polling import eventually

pytestmark = [pytest.mark.slow, pytest.mark.databases("postgres", "mariadb", matrix=["mysql"])]


@pytest.fixture
def cluster(make_cluster):
    return make_cluster(lease="20s")


@pytest.fixture
def background():
    pool = ThreadPoolExecutor(8)
    yield pool.submit
    pool.shutdown(wait=False)


def run(connection, *statements):
    for statement in statements:
        connection.cursor().execute(statement)
    return connection


def socket_of(connection):
    source = connection if isinstance(connection, psycopg.Connection) else connection._sock
    return socket.fromfd(source.fileno(), socket.AF_INET, socket.SOCK_STREAM)


def is_closed(connection):
    """Sends nothing."""
    with socket_of(connection) as duplicate:
        return duplicate.getsockopt(socket.SOL_TCP, socket.TCP_INFO, 1) != b"\1"


def internal_sessions(host):
    if host.cluster.database == "postgres":
        query = "SELECT pid FROM pg_stat_activity WHERE application_name <> ''"
    else:
        query = "SELECT id FROM information_schema.processlist WHERE id <> connection_id()"
    return set(host.sql(query))


@pytest.mark.matrix  # It keeps both cores busy. The test of a switchover has such clients too.
def test_clients_that_never_pause_are_closed_between_transactions(cluster):
    a, b = cluster.a, cluster.b
    with_tls, without = offer_tls(cluster)
    cluster.bootstrap(a, b)
    before = internal_sessions(a)
    with process_of(cluster.account) as agent:
        for connect in (with_tls, without):
            unusual = [
                Client(a.connect(**connect), statements)
                for statements in (
                    ("BEGIN", sleep(cluster, 0.25), INSERT, "COMMIT"),
                    ("BEGIN", *[INSERT] * 2 * client_sessions.MAX_HELD_ANSWERS, "COMMIT"),
                    ("BEGIN", "SELECT repeat('x', 500000)", "COMMIT"),
                )
            ]
            clients = busy_clients(a, 12, **connect)
            agent.submit(close_sessions, a.home).result()
            assert count_cut(a, clients + unusual) == 0

        readers = [Client(b.connect(), ("BEGIN", "SELECT 1", "COMMIT")) for _ in range(8)]
        agent.submit(close_sessions, b.home).result()
        assert count_cut(b, readers) == 0
    assert len(before & internal_sessions(a)) >= 2, "replication and the agent stay connected"


class TestOnOnePrimary:
    def test_sessions_are_closed_if_a_round_takes_longer_than_an_answer_is_held(
        self, primary, background
    ):
        a = primary
        sessions = sessions_of(a.home)
        read, end = sessions._read, sessions._end

        async def read_slowly():
            return await asyncio.sleep(random.uniform(0.2, 0.4), await read())

        def end_slowly(client):
            end(client)
            wait_for(lambda: client not in sessions.sockets().values(), "the server closes it")

        sessions._read, sessions._end = read_slowly, end_slowly
        clients = busy_clients(a, 4, 0.005)
        clients.append(
            Client(a.connect(), ("BEGIN", "SELECT repeat('x', 500000)", "COMMIT"), 0.005)
        )
        with run(a.connect(), "BEGIN") as connection:
            long = background(run, connection, *[sleep(a.cluster, 0.005)] * 400, "COMMIT")
            asyncio.run(asyncio.wait_for(sessions.close(), TIMEOUT_S))
            long.result()
        assert count_cut(a, clients) == 0

    def test_open_transactions_finish_and_later_sessions_are_left_alone(self, primary, background):
        a = primary
        insert = INSERT.format(1)
        idle = [a.connect(), run(a.connect(), "BEGIN", insert, "COMMIT")]
        busy = [run(a.connect(), "BEGIN"), run(a.connect(autocommit=False), insert)]
        busy.append(failed := run(a.connect(), "BEGIN"))
        with pytest.raises(SQL_ERRORS):
            run(failed, "SELECT absent")
        if a.cluster.database == "postgres":
            idle.append(run(a.connect(), "SET track_activities = off", "LISTEN news"))
            busy.append(run(a.connect(), "SET track_activities = off", "BEGIN"))
        else:
            a.sql("CREATE PROCEDURE shop.nothing() DO 0")
            busy.append(run(a.connect(), "BEGIN", insert, "CALL shop.nothing()"))
            xa = ("XA START 'x'", insert, "XA END 'x'", "XA PREPARE 'x'", "XA COMMIT 'x'")
            idle.append(run(a.connect(), *xa))

        with socket.create_connection(("127.0.0.1", a.port)):  # It never logs in.
            closing = background(close_sessions, a.home)
            wait_for(lambda: all(map(is_closed, idle)), timeout=20)
            later = run(a.connect(), "BEGIN")
            assert not wait([closing], 1).done
            for connection in busy:
                run(connection, "COMMIT")
            closing.result()
        wait_for(lambda: all(map(is_closed, busy)))

        # Before a move, only the transactions that are already open are waited for.
        waiting = background(asyncio.run, sessions_of(a.home).wait_for_transactions(None))
        assert not wait([waiting], 2).done
        run(later, "COMMIT AND CHAIN")
        assert not waiting.result(6)

        # Nobody is held for one that has outlasted that wait.
        overdue = asyncio.run(sessions_of(a.home).wait_for_transactions(None))
        assert len(overdue) == 1
        background(asyncio.run, sessions_of(a.home).close(overdue)).result(20)
        for connection in (*idle, *busy, later):
            connection.close()

    @pytest.mark.databases("postgres")
    def test_a_pipeline_and_a_login_finish(self, primary, background, monkeypatch):
        for name in ("LOGIN_MS", "NEW_MS", "NEW_SILENT_MS"):
            monkeypatch.setattr(client_sessions, name, 60_000)
        a = primary
        warm_up = ["SELECT 1"] * client_sessions.NEW_PACKETS
        login = psycopg.pq.PGconn.connect_start(
            f"postgresql://coord:{a.cluster.password}@{a.address}/postgres".encode()
        )
        with run(a.connect(), *warm_up) as idle, run(a.connect(), *warm_up) as piped:
            with piped.pipeline():
                piped.execute(f"{INSERT.format(1)} RETURNING n").fetchall()
                closing = background(close_sessions, a.home)
                wait_for(lambda: is_closed(idle))
                piped.execute(INSERT.format(2))
            wait_for(lambda: is_closed(piped))
        wait_for(lambda: login.connect_poll() == psycopg.pq.PollingStatus.OK)
        assert not wait([closing], 0.3).done
        login.exec_(INSERT.format(3).encode())
        login.finish()
        closing.result()
        assert a.count() == 3

    @pytest.mark.databases("postgres")
    def test_a_session_can_be_used_after_a_pools_check(self, primary, background, monkeypatch):
        for name in ("NEW_MS", "CHECK_MS"):
            monkeypatch.setattr(client_sessions, name, 60_000)
        a = primary
        with a.connect() as connection:
            client = sessions_of(a.home).sockets()[connection.info.backend_pid]
            closing = background(close_sessions, a.home)
            wait_for(lambda: is_held(client), timeout=20)
            run(connection, "SELECT 1", "BEGIN")
            assert not wait([closing], 1).done
            run(connection, "COMMIT")
            closing.result(20)

    def test_without_access_to_sockets_transactions_are_waited_for(
        self, primary, background, monkeypatch, caplog
    ):
        monkeypatch.setattr("coord.system.descriptors.SYS_PIDFD_GETFD", -1)
        assert_waits_and_warns(primary, background, caplog, "ptrace_scope")

    def test_the_next_agent_releases_what_was_held(self, primary):
        a = primary
        with a.connect() as connection:
            sockets = sessions_of(a.home).sockets().values()
            for client in sockets:
                with suppress(ProcessLookupError):
                    client.hold_answers(on=True)
            assert any(map(is_held, sockets))
            a.reload()
            wait_for(lambda: not any(map(is_held, sockets)), timeout=20)
            run(connection, "SELECT 1")


def test_a_commit_keeps_waiting_for_a_standby(make_cluster, background):
    cluster = make_cluster(synchronous="strict", lease="20s")
    cluster.bootstrap(a := cluster.a, cluster.b)
    cluster.b.crash()
    waiting = "pg_stat_activity WHERE wait_event = 'SyncRep'"
    if cluster.database != "postgres":
        waiting = "information_schema.processlist WHERE info LIKE 'INSERT INTO shop.t%'"

    async def close_only(idle):
        closing = asyncio.create_task(sessions_of(a.home).close())
        await eventually(lambda: is_closed(idle))
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(closing, 2)

    with a.connect() as idle:
        commits = [background(a.insert) for _ in range(3)]
        wait_for(lambda: a.value(f"SELECT count(*) FROM {waiting}") >= 3)
        asyncio.run(close_only(idle))
    assert not wait(commits, 0).done
    assert not any(map(is_held, sessions_of(a.home).sockets().values()))


def is_held(client):
    try:
        with client._open() as connection:
            return connection.getsockopt(socket.SOL_TCP, socket.TCP_CORK)
    except ProcessLookupError:
        return False


@pytest.mark.databases("mariadb", matrix=["mysql"])
def test_without_the_performance_schema_transactions_are_waited_for(cluster, background, caplog):
    cluster.options.append("performance_schema=OFF")
    cluster.bootstrap(cluster.a)
    assert_waits_and_warns(cluster.a, background, caplog, "performance schema")


def assert_waits_and_warns(a, background, caplog, warning):
    with run(a.connect(), "BEGIN", INSERT.format(1)) as connection:
        closing = background(close_sessions, a.home)
        wait_for(lambda: warning in caplog.text)
        assert not wait([closing], 0.5).done
        run(connection, "COMMIT")
        closing.result()
        if a.cluster.database == "postgres":
            wait_for(lambda: is_closed(connection))


@pytest.mark.needs("haproxy")
def test_a_switchover_cuts_no_transaction_of_a_routers_callers(cluster):
    a, b, port = cluster.a, cluster.b, cluster.free_port()
    cluster.bootstrap(a, b)
    cluster.spawn(
        *("router", Path(sys.executable).with_name("coordctl"), "-e", cluster.api, "router", GROUP),
        *("--listen", f"127.0.0.1:{port}", "--state", cluster.dir / "router"),
        *("--protocol", "postgres" if cluster.database == "postgres" else "mysql"),
    )
    wait_for(lambda: a.connect(port=port)).close()
    wait_for(lambda: "registered as" in (cluster.dir / "router.log").read_text())
    # Nine writers would get more of a busy CPU than replay, and a lagging successor is refused.
    raise_priority([b.process.pid])
    clients = busy_clients(a, 4, port=port) + busy_clients(a, 4, 0.005, port=port)
    clients.append(Client(a.connect(port=port), ("BEGIN", INSERT, sleep(cluster, 1), "COMMIT")))
    moved = cluster.coordctl("switchover", GROUP, "--to", b.name)
    assert moved.returncode == 0, moved.stdout + moved.stderr
    wait_for(b.writable)
    assert count_cut(b, clients) == 0
