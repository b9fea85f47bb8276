"""Agents, their parents and guardians are killed, in every combination: never two programs, and
where somebody is left to go on, the same one."""

import os
import signal
import socket
import subprocess
from pathlib import Path
from typing import Any

import pytest

from coord.agent.parent import AgentProcess, Parent
from tests.agent.conftest import eventually

PRIMARY_ONLY = '[process]\nrun = "primary"\n'


def kill(*pids: int) -> None:
    for pid in pids:
        os.kill(pid, signal.SIGKILL)


def kill_unseen(parent: int, agent: int) -> None:
    """Ends an agent and the copy that waits to go on for it, before their parent can notice."""
    os.kill(parent, signal.SIGSTOP)
    kill(agent, *children(agent))
    os.kill(parent, signal.SIGCONT)


def children(pid: int) -> list[int]:
    return [int(one) for one in Path(f"/proc/{pid}/task/{pid}/children").read_text().split()]


async def replaced(kept: Any, before: dict[str, Any]) -> dict[str, Any]:
    """Kills the agent process; what the next one says."""
    kill(before["agent"])

    async def back() -> dict[str, Any]:
        state: dict[str, Any] = await kept.status()
        other = state.get("agent") not in (None, before["agent"])
        return state if other and state["role"] == before["role"] else {}

    after: dict[str, Any] = await eventually(back)
    return after


async def test_a_killed_agent_is_replaced_and_the_program_runs_on_under_its_term(
    stage: Any, until: Any
) -> None:
    async with stage() as world:
        kept = await world.agent("a", PRIMARY_ONLY)
        before = await kept.until(role="primary")
        await until(world.begun)
        first, second = before, await replaced(kept, before)
        third = await replaced(kept, second)
        for after in (second, third):
            assert (after["pid"], after["term"]) == (first["pid"], first["term"])
        # It is really looked after: the lease is renewed, a crash is mended, and it can be ended.
        kill(before["pid"])
        mended = await until(lambda: _another(kept, before["pid"]))
        assert mended["term"] == before["term"]
        kept.process.terminate()
        assert await kept.process.wait() == 0
    world.check()


async def _another(kept: Any, pid: int) -> dict[str, Any]:
    state: dict[str, Any] = await kept.status()
    return state if state.get("pid") not in (None, pid) and state["role"] == "primary" else {}


async def test_an_agent_is_replaced_that_was_killed_together_with_its_copy(
    stage: Any, until: Any
) -> None:
    async with stage() as world:
        kept = await world.agent("a", PRIMARY_ONLY)
        before = await kept.until(role="primary")
        await until(world.begun)
        kill_unseen(kept.process.pid, before["agent"])
        after = await kept.until(role="primary", pid=before["pid"], term=before["term"])
        assert after["agent"] != before["agent"]
    world.check()


def test_a_copy_that_died_unnoticed_is_not_counted_on() -> None:
    dead = subprocess.Popen(("true",))
    dead.wait()
    parent = Parent(["/bin/true"])
    near, far = socket.socketpair()
    with near, far:
        parent._spare, parent._crashes = AgentProcess(dead.pid, near, 0, ready=True), 1
        parent._replace()
        assert parent._next is not None
        assert parent._next.pid != dead.pid
        os.waitpid(parent._next.pid, 0)
        parent._next.socket.close()


async def test_an_agent_that_cannot_come_back_leaves_no_program_when_its_lease_ends(
    stage: Any, until: Any, lives: Any
) -> None:
    async with stage("2s") as world:
        kept = await world.agent("a", PRIMARY_ONLY)
        before = await kept.until(role="primary")
        await until(world.begun)
        other = await world.agent("b", PRIMARY_ONLY)
        await other.until(role="standby")
        (kept.folder / "agent.toml").write_text("nonsense")
        kill_unseen(kept.process.pid, before["agent"])  # Whoever comes then must read the file.
        after = await other.until(role="primary")
        assert not lives(before["pid"])
        assert after["term"] > before["term"]
    world.check()


async def test_a_program_is_begun_anew_when_its_guardian_was_killed(
    stage: Any, until: Any, lives: Any
) -> None:
    async with stage() as world:
        kept = await world.agent("a", PRIMARY_ONLY)
        before = await kept.until(role="primary")
        await until(world.begun)
        kill(before["guardian"])
        after = await until(lambda: _another(kept, before["pid"]))
        assert (after["term"], after["agent"]) == (before["term"], before["agent"])
        assert not lives(before["pid"])
    world.check()


@pytest.mark.parametrize(
    "killed",
    [("agent", "guardian"), ("parent", "agent", "guardian")],
    ids="+".join,
)
async def test_whoever_is_killed_at_once_there_are_never_two_programs(
    stage: Any, lives: Any, until: Any, killed: tuple[str, ...]
) -> None:
    async with stage("2s") as world:
        kept = await world.agent("a", PRIMARY_ONLY)
        before = await kept.until(role="primary")
        await until(world.begun)
        other = await world.agent("b", PRIMARY_ONLY)
        await other.until(role="standby")
        before["parent"] = kept.process.pid
        kill(*(before[name] for name in killed))
        await until(lambda: not lives(before["pid"]))

        async def served() -> bool:
            roles = [(await one.status()).get("role") for one in (kept, other)]
            return "primary" in roles

        await until(served)
    world.check()
