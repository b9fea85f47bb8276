"""What a new MariaDB or MySQL agent reports and applies when it takes over its server."""

import subprocess
from unittest.mock import AsyncMock

import pytest

from coord.agent.databases.mysql.config.configuration import INIT_FILE, PID_FILE, Configuration
from coord.agent.databases.mysql.mysql import MysqlDriver
from coord.agent.databases.mysql.server.connections import Connections
from coord.agent.databases.mysql.server.reload import Reloader
from coord.agent.settings import Identity
from coord.system import SystemClock
from tests.support.agent.mysql import mysql


@pytest.mark.parametrize("running", [True, False])
async def test_only_a_stopped_server_starts_out_unfit(tmp_path, running):
    (tmp_path / INIT_FILE).touch()
    identity = Identity(group="g", id="a", endpoints=("127.0.0.1:1",))
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE, cwd=tmp_path) as server:  # noqa: ASYNC220
        if running:
            (tmp_path / PID_FILE).write_text(str(server.pid))
        driver = MysqlDriver(identity, mysql(tmp_path), None, None, SystemClock())
    assert bool(driver.problem) is not running


@pytest.mark.parametrize("read_only", [0, 1, "OFF", "ON", "NO_LOCK"])
async def test_a_reload_starts_the_scheduler_only_on_a_primary(tmp_path, monkeypatch, read_only):
    before, after = mysql(tmp_path), mysql(tmp_path, options=("event-scheduler=ON",))
    Reloader(before, Configuration(before, "a")).record_start()
    state = [{"read_only": read_only, "scheduler": "OFF"}]
    monkeypatch.setattr(Connections, "query", AsyncMock(return_value=state))
    monkeypatch.setattr(Connections, "poll", poll := AsyncMock())
    await Reloader(after, Configuration(after, "a")).apply()
    assert ("SET GLOBAL event_scheduler" in str(poll.mock_calls)) == (read_only in (0, "OFF"))
