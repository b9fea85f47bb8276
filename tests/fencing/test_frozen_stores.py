"""A primary that freezes in a write to PostgreSQL or a file does not block its successor."""

import os
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import psycopg
import pytest

from coord.errors import StaleTerm
from coord.fencing.files import FileGuard
from coord.fencing.postgres import IDLE_MS, INSTALL, PostgresGuard
from tests.support.fencing.frozen import TERM, frozen_primaries
from tests.support.releases.recordings import RELEASES
from tools.polling import TIMEOUT_S, wait_for

pytestmark = pytest.mark.slow

GUARD = PostgresGuard("payments/0")
IMPATIENT = INSTALL.replace(f"interval '{IDLE_MS} ms'", "interval '0 ms'")
"""Ends at once every session that it would end later."""
WAITING = "SELECT 1 FROM pg_locks WHERE NOT granted"


@pytest.fixture
def login(server, connect):
    """Opens connections of roles that have only the privileges to write."""
    admin = connect()
    admin.execute("DROP ROLE IF EXISTS shop, other; CREATE USER shop; CREATE USER other")
    admin.execute("GRANT SELECT, INSERT, UPDATE ON ledger, coord_fence TO PUBLIC")
    with ExitStack() as stack:

        def login(user="shop"):
            connection = psycopg.connect(server, user=user, autocommit=True)
            stack.callback(connection.close)
            connection.execute("SET statement_timeout = '30s'")
            return connection

        yield login


def hold(connection, term, resource="payments/0"):
    connection.execute(
        f"BEGIN; SELECT coord_check_term('{resource}', {term}); "
        "SET LOCAL idle_in_transaction_session_timeout = 0"
    )
    return connection


def assert_waits(connection, term):
    connection.execute("SET lock_timeout = 50")
    with pytest.raises(psycopg.errors.LockNotAvailable):
        GUARD.advance(connection, term)


def test_postgres(server, connect, login):
    points = ("before commit", "executemany", "copy", "result", "async")
    PostgresGuard("copy").advance(login(), TERM)  # The others freeze in their term's first write.
    commands = [("postgres", point, f"{server} user=shop", point) for point in points]
    with frozen_primaries(*commands, ("postgres", "install", server, "")):
        GUARD.install(login("coord"))
        for point in points:
            with PostgresGuard(point).writing(login(), TERM + 1) as connection:
                assert connection.execute("SHOW lock_timeout").fetchone() == ("0",)
                connection.execute("INSERT INTO ledger VALUES ('new')")
    assert connect().execute("SELECT * FROM ledger").fetchall() == [("new",)] * len(points)


@pytest.mark.parametrize("term", [8, 2**31, 2**32, 2**63 - 2])
def test_only_older_terms_of_the_same_resource_are_ended(connect, login, term):
    connect().execute(IMPATIENT)
    unrelated, old = hold(login(), 1, "payments/1"), hold(login(), term - 1)
    current = hold(login(), term)
    assert_waits(login(), term)
    assert_waits(login(), term - 1)
    current.execute("COMMIT")
    unrelated.execute("COMMIT")
    with pytest.raises(psycopg.OperationalError):
        old.execute("COMMIT")


def test_an_outdated_snapshot_does_not_end_the_current_term(connect, login):
    connect().execute(IMPATIENT)
    late = login()
    GUARD.advance(late, 7)
    late.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT * FROM coord_fence")
    GUARD.advance(login(), 8)
    current = hold(login(), 8)
    assert_waits(late, 8)
    current.execute("COMMIT")


def test_another_role_waits_and_names_the_privilege_that_it_lacks(connect, login):
    connect().execute(IMPATIENT)
    hold(login(), 7)
    new, hints = login("other"), []
    new.add_notice_handler(lambda notice: hints.append(notice.message_hint))
    assert_waits(new, 8)
    assert "pg_signal_backend" in hints[0]
    connect().execute("GRANT pg_signal_backend TO other")
    GUARD.advance(login("other"), 8)


def test_old_transactions_do_not_overtake_a_new_primary_between_its_attempts(login):
    late, monitor = login(), login()
    GUARD.advance(late, 7)
    old = hold(login(), 7)

    def refused():
        try:
            GUARD.advance(late, 7)
        except StaleTerm:
            return True

    with ThreadPoolExecutor() as pool:
        taking_over = pool.submit(GUARD.advance, login("other"), 8)
        wait_for(lambda: monitor.execute(WAITING).rowcount)
        wait_for(refused)
        old.execute("COMMIT")
        taking_over.result()


def test_a_transaction_that_began_under_the_stored_function_of_0_2_is_ended(
    connect, login, tmp_path
):
    show = "from coord.fencing.postgres import INSTALL; print(INSTALL)"
    released = RELEASES[2].unpack(tmp_path)
    connect().execute(subprocess.check_output([sys.executable, "-c", show], cwd=released))
    GUARD.advance(login(), 7)
    hold(login(), 7)
    connect().execute(IMPATIENT)
    GUARD.advance(login(), 8)


@pytest.mark.parametrize(
    "point", ["fcntl.flock", "os.listdir os.scandir", "os.remove", "os.rename"]
)
def test_a_file(tmp_path, point):
    guard = FileGuard(tmp_path / "state")
    guard.write(TERM - 1, b"first")
    with ThreadPoolExecutor() as pool, frozen_primaries(("file", point, guard.path)) as (old,):
        pool.submit(guard.advance, TERM + 1).result(TIMEOUT_S)
        old.send_signal(signal.SIGCONT)
        assert old.wait(TIMEOUT_S) == 3
    assert guard.path.read_bytes() == b"first"


def test_a_writer_of_the_same_term_keeps_its_file(tmp_path):
    guard = FileGuard(tmp_path / "state")
    with (
        ThreadPoolExecutor() as pool,
        frozen_primaries(("file", "os.rename", guard.path)) as (one,),
    ):
        pool.submit(guard.write, TERM, b"meanwhile").result(TIMEOUT_S)
        one.send_signal(signal.SIGCONT)
        assert one.wait(TIMEOUT_S) == 0


def test_a_file_writer_that_cannot_be_fenced_off_is_waited_for(tmp_path, monkeypatch):
    def refuse(*_):
        raise PermissionError

    monkeypatch.setattr(os, "unlink", refuse)  # As in a sticky directory.
    guard = FileGuard(tmp_path / "state")
    with (
        ThreadPoolExecutor() as pool,
        frozen_primaries(("file", "os.rename", guard.path)) as (old,),
    ):
        advancing = pool.submit(guard.advance, TERM + 1)
        with pytest.raises(TimeoutError):
            advancing.result(0.2)
        old.send_signal(signal.SIGCONT)
        advancing.result(TIMEOUT_S)
        assert guard.path.read_bytes() == b"old"


def test_the_server_still_finds_a_deadlock_between_two_resources(login):
    one, two = hold(login(), 7, "a"), hold(login(), 7, "b")
    with ThreadPoolExecutor() as pool:
        waits = [
            pool.submit(connection.execute, f"SELECT coord_check_term('{resource}', 7)")
            for connection, resource in ((one, "b"), (two, "a"))
        ]
    assert {type(wait.exception()).__name__ for wait in waits} == {"DeadlockDetected", "NoneType"}
