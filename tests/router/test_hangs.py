"""A router that hangs is replaced, and one that only lacks descriptors keeps its proxy."""

import asyncio
import os
import signal
import socket
import sys
from contextlib import AsyncExitStack, suppress
from pathlib import Path

import pytest

from coord.agent.process.exit_status import ExitStatus
from coord.agent.process.guardian_client import GuardedProcess
from coord.agent.router import ManagedRouter
from coord.daemon.local import LocalCluster, spawn
from coord.system import hangs
from tests.support.router import RouterProcess, children_of, join, until_answers
from tests.support.shortages import without_descriptors
from tools.harness.processes import kill_with_descendants, with_descendants
from tools.polling import eventually

pytestmark = pytest.mark.slow

HANGS_ON_SIGNAL = """
import signal, threading
from coord.router import routes
from coord.system import hangs

def hang(*_):
    hangs.SAMPLE_S = 0.02
    threading.Event().wait()

routes.CHECK_S = hangs.SAMPLE_S = 0.1
hangs.ASLEEP_SAMPLES = 50
signal.signal(signal.SIGUSR2, hang)
"""
AGENT_TOML = """
[member]
endpoints = {endpoints}
[router]
listen = "127.0.0.1:{port}"
group = "payments"
"""


@pytest.mark.needs("haproxy")
async def test_a_router_feeds_the_watchdog_without_descriptors_and_exits_if_it_hangs(tmp_path):
    unit = Path(__file__).parents[2] / "deploy/systemd/coord-router@.service"
    assert "\nWatchdogSec=" in unit.read_text()
    async with AsyncExitStack() as stack:
        manager = stack.enter_context(socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM))
        manager.bind("")
        manager.setblocking(False)
        name = "@" + manager.getsockname()[1:].decode()
        variables = {"NOTIFY_SOCKET": name, "WATCHDOG_USEC": "30000000"}
        cluster = await stack.enter_async_context(LocalCluster(tmp_path, nodes=1))
        router = RouterProcess(cluster, cluster.spare_ports[0], variables=variables)
        router.prelude = HANGS_ON_SIGNAL
        await stack.enter_async_context(router)
        await join(stack, cluster, "a")
        await until_answers(router.port, "a")
        proxies = children_of(router.process.pid)
        async with asyncio.timeout(30):
            with without_descriptors(router.process.pid):
                with suppress(BlockingIOError):
                    while manager.recv(4096):
                        pass
                for _ in range(10):
                    assert await asyncio.get_running_loop().sock_recv(manager, 99) == b"WATCHDOG=1"
        await until_answers(router.port, "a")
        assert children_of(router.process.pid) == proxies
        router.process.send_signal(signal.SIGUSR2)
        await router.until_logged("the main event loop hangs in wait")
        assert await router.process.wait() == 1


@pytest.mark.parametrize("is_stopped", [True, False])
async def test_the_agent_kills_only_a_router_that_does_not_run(monkeypatch, is_stopped):
    monkeypatch.setattr(hangs, "SAMPLE_S", 0.01)
    wakes = "import time\nfor _ in range(50): time.sleep(0.02)"
    child = await asyncio.create_subprocess_exec(sys.executable, "-ISc", wakes)
    process = GuardedProcess(1)
    process.pid.set_result(child.pid)
    if is_stopped:
        child.send_signal(signal.SIGSTOP)

    class Guardian:
        def send_signal(self, _, number):
            child.send_signal(number)

    router = ManagedRouter.__new__(ManagedRouter)
    router.name = "router"
    watching = asyncio.create_task(router._watch(process, Guardian()))
    assert await asyncio.wait_for(child.wait(), 60) == (-signal.SIGKILL if is_stopped else 0)
    process.ended.set_result(ExitStatus("ended"))
    assert (await watching).text == "ended"


@pytest.mark.extended
@pytest.mark.needs("haproxy")
async def test_an_agent_replaces_its_frozen_router(tmp_path):
    async with AsyncExitStack() as stack:
        cluster = await stack.enter_async_context(LocalCluster(tmp_path, nodes=1))
        port, config, log = cluster.spare_ports[0], tmp_path / "a.toml", tmp_path / "agent.log"
        config.write_text(AGENT_TOML.format(endpoints=cluster.endpoints, port=port))
        command = (sys.executable, "-m", "coord.agent.main", "--config", str(config))
        agent = await spawn(*command, log=log)
        stack.push_async_callback(agent.wait)
        stack.callback(kill_with_descendants, [agent.pid])
        await join(stack, cluster, "a")
        await until_answers(port, "a")
        for pid in with_descendants([agent.pid]):
            if b"coord.router.main" in Path(f"/proc/{pid}/cmdline").read_bytes():  # noqa: ASYNC240
                os.kill(pid, signal.SIGSTOP)
        await eventually(lambda: log.read_text().count("listening on") == 2, timeout_s=120)
        assert "hangs, and is killed" in log.read_text()
        await until_answers(port, "a")
