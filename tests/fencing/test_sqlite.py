"""coord.fencing.sqlite: check and write are one step."""

import doctest
import sqlite3
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import pytest

from coord.errors import InvalidArgument, StaleTerm
from coord.fencing import sqlite
from coord.fencing.sqlite import SQLiteGuard


@pytest.fixture
def database(tmp_path: Path) -> Iterator[Path]:
    path = tmp_path / "ledger"
    guard = SQLiteGuard(path)
    guard.connection.execute("PRAGMA journal_mode = WAL")
    guard.connection.execute("CREATE TABLE ledger (payment)")
    yield path
    guard.close()


def pay(guard: SQLiteGuard, term: int, payment: str) -> None:
    with guard.writing(term) as connection:
        connection.execute("INSERT INTO ledger VALUES (?)", (payment,))


def pay_twice(guard: SQLiteGuard) -> None:
    with guard.writing(7) as connection:
        connection.execute("INSERT INTO ledger VALUES ('half')")
        connection.execute("INSERT INTO leger VALUES ('half')")


def payments(database: Path) -> list[str]:
    return [row[0] for row in sqlite3.connect(database).execute("SELECT payment FROM ledger")]


def test_a_write_under_an_older_term_is_refused_and_leaves_nothing(database: Path) -> None:
    old, new = SQLiteGuard(database), SQLiteGuard(database)
    pay(old, 7, "first")
    pay(new, 8, "second")
    with pytest.raises(StaleTerm):
        pay(old, 7, "third")
    assert payments(database) == ["first", "second"]


def test_advance_fences_off_the_old_primary(database: Path) -> None:
    SQLiteGuard(database).advance(8)
    with pytest.raises(StaleTerm):
        pay(SQLiteGuard(database), 7, "late")


def test_the_term_cannot_change_between_check_and_commit(database: Path) -> None:
    old, new = SQLiteGuard(database), SQLiteGuard(database, timeout_ms=20)
    old.advance(7)
    with old.writing(7) as connection:
        with pytest.raises(sqlite3.OperationalError, match="locked"):
            new.advance(8)
        connection.execute("INSERT INTO ledger VALUES ('in time')")
    new.advance(8)
    assert payments(database) == ["in time"]


def test_an_exception_rolls_back_and_the_guard_stays_usable(database: Path) -> None:
    guard = SQLiteGuard(database)
    with pytest.raises(sqlite3.OperationalError, match="no such table"):
        pay_twice(guard)
    pay(guard, 7, "whole")
    assert payments(database) == ["whole"]


def test_resources_in_one_database_have_fences_of_their_own(database: Path) -> None:
    SQLiteGuard(database, "payments/0").advance(9)
    SQLiteGuard(database, "payments/1").advance(8)


def test_docstring_examples() -> None:
    flags = doctest.ELLIPSIS | doctest.NORMALIZE_WHITESPACE
    assert doctest.testmod(sqlite, optionflags=flags).failed == 0


def roll_back_by_conflict(connection):
    with suppress(sqlite3.IntegrityError):
        connection.execute("INSERT OR ROLLBACK INTO coord_fence VALUES ('x', NULL)")


@pytest.mark.parametrize(
    "end",
    [
        sqlite3.Connection.commit,
        sqlite3.Connection.rollback,
        lambda connection: connection.execute("COMMIT"),
        lambda connection: connection.cursor().executescript("SELECT 1"),
        roll_back_by_conflict,
    ],
)
def test_a_block_cannot_write_outside_its_transaction(database, end):
    guard = SQLiteGuard(database)
    pay(guard, 7, "before")

    def write():
        with guard.writing(7) as connection:
            end(connection)
            connection.execute("INSERT INTO ledger VALUES (?)", ("unchecked",))

    with pytest.raises(InvalidArgument, match="rolled back"):
        write()
    pay(guard, 7, "after")
    assert payments(database) == ["before", "after"]


def test_the_callers_settings_work_and_are_kept(database):
    guard = SQLiteGuard(database, timeout_ms=1234)
    guard.connection.row_factory = lambda _, row: {"value": row[0]}
    guard.advance(2**60 + 1)
    with pytest.raises(StaleTerm):
        guard.advance(2**60)
    assert guard.connection.execute("PRAGMA busy_timeout").fetchone() == {"value": 1234}
    assert guard.connection.execute("PRAGMA journal_mode").fetchone() == {"value": "wal"}


def test_a_busy_old_primary_does_not_starve_the_new_one(database):
    old, new = SQLiteGuard(database), SQLiteGuard(database)
    busy, stop = threading.Event(), threading.Event()

    def write():
        while not stop.is_set():
            with old.writing(7):
                busy.set()
                time.sleep(0.07)

    old.advance(7)
    with ThreadPoolExecutor() as pool:
        writer = pool.submit(write)
        try:
            assert busy.wait(60)
            new.advance(8)
            assert isinstance(writer.exception(60), StaleTerm)
        finally:
            stop.set()
