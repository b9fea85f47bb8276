"""What MariaDB and MySQL servers have in common, without any of them."""

import asyncio
import socket
from pathlib import Path

import pytest

from coord.agent.drivers.database import Copies
from coord.agent.drivers.mysql.mariadb_server import MariadbServer
from coord.agent.drivers.mysql.mariadb_settings import Mariadb
from coord.agent.drivers.mysql.mysql_server import MysqlServer
from coord.agent.drivers.mysql.mysql_settings import Mysql
from coord.agent.drivers.mysql.semisync import first_answers
from coord.agent.drivers.mysql.semisync_server import NAME, Server
from coord.agent.processes import Processes
from coord.system import SystemChance, SystemClock


async def test_a_dead_host_is_not_waited_for_and_one_without_data_does_not_count() -> None:
    async def says(position: str | None) -> str | None:
        return position

    async def says_nothing() -> str:
        await asyncio.Event().wait()
        raise AssertionError

    found = await first_answers(
        {"a": says_nothing(), "b": says("0-1-15"), "c": says("0-2-16"), "d": says("0-1-14")}
    )
    assert found == {"b": "0-1-15", "c": "0-2-16", "d": "0-1-14"}
    assert await first_answers({"wiped": says(""), "off": says(None), "c": says("0-1-7")}) == {
        "c": "0-1-7"
    }
    assert await first_answers({}) == {}


async def nobody() -> socket.socket:
    raise AssertionError("nothing has to be run for this")


@pytest.mark.parametrize("kind", ["mariadb", "mysql"])
async def test_a_database_whose_making_broke_off_is_made_anew(tmp_path: Path, kind: str) -> None:
    common = {
        "data": tmp_path / "data",
        "programs": tmp_path,
        "account": "",
        "role": "coord",
        "password": "",
        "host": "127.0.0.1",
        "port": 1,
        "listen": "",
        "copies": Copies.OFF,
    }
    tools = ("db-1", Processes(SystemClock(), nobody), SystemChance())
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
