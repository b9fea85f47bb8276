"""A program may go on with a role change after the agent has stopped waiting for its hook."""

import asyncio
import os
import signal
import socket
import struct
from contextlib import asynccontextmanager

import pytest
from aiohttp import test_utils, web

from tests.support.agent.services import open_service
from tools.polling import eventually

pytestmark = pytest.mark.slow

PROGRAM = '[process]\ncommand = "sleep 1000"\n'


class Hooks:
    """Answers the URL hooks of member a. The first call of `held` waits for `proceed`."""

    def __init__(self, held=""):
        self.held, self.proceed, self.calls = held, asyncio.Event(), []

    async def handle(self, request):
        self.calls.append(name := request.path[1:])
        if name == self.held and self.calls.count(name) == 1:
            await self.proceed.wait()
        return web.Response(status=500 if name == "refuse" else 200)


@asynccontextmanager
async def granted_to_a(folder, hooks, settings):
    """Moves the role from b to a. Yields the service and the pid of a's program."""
    async with test_utils.RawTestServer(hooks.handle) as server, open_service(folder) as service:
        await (await service.start("b", PROGRAM)).until(serving=True)
        tables = f'{PROGRAM}[hooks]\non_demote = "URL/demote"\n{settings}\n'
        agent = await service.start("a", tables.replace("URL/", str(server.make_url("/"))))
        pid = (await agent.until(role="standby"))["pid"]
        await service.stop("b")  # A switchover would wait for the promotion.
        await eventually(lambda: hooks.held in hooks.calls or "on_promote: " in agent.log())
        await service.start("b", PROGRAM)
        try:
            yield service, pid
        finally:
            hooks.proceed.set()


def agent_pid(agent):
    with socket.socket(socket.AF_UNIX) as connection:
        connection.connect(agent.socket)
        return struct.unpack(
            "3i", connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12)
        )[0]


@pytest.mark.parametrize(
    ("settings", "keeps_running"),
    [
        ('on_promote = "false"', False),
        ('on_promote = "URL/refuse"', True),
        pytest.param('on_promote = "sleep 99"\ntimeout = "3s"', False, marks=pytest.mark.extended),
        pytest.param('on_promote = "URL/hang"\ntimeout = "3s"', False, marks=pytest.mark.extended),
    ],
    ids=["command fails", "program refuses", "command hangs", "program hangs"],
)
async def test_only_its_own_answer_lets_a_program_outlive_a_failed_promotion(
    tmp_path, is_alive, settings, keeps_running
):
    hooks = Hooks(held="hang")
    async with granted_to_a(tmp_path, hooks, settings) as (service, pid):
        await eventually(lambda: "demote" in hooks.calls)
        await service.agents["b"].until(serving=True)
        assert is_alive(pid) == keeps_running
        await service.agents["a"].until(role="standby")


@pytest.mark.parametrize("answered", [False, pytest.param(True, marks=pytest.mark.extended)])
async def test_an_unanswered_promotion_is_remembered_across_a_crash_and_a_reload(
    tmp_path, is_alive, answered
):
    hooks = Hooks(held="" if answered else "promote")
    settings = 'on_promote = "URL/promote"\ntimeout = "1m"'
    async with granted_to_a(tmp_path, hooks, settings) as (service, pid):
        agent = service.agents["a"]
        await eventually(lambda: "promote" in hooks.calls)
        await agent.until(serving=answered)
        os.kill(agent_pid(agent), signal.SIGKILL)
        await eventually(lambda: agent.log().count("taking over the running program") == 1)
        await agent.until(serving=True, pid=pid)
        agent.process.send_signal(signal.SIGHUP)
        await eventually(lambda: agent.log().count("taking over the running program") == 2)
        await agent.until(serving=True, pid=pid)

        await service.switch_to("b")
        assert hooks.calls[-1] == "demote"
        assert is_alive(pid) == answered

        pid = (await agent.until(role="standby"))["pid"]
        await service.switch_to("a")
        await service.switch_to("b")
        assert is_alive(pid)


async def test_a_promotion_waits_for_the_answer_to_on_standby(tmp_path):
    hooks = Hooks(held="standby")
    settings = 'on_promote = "URL/promote"\non_standby = "URL/standby"\ntimeout = "1m"'
    async with granted_to_a(tmp_path, hooks, settings) as (service, _):
        agent = service.agents["a"]
        await agent.until(primary="a")
        await asyncio.sleep(0.5)
        assert "promote" not in hooks.calls
        hooks.proceed.set()
        await agent.until(serving=True)
