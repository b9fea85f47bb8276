"""When a MariaDB copy may have lost a commit in its crash recovery."""

import subprocess
from unittest.mock import AsyncMock, Mock

import pytest

from coord.agent.databases.mysql.config.layout import LOG_HEADER, MAGIC, Log
from coord.agent.databases.mysql.server import crash_recovery
from coord.agent.databases.mysql.server.crash_recovery import CrashRecovery, has_all_applied
from coord.agent.databases.storage.flags import Flag
from tests.support.agent.mysql import mysql

START = "[Note] Starting MariaDB 10.11.19 as process 7\n"
UNDO = "[Note] InnoDB: 1 transaction(s) which must be rolled back or cleaned up in total {} row "
UNDO += "operations to undo\n"
STARTED = "[Note] InnoDB: log sequence number 53863 (memory-mapped); transaction id 38\n"
CLEAN, ROLLBACK = START + STARTED, START + UNDO.format(2) + STARTED


def recovery_in(data):
    server = Mock(data=data, settings=mysql(data))
    server.query = AsyncMock(return_value=[{"log": "errors", "logged": ""}])
    server.marked = lambda flag: (data / flag).exists()
    server.mark = lambda flag: (data / flag).touch()
    server.remove = lambda flag: (data / flag).unlink()
    return CrashRecovery(server)


def start(data, output=""):
    """Returns what reaches the agent's log."""
    server = ("sh", "-c", 'printf %s "$0" >&2', output)
    command = recovery_in(data).prepare(Log(data, {"log-bin": "bin"}, "log-bin"), server)
    return subprocess.run(command, capture_output=True, text=True, check=True).stderr


@pytest.mark.parametrize("in_use", [0, 1])
def test_only_a_start_after_a_crash_is_recorded(tmp_path, in_use):
    (tmp_path / "bin.index").write_text("./bin.000001\n")
    (tmp_path / "bin.000001").write_bytes(LOG_HEADER.pack(MAGIC, 1, in_use))
    assert start(tmp_path, CLEAN + "later\n") == CLEAN + "later\n"
    copies = [path.read_text() for path in tmp_path.glob("coord.*")]
    assert copies == [f"{crash_recovery.ATTEMPT}\n{CLEAN}"] * in_use


@pytest.mark.parametrize(
    ("starts", "error_log", "is_flagged"),
    [
        pytest.param([CLEAN], "", False, id="no rollback"),
        pytest.param([ROLLBACK], "", True, id="rollback"),
        pytest.param([START + UNDO.format(0) + STARTED], "", False, id="only prepared"),
        pytest.param([ROLLBACK, CLEAN], "", True, id="second crash"),
        pytest.param([""], ROLLBACK + CLEAN, False, id="earlier rollback in a file"),
        pytest.param([""], CLEAN + ROLLBACK, True, id="rollback in a file"),
        pytest.param(["", ""], ROLLBACK + CLEAN, True, id="second crash with a file"),
        pytest.param([START], "", True, id="no evidence"),
    ],
)
async def test_a_copy_is_flagged_unless_its_log_shows_no_rollback(
    monkeypatch, tmp_path, starts, error_log, is_flagged
):
    monkeypatch.setattr(crash_recovery, "POLL_S", 0)
    (tmp_path / "server.pid").touch()
    (tmp_path / "errors").write_text(error_log)
    for output in starts:
        start(tmp_path, output)
    await recovery_in(tmp_path).conclude()
    assert [path.name for path in tmp_path.glob("coord.*")] == [Flag.ROLLED_BACK] * is_flagged


@pytest.mark.parametrize(
    ("logged", "first", "last", "count", "expected"),
    [
        ("0-1-9", 5, 9, 5, True),
        ("0-1-9", 5, 8, 4, False),
        ("0-1-9", 5, 9, 4, False),
        ("0-1-9,1-1-2", 5, 9, 5, False),
    ],
)
def test_a_standby_proves_its_last_commits_by_their_rows(logged, first, last, count, expected):
    applied = [{"domain": 0, "first": first, "last": last, "count": count}]
    assert has_all_applied(logged, applied) is expected
