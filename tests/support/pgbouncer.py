"""The router's PgBouncer, steered by hand in front of one real server with two addresses."""

import asyncio
import os
import shutil
import subprocess
import tempfile
from contextlib import AsyncExitStack
from pathlib import Path

import psycopg
import pytest

from coord.router import proxy as proxies
from coord.router.pgbouncer import PgBouncer
from coord.router.pgbouncer_config import Configuration
from coord.router.settings import RouterSettings
from tests.support import pki
from tests.support.fencing.postgres import program
from tests.support.ports import free_port
from tools.polling import eventually

PASSWORD = "only-for-tests"
ACCOUNT = "postgres" if os.geteuid() == 0 else None
WHERE = "SELECT host(inet_server_addr())"


class Server:
    def __init__(self, folder):
        self.folder, self.data, self.port = folder, folder / "data", free_port()
        self.first, self.second = (f"127.0.0.{n}:{self.port}" for n in (1, 2))
        self.authority = pki.authority("test")
        self.run("initdb", "--no-sync", "--auth-local=trust", "--auth-host=md5", "-Uroot")
        leaf = pki.leaf(self.authority)
        for name, content in (("server.crt", leaf.pem), ("server.key", leaf.key)):
            (self.data / name).write_bytes(content)
            (self.data / name).chmod(0o600)
            if ACCOUNT:
                shutil.chown(self.data / name, ACCOUNT)

    def run(self, name, *arguments):
        command = (program(name), "-D", self.data, *arguments)
        subprocess.run(command, user=ACCOUNT, cwd=self.folder, check=True, capture_output=True)

    def start(self):
        options = f"-k {self.folder} -p {self.port} -h 127.0.0.1,127.0.0.2 -F -c ssl=on"
        options += " -c password_encryption=scram-sha-256"  # The method md5 admits both kinds.
        self.run("pg_ctl", "-l", "log", "-o", options, "start")

    def restart(self, mode="fast"):
        self.run("pg_ctl", "-m", mode, "stop")
        self.start()

    def connect(self):
        dsn = f"host={self.folder} port={self.port} user=root dbname=postgres"
        return psycopg.connect(dsn, autocommit=True)

    def sql(self, statement):
        with self.connect() as connection:
            cursor = connection.execute(statement)
            return cursor.fetchone()[0] if cursor.description else None

    def auth_line(self, user):
        secret = self.sql(f"SELECT rolpassword FROM pg_authid WHERE rolname = '{user}'")
        return f'"{user}" "{secret}"\n'


@pytest.fixture(scope="module")
def server():
    # Not pytest's tmp_path, which the server's user cannot enter.
    with tempfile.TemporaryDirectory(prefix="coord-postgres-") as folder:
        if ACCOUNT:
            shutil.chown(folder, ACCOUNT)
        server = Server(Path(folder))
        server.start()
        try:
            for user in ("shop", "other", "pgbouncer SUPERUSER"):
                server.sql(f"CREATE ROLE {user} LOGIN PASSWORD '{PASSWORD}'")
            yield server
        finally:
            server.run("pg_ctl", "-m", "immediate", "stop")


def make_settings(folder, users="", config="", **more):
    (folder / "users").write_text(users)
    (folder / "extra.ini").write_text(f"[pgbouncer]\n{config}")
    more = {"auth_file": folder / "users", "pgbouncer_config": folder / "extra.ini"} | more
    return RouterSettings(
        group="g", id="r", host="127.0.0.1", port=free_port(), state=folder, **more
    )


class Routed(PgBouncer):
    """Adds a caller's view."""

    async def send_to(self, *addresses):
        await super().send_to(*map(proxies.Server, addresses))

    async def connect(self, **overrides):
        login = {"user": "shop", "password": PASSWORD, "dbname": "postgres", "autocommit": True}
        return await psycopg.AsyncConnection.connect(
            host="127.0.0.1", port=self._settings.port, **login | overrides
        )

    async def ask(self, query=WHERE, **overrides):
        async with await self.connect(**overrides) as connection:
            return await value(connection, query)

    async def held(self, **overrides):
        """Starts a caller, and returns its task when it waits in PgBouncer."""
        before = await self._count_waiting()
        task = asyncio.create_task(self.ask(**overrides))

        async def waits():
            return task.done() or await self._count_waiting() > before

        await eventually(waits)
        assert not task.done(), task
        return task

    async def _count_waiting(self):
        return sum(pool["cl_waiting"] for pool in await self._console.run("SHOW POOLS"))


async def value(connection, query=WHERE):
    return (await (await connection.execute(query)).fetchone())[0]


@pytest.fixture
async def start(server, tmp_path):
    async with AsyncExitStack() as stack:

        async def start(users=None, **more):
            settings = make_settings(tmp_path, users or server.auth_line("shop"), **more)
            proxy = Routed(settings, Configuration(settings))
            stack.push_async_callback(proxy.stop)
            await proxy.start()
            return proxy

        yield start
