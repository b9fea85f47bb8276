"""coord.fencing.postgres, against a real PostgreSQL."""

import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import psycopg
import pytest

from coord.errors import InvalidArgument, OutcomeUnknown, StaleTerm
from coord.fencing.postgres import PostgresGuard

pytestmark = pytest.mark.slow

TIMEOUT_S = 60


GUARD = PostgresGuard("payments/0")


def pay(connection: psycopg.Connection, term: int, payment: str) -> None:
    with GUARD.writing(connection, term):
        connection.execute("INSERT INTO ledger VALUES (%s)", (payment,))


def payments(connection: psycopg.Connection) -> list[str]:
    return [row[0] for row in connection.execute("SELECT payment FROM ledger")]


def test_a_write_under_an_older_term_is_refused_and_leaves_nothing(connect) -> None:
    old, new = connect(), connect()
    pay(old, 7, "first")
    pay(new, 8, "second")
    with pytest.raises(StaleTerm) as refused:
        pay(old, 7, "third")
    assert refused.value.facts == {"resource": "payments/0", "term": "7", "newest": "8"}
    assert payments(new) == ["first", "second"]


def test_one_primarys_transactions_run_side_by_side(connect) -> None:
    one, other = connect(), connect()
    GUARD.advance(one, 7)
    with GUARD.writing(one, 7):
        pay(other, 7, "meanwhile")


def test_a_new_primary_waits_for_the_old_ones_transactions(connect) -> None:
    old, new, monitor = connect(), connect(), connect()
    GUARD.advance(old, 7)
    taking_over = threading.Thread(target=pay, args=(new, 8, "second"))
    with GUARD.writing(old, 7):
        taking_over.start()
        waiting = "SELECT count(*) FROM pg_stat_activity WHERE wait_event_type = 'Lock'"
        while monitor.execute(waiting).fetchone() != (1,):
            assert taking_over.is_alive(), "the new primary did not wait"
        old.execute("INSERT INTO ledger VALUES ('first')")
    taking_over.join(TIMEOUT_S)
    assert payments(monitor) == ["first", "second"]


def test_a_frozen_primary_does_not_hold_the_new_one_up_for_ever(connect) -> None:
    frozen, new = connect(), connect()
    frozen.execute("BEGIN")
    frozen.execute("SELECT coord_check_term('payments/0', 7)")
    assert frozen.execute("SHOW idle_in_transaction_session_timeout").fetchone() == ("5s",)
    frozen.execute("SET LOCAL idle_in_transaction_session_timeout = 100")  # for a quicker test
    frozen.execute("INSERT INTO ledger VALUES ('half')")
    pay(new, 8, "after")
    assert payments(new) == ["after"]
    with pytest.raises(psycopg.Error):
        frozen.execute("COMMIT")


def test_many_first_transactions_of_a_term_do_not_lock_each_other_out(connect) -> None:
    GUARD.advance(connect(), 6)
    payers = [threading.Thread(target=pay, args=(connect(), 7, str(n))) for n in range(8)]
    for payer in payers:
        payer.start()
    for payer in payers:
        payer.join(TIMEOUT_S)
    assert len(payments(connect())) == 8


@pytest.mark.parametrize("isolation", list(psycopg.IsolationLevel))
def test_old_transactions_queue_behind_a_waiting_new_primary(connect, isolation):
    old, late, new, monitor = connect(), connect(), connect(), connect()
    late.isolation_level = new.isolation_level = isolation
    GUARD.advance(old, 7)
    waiting, calls = "SELECT 1 FROM pg_locks WHERE NOT granted", []
    deadline = time.monotonic() + 60
    with ThreadPoolExecutor() as pool, GUARD.writing(old, 7):
        for arguments in ((new, 8, "new"), (late, 7, "late")):
            calls.append(pool.submit(pay, *arguments))
            while monitor.execute(waiting).rowcount < len(calls):
                assert not calls[-1].done()
                assert time.monotonic() < deadline
    assert isinstance(calls[1].exception(), StaleTerm)
    assert payments(monitor) == ["new"]


def test_a_write_after_a_read_is_committed(connect):
    connection = connect()
    connection.autocommit, connection.row_factory = False, psycopg.rows.dict_row
    for _ in range(8):  # Enough for psycopg to prepare the statements.
        connection.execute("SELECT * FROM ledger")
        pay(connection, 2**60 + 1, "paid")
    assert payments(connect()) == ["paid"] * 8
    with pytest.raises(StaleTerm):
        pay(connection, 2**60, "late")


def test_earlier_writes_are_left_to_the_caller(connect):
    connection = connect()
    connection.autocommit = False
    connection.execute("INSERT INTO ledger VALUES ('earlier')")
    with pytest.raises(InvalidArgument, match="uncommitted"):
        pay(connection, 7, "paid")
    assert (payments(connection), payments(connect())) == (["earlier"], [])


def test_the_callers_own_transaction_block_commits(connect):
    connection = connect()
    connection.autocommit = False
    with connection.transaction(), GUARD.writing(connection, 7):
        pay(connection, 7, "paid")
        assert payments(connect()) == []
    assert payments(connect()) == ["paid"]


@pytest.mark.parametrize(
    ("statement", "error"),
    [
        ("COMMIT", InvalidArgument),
        ("ROLLBACK", OutcomeUnknown),
        ("SELECT 1 / 0", psycopg.errors.InFailedSqlTransaction),
    ],
)
def test_a_block_that_ends_its_transaction_fails(connect, statement, error):
    connection = connect()
    with (
        pytest.raises(error),
        GUARD.writing(connection, 7),
        suppress(psycopg.errors.DivisionByZero),
    ):
        connection.execute(f"INSERT INTO ledger VALUES ('half'); {statement}")
    pay(connection, 7, "next")
    assert payments(connection) == ["next"]


@pytest.mark.parametrize("error", [StopIteration, StopAsyncIteration, KeyboardInterrupt, KeyError])
def test_an_exception_rolls_back_and_is_not_replaced(connect, error):
    connection = connect()
    with pytest.raises(error), GUARD.writing(connection, 7):  # noqa: PT012
        connection.execute("INSERT INTO ledger VALUES ('half')")
        raise error
    assert payments(connection) == []


def test_psycopgs_rollback_exception_ends_the_block_quietly(connect):
    connection = connect()
    with GUARD.writing(connection, 7):
        connection.execute("INSERT INTO ledger VALUES ('half')")
        raise psycopg.Rollback
    assert payments(connection) == []


def test_pipeline_mode(connect):
    connection = connect()
    with connection.pipeline():
        pay(connection, 8, "paid")
        with pytest.raises(StaleTerm):
            pay(connection, 7, "late")
    assert payments(connect()) == ["paid"]


def test_a_shorter_idle_timeout_is_kept(connect):
    connection = connect()
    connection.execute("SET idle_in_transaction_session_timeout = '4s'")
    with GUARD.writing(connection, 7):
        assert connection.execute("SHOW idle_in_transaction_session_timeout").fetchone() == ("4s",)


def test_workers_can_install_at_the_same_time(connect):
    connect().execute("DROP TABLE coord_fence")
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(GUARD.install, [connect() for _ in range(8)]))
    with pytest.raises(psycopg.Error, match="without a term"):
        connect().execute("SELECT coord_check_term('payments/0', NULL)")
