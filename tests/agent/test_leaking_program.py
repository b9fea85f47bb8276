"""A program uses up the tasks that it shares with its agent, as in a systemd unit."""

import asyncio
import signal
import sys
import uuid
from contextlib import asynccontextmanager

import pytest

from tests.support.requirements import unavailable
from tools.chaos import cgroups
from tools.polling import eventually

pytestmark = pytest.mark.slow

LEAKS = """
import os, sys, threading, time
while not os.path.exists(sys.argv[1]):
    time.sleep(0.01)
os.remove(sys.argv[1])
while True:
    try:
        threading.Thread(target=time.sleep, args=[1000], daemon=True).start()
    except RuntimeError:
        time.sleep(0.001)
"""
CHECK = '[[check]]\nkind = "command"\ncommand = "true"\ninterval = "200ms"\n'
PRIMARY_ONLY = '[process]\nrun = "primary"\n'
HOOKS = '[process]\nrun = "always"\n[hooks]\non_promote = "true"\non_demote = "true"\n'


@pytest.fixture
def limit():
    name = f"coord-test-{uuid.uuid4().hex[:8]}"
    try:
        if (file := cgroups.process_limit(cgroups.create(name, "unit"))) is None:
            unavailable("needs a cgroup with the pids controller")
        file.write_text("100")
        yield file
    finally:
        cgroups.remove(name)


@pytest.fixture
def leaking(agent_group, limit):
    """Yields the group, the primary, its status before the leak, and the standby."""

    @asynccontextmanager
    async def start(settings):
        async with agent_group("15s") as agents:
            trigger = agents.folder / "leak"
            program = (sys.executable, "-ISc", LEAKS, str(trigger))
            first = await agents.agent("a", settings, *program)
            before = await first.until(role="primary")
            second = await agents.agent("b", settings)
            await second.until(role="standby")
            for pid in (first.process.pid, before["agent"], before["guardian"], before["pid"]):
                limit.with_name("cgroup.procs").write_text(str(pid))
            trigger.touch()
            await eventually(lambda: "a health check is skipped" in first.log())
            yield agents, first, before, second

    return start


async def coordctl(agents, *arguments):
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-c", "from coord.cli.main import main; main()", *arguments),
        *("--endpoints", ",".join(agents.endpoints)),
        stdout=asyncio.subprocess.PIPE,
    )
    return (await process.communicate())[0].decode()


async def test_status_warns_and_then_the_program_is_restarted(leaking, is_alive):
    async with leaking(PRIMARY_ONLY + CHECK) as (agents, first, before, _):

        async def warns():
            return "check_skipped" in await coordctl(agents, "status", "--json")

        await eventually(warns, interval_s=1)
        assert is_alive(before["pid"])
        await eventually(lambda: not is_alive(before["pid"]))
        after = await first.until(serving=True, warning="")
        assert after["term"] == before["term"]
        assert "failed 3 times: not started: " in first.log()


@pytest.mark.extended
async def test_without_restarts_a_standby_takes_over(leaking):
    async with leaking(PRIMARY_ONLY + "restarts = 0\n" + CHECK) as (_, _, _, second):
        await second.until(serving=True)


@pytest.mark.parametrize("settings", [PRIMARY_ONLY, HOOKS], ids=["stopped", "hooks"])
@pytest.mark.parametrize("cause", ["switchover", "signal"])
async def test_a_planned_move_does_not_need_a_task(leaking, is_alive, settings, cause):
    async with leaking(settings + CHECK) as (agents, first, before, second):
        if cause == "signal":
            first.process.send_signal(signal.SIGTERM)
        else:
            await coordctl(agents, "switchover", agents.group, "--to", "b")
        await second.until(serving=True)
        assert not is_alive(before["pid"])
        assert "failed 3 times" not in first.log()
