"""How the agent uses a database's driver. The coordinator is real, the server is not."""

import asyncio
from contextlib import asynccontextmanager
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

import coord
from coord.agent.config.member import MemberConfig
from coord.agent.databases.base import DatabaseDriver
from coord.agent.drivers.base import RetryLater
from coord.agent.drivers.hooks import HookDriver
from coord.agent.member.managed import ManagedMember
from coord.agent.process.exit_status import ExitStatus
from coord.agent.process.guardian_client import GuardianClient
from coord.agent.settings import Check, CheckKind, Hooks, Identity, Program
from coord.client.shared_connection import Multiplexer
from coord.system import SystemClock
from tools.polling import eventually

pytestmark = pytest.mark.slow


class FakeDriver(HookDriver, DatabaseDriver):
    def __init__(self, *, outages=0, recovery_steps=0):
        super().__init__(Program(), Hooks(), None)
        self.outages, self.recovery_steps = outages, recovery_steps

    async def prepare(self, role_context):
        if self.outages:
            self.outages -= 1
            raise RetryLater("no node answers")

    async def check(self):
        return "in recovery" if self.recovery_steps > 0 else ""

    async def startup_progress(self):
        self.recovery_steps -= 1
        return self.recovery_steps

    def replication(self):
        return None


class SkippingClock(SystemClock):
    skipped_ms = 0

    def member_ms(self):
        return super().member_ms() + self.skipped_ms


def start_process(*_, **__):
    process = SimpleNamespace(pid=asyncio.Future(), ended=asyncio.Future())
    process.pid.set_result(0)
    return process


@asynccontextmanager
async def running(cluster, folder, driver, clock):
    settings = MemberConfig(
        member=Identity(group=cluster.group("60s"), id="a"),
        program=Program(restarts=0, start_timeout_ms=2000),
        checks=(Check(name="login", kind=CheckKind.COMMAND, by_driver=True),),
        hooks=Hooks(),
        state=folder,
        socket=folder / "agent.sock",
    )
    processes = Mock(
        GuardianClient,
        run=start_process,
        stop=lambda one: one.ended.set_result(ExitStatus("stopped")),
    )
    connection, stop = Multiplexer(endpoints=cluster.endpoints, clock=clock), asyncio.Event()
    agent = ManagedMember(settings, driver, processes, None, connection=connection, clock=clock)
    task = asyncio.create_task(agent.run(stop))
    try:
        yield agent
    finally:
        stop.set()
        await task


async def test_waiting_and_a_long_recovery_are_not_failures(cluster, tmp_path, caplog):
    driver = FakeDriver(outages=3, recovery_steps=7)
    async with running(cluster, tmp_path, driver, SystemClock()) as agent:
        await eventually(lambda: agent.condition().serving)
    assert "waiting: no node answers" in caplog.text
    assert "restarts in place" not in caplog.text


async def test_the_condition_reads_the_lease_clock_directly(cluster, tmp_path):
    clock = SkippingClock()
    async with running(cluster, tmp_path, FakeDriver(), clock) as agent:
        await eventually(lambda: agent.condition().serving)
        clock.skipped_ms = 60_000
        condition = agent.condition()
        assert not any((condition.serving, condition.leader, condition.replica))


async def test_a_database_that_cannot_commit_does_not_serve(cluster, tmp_path):
    driver = FakeDriver()
    driver.not_serving = "it waits for a standby"
    async with (
        running(cluster, tmp_path, driver, SystemClock()) as agent,
        coord.Client(cluster.endpoints) as client,
    ):

        async def shows(state, detail):
            primary = await client.primary(agent._settings.member.group)
            return primary and (primary.state, primary.state_detail) == (state, detail)

        await eventually(lambda: agent.condition().leader and agent.condition().running)
        await eventually(lambda: shows("starting", "it waits for a standby"))
        assert not agent.condition().serving
        driver.not_serving = ""
        driver.on_change()
        await eventually(lambda: shows("serving", ""))
        assert agent.condition().serving
        driver.problem = "the disk is full"
        await eventually(lambda: shows("failing", "the disk is full"))
        assert not agent.condition().serving
