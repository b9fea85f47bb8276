"""`coordctl fence test` detects whether a store rejects stale primaries."""

import json
import sqlite3
from contextlib import contextmanager
from pathlib import Path

import pytest

from coord.cli.commands import fence


def test_fenced_database_passes_and_is_cleaned_up(coordctl) -> None:
    with sqlite3.connect("ledger.db") as ledger:
        ledger.execute("CREATE TABLE payments (id TEXT)")
    result = coordctl("fence", "test", "ledger.db")
    assert result.exit_code == 0
    assert "ok     the old primary's next write with term 1 is rejected" in result.stdout
    assert "This guard protects the data" in result.stdout
    with sqlite3.connect("ledger.db") as ledger:
        tables = [name for (name,) in ledger.execute("SELECT name FROM sqlite_master")]
        assert "coord_fence_test" not in tables
        assert ledger.execute("SELECT count(*) FROM coord_fence").fetchone() == (0,)


def test_directory_passes_and_is_cleaned_up(coordctl, tmp_path: Path) -> None:
    folder = tmp_path / "share"
    folder.mkdir()
    assert json.loads(coordctl("fence", "test", f"file:{folder}", "-o", "json").stdout)["passed"]
    assert list(folder.iterdir()) == []


def test_a_guard_that_lets_the_old_primary_through_fails(coordctl, monkeypatch) -> None:
    @contextmanager
    def unfenced(target, resource):
        written = []
        yield written.append, lambda: written[-1]

    monkeypatch.setattr(fence, "open_target", unfenced)
    result = coordctl("fence", "test", "ledger.db")
    assert result.exit_code == 1
    assert "FAILED the old primary's next write" in result.stdout
    assert "DOES NOT protect" in result.stdout


@pytest.mark.parametrize(
    ("target", "code"),
    [("nowhere.db", 3), ("http://service", 3), ("redis://127.0.0.1:1", 4)],
)
def test_invalid_or_unreachable_target_sets_the_exit_code(coordctl, target, code) -> None:
    assert coordctl("fence", "test", target).exit_code == code


def test_a_table_with_the_name_of_the_test_table_is_kept(coordctl):
    ledger = sqlite3.connect("ledger.db")
    ledger.execute("CREATE TABLE coord_fence_test AS SELECT 42 AS term")
    assert coordctl("fence", "test", "ledger.db").exit_code == 0
    assert ledger.execute("SELECT * FROM coord_fence_test").fetchall() == [(42,)]


def test_a_driver_error_is_reported_without_a_traceback(coordctl):
    Path("notes.txt").write_text("not a database" * 100)
    result = coordctl("fence", "test", "notes.txt")
    assert result.exit_code == 1
    assert "not a database" in result.stderr


def test_passwords_are_not_printed():
    assert fence.mask_password("redis://:a@h:1/0?password=b") == "redis://:***@h:1/0?password=***"
