"""Agents, parents and guardians are killed in every combination.

Two programs never run at once, and the same program keeps running if an agent can take over.
"""

import os
import socket
import subprocess
from contextlib import suppress
from typing import Any

import pytest

from coord.agent.parent import AgentProcess, Parent
from tests.support.processes import kill, kill_with_spare
from tools.polling import eventually

pytestmark = pytest.mark.slow

PRIMARY_ONLY = '[process]\nrun = "primary"\n'


async def replaced(running: Any, before: dict[str, Any]) -> dict[str, Any]:
    """Kills the agent, and returns its successor's status."""
    kill(before["agent"])

    async def back() -> dict[str, Any]:
        state: dict[str, Any] = await running.status()
        other = state.get("agent") not in (None, before["agent"])
        return state if other and state["role"] == before["role"] else {}

    after: dict[str, Any] = await eventually(back)
    return after


async def test_a_killed_agent_is_replaced_and_the_program_keeps_its_term(agent_group: Any) -> None:
    async with agent_group() as agents:
        running = await agents.agent("a", PRIMARY_ONLY)
        before = await running.until(role="primary")
        await eventually(agents.has_output)
        first, second = before, await replaced(running, before)
        third = await replaced(running, second)
        for after in (second, third):
            assert (after["pid"], after["term"]) == (first["pid"], first["term"])
        # The new agent supervises it: it renews the lease, restarts it after a crash and stops it.
        kill(before["pid"])
        restarted = await eventually(lambda: _another(running, before["pid"]))
        assert restarted["term"] == before["term"]
        running.process.terminate()
        assert await running.process.wait() == 0
    agents.check()


async def _another(running: Any, pid: int) -> dict[str, Any]:
    state: dict[str, Any] = await running.status()
    return state if state.get("pid") not in (None, pid) and state["role"] == "primary" else {}


async def test_an_agent_that_was_killed_with_its_spare_is_replaced(agent_group: Any) -> None:
    async with agent_group() as agents:
        running = await agents.agent("a", PRIMARY_ONLY)
        before = await running.until(role="primary")
        await eventually(agents.has_output)
        kill_with_spare(running.process.pid, before["agent"])
        after = await running.until(role="primary", pid=before["pid"], term=before["term"])
        assert after["agent"] != before["agent"]
    agents.check()


def test_a_dead_spare_is_not_used() -> None:
    dead = subprocess.Popen(("true",))
    dead.wait()
    parent = Parent(["/bin/true"])
    near, far = socket.socketpair()
    with near, far:
        parent._spare, parent._crashes = AgentProcess(dead.pid, near, 0, ready=True), 1
        parent._replace_agent()
        assert parent._next is not None
        assert parent._next.pid != dead.pid
        os.waitpid(parent._next.pid, 0)
        parent._next.socket.close()


async def test_the_program_is_dead_by_the_end_of_the_lease_if_no_agent_can_start(
    agent_group: Any, is_alive: Any
) -> None:
    async with agent_group("2s") as agents:
        running = await agents.agent("a", PRIMARY_ONLY)
        before = await running.until(role="primary")
        await eventually(agents.has_output)
        other = await agents.agent("b", PRIMARY_ONLY)
        await other.until(role="standby")
        (running.folder / "agent.toml").write_text("nonsense")
        kill_with_spare(running.process.pid, before["agent"])  # A new agent has to read the file.
        after = await other.until(role="primary")
        assert not is_alive(before["pid"])
        assert after["term"] > before["term"]
    agents.check()


async def test_the_program_is_restarted_after_its_guardian_was_killed(
    agent_group: Any, is_alive: Any
) -> None:
    async with agent_group() as agents:
        running = await agents.agent("a", PRIMARY_ONLY)
        before = await running.until(role="primary")
        await eventually(agents.has_output)
        kill(before["guardian"])
        after = await eventually(lambda: _another(running, before["pid"]))
        assert (after["term"], after["agent"]) == (before["term"], before["agent"])
        assert not is_alive(before["pid"])
    agents.check()


@pytest.mark.parametrize(
    "killed",
    [("agent", "guardian"), ("parent", "agent", "guardian")],
    ids="+".join,
)
async def test_killing_several_processes_at_once_never_leaves_two_programs(
    agent_group: Any, is_alive: Any, killed: tuple[str, ...]
) -> None:
    async with agent_group("2s") as agents:
        running = await agents.agent("a", PRIMARY_ONLY)
        before = await running.until(role="primary")
        await eventually(agents.has_output)
        other = await agents.agent("b", PRIMARY_ONLY)
        await other.until(role="standby")
        before["parent"] = running.process.pid
        kill(before[killed[0]])
        for name in killed[1:]:
            with suppress(ProcessLookupError):  # It ends by itself once the parent is dead.
                kill(before[name])
        await eventually(lambda: not is_alive(before["pid"]))

        async def served() -> bool:
            roles = [(await one.status()).get("role") for one in (running, other)]
            return "primary" in roles

        await eventually(served)
    agents.check()
