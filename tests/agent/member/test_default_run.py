"""A program without hooks cannot learn its role, so by default it runs only on the primary."""

import sys
from pathlib import Path

import pytest

import coord
from coord.client.witness import ask
from coord.daemon.local import spawn
from tests.support.releases.installations import run_from
from tests.support.releases.recordings import PREVIOUS
from tools.polling import eventually

pytestmark = pytest.mark.slow


async def reloaded(agent, before):
    """Reloads the agent, and returns the status of the new one once that has joined."""

    async def replaced():
        state = await agent.status()
        is_new = state.get("agent") not in (None, before["agent"])
        return is_new and state["role"] == before["role"] and state

    await ask(agent.socket, "reload")
    return await eventually(replaced)


async def test_the_shortest_file_runs_the_program_only_on_the_primary(agent_group):
    async with agent_group() as agents:
        first = await agents.agent("a", "")
        await first.until(role="primary")
        await eventually(agents.has_output)
        second = await agents.agent("b", "")
        assert (await second.until(role="standby"))["program"] == "down"
        first.process.terminate()
        pid = (await second.until(role="primary"))["pid"]
        await eventually(lambda: agents.entries()[-1][1] == pid)
    agents.check()


@pytest.mark.parametrize("always", [False, True], ids=["default", "always"])
async def test_a_reload_from_the_previous_release_stops_only_a_standbys_program(
    agent_group, is_alive, tmp_path, always
):
    installation = PREVIOUS.unpack(tmp_path / "installation")

    async def start(name, role):
        config = tmp_path / name / "agent.toml"
        config.parent.mkdir()
        config.write_text(
            f'[member]\ngroup = "{agents.group}"\nid = "{name}"\n[agent]\nstate = "state"\n'
            '[process]\ncommand = "sleep 1000"\n' + ('run = "always"\n' if always else "")
        )
        process = await spawn(
            *(*run_from(installation).enter, sys.executable, "-m", "coord.agent.main"),
            *("--config", str(config)),
            log=config.with_name("log"),
            endpoints=agents.endpoints,
        )
        agent = agents.watch(name, config.parent, process)
        return agent, await agent.until(role=role, program="ready")

    async with agent_group() as agents:
        primary, served = await start("a", "primary")
        standby, waited = await start("b", "standby")
        (installation / "coord").rename(tmp_path / "old")
        (installation / "coord").symlink_to(Path(coord.__file__).parent)

        after = await reloaded(primary, served)
        await reloaded(standby, waited)
        await standby.until(role="standby", program="ready" if always else "down")
        assert is_alive(waited["pid"]) == always
        await reloaded(primary, after)
        after = await primary.until(serving=True)
        assert (after["pid"], after["term"]) == (served["pid"], served["term"])

        primary.process.terminate()
        successor = await standby.until(role="primary")
        assert (successor["pid"] == waited["pid"]) == always
