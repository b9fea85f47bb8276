"""Whatever blocks or freezes on the host, the program is dead before its successor starts."""

import asyncio
import os
import shutil
import signal
import sys
import time
from contextlib import suppress

import pytest

from tests.support.agent.group import WRITER
from tests.support.processes import fill
from tools.polling import eventually

pytestmark = pytest.mark.slow

PRIMARY_ONLY = '[process]\nrun = "primary"\n'
IGNORES_TERM = "import signal; signal.signal(signal.SIGTERM, signal.SIG_IGN)" + WRITER


async def primary_and_standby(agents):
    first = await agents.agent(
        "a", PRIMARY_ONLY, sys.executable, "-ISc", IGNORES_TERM, str(agents.book)
    )
    await eventually(agents.has_output)
    second = await agents.agent("b", PRIMARY_ONLY)
    await second.until(role="standby")
    return first, second


@pytest.mark.parametrize(
    "frozen", [("agent",), ("agent", "guardian"), ("parent", "guardian")], ids="+".join
)
async def test_any_one_process_fences_while_the_log_is_blocked(
    agent_group, is_alive, cluster, frozen
):
    async with agent_group("2s") as agents:
        log = agents.folder / "a" / "log"
        log.parent.mkdir()
        os.mkfifo(log)
        pipe = os.open(log, os.O_RDWR)
        first, _ = await primary_and_standby(agents)
        state = await first.until(role="primary") | {"parent": first.process.pid}
        try:
            fill(pipe)
            for name in frozen:
                os.kill(state[name], signal.SIGSTOP)
            if "agent" not in frozen:
                cluster.stop()
                try:
                    async with asyncio.timeout(10):
                        await eventually(lambda: not is_alive(state["pid"]))
                finally:
                    cluster.start()
            else:
                await eventually(lambda: agents.entries()[-1][0] > state["term"])
                assert not is_alive(state["pid"])
        finally:
            os.close(pipe)
            for name in frozen:
                with suppress(ProcessLookupError):
                    os.kill(state[name], signal.SIGCONT)
            first.process.kill()
    agents.check()


async def test_the_kernel_fences_if_all_processes_of_the_agent_are_stopped(agent_group, is_alive):
    async with agent_group("2s") as agents:
        worker = (sys.executable, "-ISc", WRITER, str(agents.book))
        first = await agents.agent("a", PRIMARY_ONLY, "sh", "-c", '"$@" & wait', "sh", *worker)
        await eventually(agents.has_output)
        second = await agents.agent("b", PRIMARY_ONLY)
        await second.until(role="standby")
        state = await first.until(role="primary")
        stopped = (first.process.pid, state["agent"], state["guardian"])
        worker_pid = agents.entries()[-1][1]
        try:
            for pid in stopped:
                os.kill(pid, signal.SIGSTOP)
            await eventually(lambda: any(term > state["term"] for term, *_ in agents.entries()))
            assert not is_alive(worker_pid)
        finally:
            for pid in stopped:
                with suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGCONT)
        await first.until(role="standby")
    agents.check()


async def test_a_copy_of_the_state_directory_does_not_affect_the_primary(agent_group, is_alive):
    async with agent_group() as agents:
        first = await agents.agent("a", PRIMARY_ONLY)
        before = await first.until(role="primary")
        shutil.copytree(first.folder, agents.folder / "c", ignore=shutil.ignore_patterns("*.sock"))
        clone = await agents.agent("c", PRIMARY_ONLY)
        await eventually(lambda: _joined(clone))
        assert is_alive(before["pid"])
        assert (await first.status())["term"] == before["term"]


async def _joined(agent):
    return (await agent.status()).get("lease_left_ms")


async def test_an_agent_works_while_its_state_disk_is_stalled(agent_group, tmp_path, monkeypatch):
    (tmp_path / "sitecustomize.py").write_text(
        "import os, time\nos.replace = lambda *paths: time.sleep(1000)\n"
    )
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=os.pathsep)
    async with agent_group() as agents:
        agent = await agents.agent("a", PRIMARY_ONLY)
        try:
            async with asyncio.timeout(20):
                await agent.until(role="primary")
            assert not (agent.folder / "state" / "wards.json").exists()
        finally:
            agent.process.kill()


SLOW_HANDOFF = """
import time
from coord.agent.witness.monitor import Witness
guard = Witness.guard
def slow(self, group, member, holders, secret):
    time.sleep(3 if secret else 0)
    return guard(self, group, member, holders, secret)
Witness.guard = slow
"""


async def test_a_slow_handoff_does_not_extend_the_lease(agent_group, cluster, monkeypatch):
    async def lease_end_s():
        queried_s = time.monotonic()
        state = await agent.status()
        return state.get("lease_left_ms") and queried_s + state["lease_left_ms"] / 1000

    async with agent_group() as agents:
        (agents.folder / "sitecustomize.py").write_text(SLOW_HANDOFF)
        monkeypatch.setenv("PYTHONPATH", str(agents.folder), prepend=os.pathsep)
        agent = await agents.agent("a", PRIMARY_ONLY)
        state = await agent.until(role="primary")
        cluster.stop()
        try:
            before_s = await eventually(lease_end_s)
            os.kill(state["agent"], signal.SIGKILL)
            assert await eventually(lease_end_s) < before_s + 1.5
        finally:
            cluster.start()


async def test_hooks_that_print_finish_while_the_log_is_blocked(agent_group):
    async with agent_group() as agents:
        log, done, hook = (
            agents.folder / "a" / "log",
            agents.folder / "done",
            agents.folder / "hook",
        )
        log.parent.mkdir()
        os.mkfifo(log)
        pipe = os.open(log, os.O_RDWR)
        fill(pipe)
        hook.write_text(f"echo out; echo err >&2; echo $COORD_ROLE >> {done}")
        hooks = f'[hooks]\non_promote = "sh {hook}"\non_demote = "sh {hook}"\n'
        agent = await agents.agent("a", hooks)
        try:
            async with asyncio.timeout(20):
                await agent.until(role="primary")
                agent.process.terminate()
                assert await agent.process.wait() == 0
            assert done.read_text().split() == ["primary", "standby"]
        finally:
            os.close(pipe)


FAIL_ON_SIGNAL = """
import asyncio, errno, gc, signal
from coord.agent.process.guardian_client import GuardianClient

def fail_read(error):
    client = next(found for found in gc.get_objects() if isinstance(found, GuardianClient))
    client._writer.transport._fatal_error(error)

async def allocate():
    raise MemoryError

def fail_task():
    global referenced
    referenced = asyncio.create_task(allocate())

signal.signal(signal.SIGUSR1, lambda *_: asyncio.get_running_loop().call_soon(lambda: %s))
"""


@pytest.mark.parametrize(
    "failure",
    ["fail_read(MemoryError())", "fail_read(OSError(errno.ENOBUFS, 'full'))", "fail_task()"],
)
async def test_an_agent_that_cannot_go_on_is_replaced_and_its_program_keeps_running(
    agent_group, tmp_path, monkeypatch, failure
):
    async def replaced():
        state = await agent.status()
        return state if state.get("role") == "primary" and state["agent"] != before["agent"] else {}

    (tmp_path / "sitecustomize.py").write_text(FAIL_ON_SIGNAL % failure)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=os.pathsep)
    async with agent_group("60s") as agents:
        agent = await agents.agent("a", PRIMARY_ONLY)
        try:
            before = await agent.until(role="primary")
            os.kill(before["agent"], signal.SIGUSR1)
            async with asyncio.timeout(15):
                after = await eventually(replaced)
            assert (after["pid"], after["term"]) == (before["pid"], before["term"])
        finally:
            agent.process.kill()
