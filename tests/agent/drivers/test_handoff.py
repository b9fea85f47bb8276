"""A database server outlives its agent, and never its lease."""

import asyncio
import os
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

import pytest

from coord.agent.drivers.data_directory import DataDirectoryLock
from coord.errors import StorageError
from tests.support.processes import kill_with_spare
from tests.support.requirements import require
from tools.harness.mysql import NO_MYSQL, find_mysql_bin_dir
from tools.harness.postgres import PostgresGroup
from tools.harness.workload import PaymentClient, overlaps


class Pair(PostgresGroup):
    members = ("db-1", "db-2")


@pytest.mark.needs("postgres")
async def test_a_server_survives_agent_restarts_and_stops_with_its_lease_without_an_agent(
    is_alive: Any,
) -> None:
    async with Pair(synchronous="on", fsync=False, nodes=1) as pair:
        primary = await pair.primary()
        (standby,) = set(pair.members) - {primary}
        clients = [
            PaymentClient(pair.dsn(name), 10**9 * index) for index, name in enumerate(pair.members)
        ]
        for client in clients:
            client.start()
        primary_client = clients[pair.members.index(primary)]
        await primary_client.paid_after(0)

        # Both agents crash. Their successors keep the same servers, session and term.
        servers = {name: pair.server_pid(name) for name in pair.members}
        before = await pair.status(primary)
        await pair.kill_agents()
        after = await pair.status(primary)
        assert after["term"] == before["term"]

        # An upgrade does the same.
        reload = ("-m", "coord.agent.main", "--config", pair.folder / primary / "agent.toml")
        reloading = await asyncio.create_subprocess_exec(sys.executable, *reload, "reload")
        assert await reloading.wait() == 0
        last = await pair.replaced(primary, after)
        assert last["term"] == before["term"]
        await primary_client.paid_after(time.monotonic())
        assert {name: pair.server_pid(name) for name in pair.members} == servers
        assert primary_client.failures == []

        # The new agent knows the promotable standbys: commits continue without a lost standby, but
        # only after it has been removed from that list.
        await pair.kill_host(standby)
        await primary_client.paid_after(time.monotonic())
        await pair.restart_host(standby)
        assert await pair.wait_until_healthy() == primary

        # No agent comes back: the server is dead before another one accepts writes.
        (pair.folder / primary / "agent.toml").write_text("nonsense")
        kill_with_spare(pair.agents[primary].pid, last["agent"])
        assert await pair.primary(other_than=primary) == standby
        assert not is_alive(servers[primary])
        await clients[pair.members.index(standby)].paid_after(time.monotonic())
        for client in clients:
            await client.stop()
        assert [await client.lost(pair.dsn(standby)) for client in clients] == [set()] * 2
        assert overlaps(payment for client in clients for payment in client.payments) == 0


def test_a_data_directory_is_refused_if_another_agent_or_server_uses_it(tmp_path: Path) -> None:
    data = tmp_path / "data"
    data.mkdir()
    pid_file = data / "postmaster.pid"
    other = subprocess.Popen(("sleep", "1000"), cwd=data)
    try:
        pid_file.write_text(f"{other.pid}\n{data}\n")
        with pytest.raises(StorageError, match=f"process {other.pid}"):
            DataDirectoryLock(data, pid_file.name).acquire()
    finally:
        other.kill()
        other.wait()
    # The pid has been reused by an unrelated process.
    pid_file.write_text(f"{os.getpid()}\n{data}\n")
    first = DataDirectoryLock(data, pid_file.name)
    first.acquire()
    first.acquire()
    with pytest.raises(StorageError, match="another agent manages"):
        DataDirectoryLock(data, pid_file.name).acquire()


LATE_IMPORTS = """
import asyncio, sys
from coord.agent.registry import create_driver
from coord.agent.runtime import load_modules
from coord.agent.config.load import load

plan = load(sys.argv[1])
load_modules(plan)
loaded = set(sys.modules)

async def play():
    create_driver(plan.members[0], None)

asyncio.run(play())
print(*(name for name in sys.modules if name.startswith("coord") and name not in loaded))
"""


@pytest.mark.parametrize("kind", ["postgres", "mariadb", "mysql"])
def test_the_spare_agent_has_imported_all_driver_code(tmp_path: Path, kind: str) -> None:
    """After an upgrade, a late import would mix code from two versions."""
    where = ""
    if kind == "mysql":
        where = f'programs = "{find_mysql_bin_dir() or pytest.skip(NO_MYSQL)}"\n'
    else:
        require(kind)
    (tmp_path / "password").write_text("secret")
    config = tmp_path / "agent.toml"
    config.write_text(
        '[member]\ngroup = "orders"\nid = "db-1"\naddress = "127.0.0.1:5432"\n'
        'endpoints = ["127.0.0.1:7101"]\n'
        f'[{kind}]\n{where}data = "data"\npassword_file = "password"\n'
    )
    program = (sys.executable, "-c", LATE_IMPORTS, str(config))
    assert subprocess.run(program, check=True, capture_output=True, text=True).stdout == "\n"
