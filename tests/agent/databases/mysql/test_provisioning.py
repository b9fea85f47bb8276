"""Database creation that MariaDB and MySQL share, without a server."""

import socket
from pathlib import Path

import pytest

from coord.agent.databases.mysql.config.settings import Mariadb, Mysql
from coord.agent.databases.mysql.server.local import NAME, Server
from coord.agent.databases.mysql.server.mariadb_server import MariadbServer
from coord.agent.databases.mysql.server.mysql_server import MysqlServer
from coord.agent.databases.settings import SynchronousMode
from coord.agent.process.guardian_client import GuardianClient
from coord.system import SystemClock, SystemRandomSource


async def no_guardian() -> socket.socket:
    raise AssertionError("this test must start no process")


@pytest.mark.parametrize("kind", ["mariadb", "mysql"])
async def test_an_interrupted_creation_is_discarded_unless_it_was_complete(
    tmp_path: Path, kind: str
) -> None:
    common = {
        "data": tmp_path / "data",
        "programs": tmp_path,
        "account": "",
        "role": "coord",
        "password": "",
        "host": "127.0.0.1",
        "port": 1,
        "listen": "",
        "synchronous_mode": SynchronousMode.OFF,
    }
    tools = ("db-1", GuardianClient(SystemClock(), no_guardian), SystemRandomSource())
    server: Server = (
        MariadbServer(Mariadb(**common), *tools)
        if kind == "mariadb"
        else MysqlServer(Mysql(**common, server=tmp_path), *tools)
    )
    half = tmp_path / "data.created"
    (half / "mysql").mkdir(parents=True)
    await server.prepare()
    await server.finish_creation("shop")
    assert server.name() == ""
    half.mkdir(exist_ok=True)
    (half / NAME).write_text("shop")
    await server.prepare()
    await server.finish_creation("shop")
    assert server.name() == "shop"
