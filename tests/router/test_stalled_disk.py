"""A router whose own disk completes nothing."""

import asyncio
import os
import signal
from contextlib import AsyncExitStack, ExitStack
from dataclasses import replace
from math import inf

import psycopg
import pytest

import coord
from coord.api.v1 import admin_pb2
from coord.daemon.local import LocalCluster
from coord.router.launch import Launch
from coord.router.settings import RouterSettings
from tests.support.client.programs import Programs
from tests.support.cluster.disks import Disks
from tests.support.cluster.failsafe import admin
from tests.support.pgbouncer import PASSWORD, make_settings, server, value
from tests.support.router import calling, children_of, join, until_answers, until_more
from tools.polling import eventually

__all__ = ["server"]

pytestmark = [pytest.mark.slow, pytest.mark.needs("haproxy")]


class Site(AsyncExitStack):
    """One node, and a router as the agent starts it."""

    async def start(self, folder):
        self.disks = Disks(folder / "disks")
        self.cluster = await self.enter_async_context(LocalCluster(folder, nodes=1))
        self._programs = self.enter_context(Programs(folder, ()))

    def configure(self, settings):
        access = {"tls": None, "token": "", "token_file": None, "discover": True, "cluster": ""}
        Launch(settings=settings, endpoints=tuple(self.cluster.endpoints), **access).write()

    async def start_router(self, settings):
        self.configure(settings)
        arguments = ("-m", "coord.router.main", settings.state)
        self.router = self._programs.start(*arguments, **self.disks.variables)
        await self.until_logged("listening on")
        self.disks.record_calls()
        await self.until_logged("registered as")

    def reload(self, settings):
        self.configure(settings)
        self.router.process.send_signal(signal.SIGHUP)

    async def until_logged(self, text):
        await asyncio.to_thread(self.router.expect, text)

    async def switch_to(self, name):
        request = admin_pb2.SwitchoverRequest(group="payments", to=name)
        await admin(self.cluster, "Switchover", request)

    def check(self):
        assert not self.disks.calls_on_loops(), "\n".join(self.disks.calls_on_loops())
        assert "restarting the proxy" not in self.router.output()


@pytest.fixture
async def site(tmp_path):
    async with Site() as site:
        await site.start(tmp_path)
        yield site


@pytest.mark.parametrize("reads_too", [True, pytest.param(False, marks=pytest.mark.extended)])
async def test_it_follows_a_move_and_applies_a_reload_afterwards(site, tmp_path, reads_too):
    port = site.cluster.spare_ports[0]
    settings = RouterSettings(group="payments", id="r", host="127.0.0.1", port=port, state=tmp_path)
    await site.start_router(settings)
    await join(site, site.cluster, "a")
    await until_answers(port, "a")
    await join(site, site.cluster, "b")
    [proxy] = children_of(site.router.process.pid)
    async with calling(port) as outcomes:
        site.disks.stall_all_calls(reads_too)
        site.disks.delay_syncs(inf)
        site.reload(replace(settings, max_connections=3000))
        await asyncio.sleep(1.5)  # The router looks at its files every second.
        site.check()
        await site.switch_to("b")
        await until_more(outcomes, "b")
        assert children_of(site.router.process.pid) == [proxy]
        site.disks.stall_all_calls(False)
        site.disks.delay_syncs(0)
        await eventually(lambda: proxy not in children_of(site.router.process.pid))
        await until_more(outcomes, "b")
    assert set(outcomes.values()) == {"a", "b"}
    site.check()


@pytest.mark.needs("postgres", "pgbouncer")
@pytest.mark.parametrize(
    ("pooled", "stall_s"),
    [
        (True, 1.5),
        *(pytest.param(pooled, 32, marks=pytest.mark.extended) for pooled in (True, False)),
    ],
)
async def test_database_sessions_outlast_a_stall_that_the_server_shares(
    site, server, tmp_path, pooled, stall_s
):
    settings = make_settings(tmp_path, server.auth_line("shop"), protocol="postgres")
    settings = replace(settings, group="payments")
    if not pooled:
        settings = replace(settings, auth_file=None, pgbouncer_config=None)
    assert settings.pooled == pooled
    await site.start_router(settings)

    async def add(name, address):
        member = coord.Member("payments", name, endpoints=site.cluster.endpoints, address=address)
        await site.enter_async_context(member)

    async def connect():
        login = f"postgres://shop:{PASSWORD}@127.0.0.1:{settings.port}/postgres"
        connection = await psycopg.AsyncConnection.connect(login, autocommit=True)
        site.push_async_callback(connection.close)
        return connection

    async def ask_in_new_session():
        return await value(await connect())

    await add("a", server.first)
    await site.until_logged("sending to a")
    await add("b", server.second)
    site.reload(settings)
    session = await connect()
    await session.execute("BEGIN")
    postmaster = int((server.data / "postmaster.pid").read_text().split()[0])
    site.disks.stall_all_calls()
    with ExitStack() as frozen:
        for pid in (postmaster, await value(session, "SELECT pg_backend_pid()")):
            os.kill(pid, signal.SIGSTOP)
            frozen.callback(os.kill, pid, signal.SIGCONT)
        running = asyncio.create_task(value(session))
        # A pooled caller waits for a connection for at most the hold timeout.
        await asyncio.sleep(stall_s / 8 * pooled)
        new = asyncio.create_task(ask_in_new_session())
        await asyncio.sleep(stall_s - stall_s / 8 * pooled)
    site.check()
    assert [await running, await new] == ["127.0.0.1"] * 2
    await session.execute("COMMIT")
    await site.switch_to("b")
    await site.until_logged("sending to b")
    assert await ask_in_new_session() == "127.0.0.2"
    site.check()
