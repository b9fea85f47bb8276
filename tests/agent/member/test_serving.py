"""What the coordinator learns of a program under a real agent."""

import asyncio
import os
import signal

import pytest

import coord
from coord.client.witness import ask
from tools.polling import eventually

pytestmark = pytest.mark.slow

SETTINGS = """
[process]
run = "primary"
start_timeout = "5m"
[[check]]
kind = "command"
command = "sh -c 'test -e {ready} || exit 7'"
interval = "100ms"
timeout = "30s"
fall = 1000
"""


async def test_the_state_follows_the_program_and_survives_reloads(agent_group, tmp_path):
    ready, states = tmp_path / "ready", []
    async with agent_group() as agents, coord.Client(agents.endpoints) as client:

        async def follow():
            async for change in client.watch(agents.group):
                if (primary := change.primary()) and states[-1:] != [primary.state]:
                    states.append(primary.state)

        async def is_in(state, detail=""):
            primary = await client.primary(agents.group)
            return primary and primary.state == state and detail in primary.state_detail

        async def reload():
            before = (await agent.status())["agent"]
            await ask(agent.socket, "reload")

            async def replaced():
                status = await agent.status()
                return status.get("agent", before) != before and status.get("lease_left_ms")

            await eventually(replaced)

        following = asyncio.create_task(follow())
        agent = await agents.agent("a", SETTINGS.format(ready=ready))
        await eventually(lambda: is_in("starting", "exit code 7"))
        await reload()
        await eventually(lambda: is_in("starting", "exit code 7"))

        async def has_checked():
            status = await agent.status()
            assert not status.get("serving")
            return "exit code 7" in status.get("trouble", "")

        await eventually(has_checked)

        ready.touch()
        await eventually(lambda: is_in("serving"))
        await reload()
        status = await agent.until(serving=True)
        await eventually(lambda: "serving" in states)
        assert states == ["starting", "serving"]

        ready.unlink()
        os.kill(status["pid"], signal.SIGKILL)
        await eventually(lambda: is_in("failing", "restarting"))
        ready.touch()
        await eventually(lambda: is_in("serving"))
        assert (await client.primary(agents.group)).term == status["term"]
        following.cancel()


async def test_a_program_that_misses_its_start_timeout_keeps_the_slot_only_while_alone(
    agent_group, tmp_path
):
    settings = SETTINGS.format(ready=tmp_path / "never")
    async with agent_group() as agents, coord.Client(agents.endpoints) as client:
        late = await agents.agent("a", settings.replace('"5m"', '"300ms"\nrestarts = 1000'))

        async def is_restarting():
            primary = await client.primary(agents.group)
            return primary and "not ready within 300 ms" in primary.state_detail and primary

        first = await eventually(is_restarting)
        async with coord.Member(agents.group, "b", endpoints=agents.endpoints) as standby:
            await eventually(standby.is_primary)
            assert standby.term() == first.term + 1
        await late.until(term=first.term + 2)  # A vacancy ends its backoff.
