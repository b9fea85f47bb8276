"""What a new MariaDB or MySQL agent reports before it has taken over its server."""

import subprocess

import pytest

from coord.agent.databases.mysql.config.configuration import INIT_FILE, PID_FILE
from coord.agent.databases.mysql.mysql import MysqlDriver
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
