"""A reload reports the settings that it cannot put into effect."""

import asyncio
import json
import re
import shlex
import sys

import pytest
from click import unstyle
from click.testing import CliRunner

from coord.agent.cli import agent
from coord.agent.member.pending_settings import PendingSettings
from coord.cli.commands.status import format_status
from coord.client.witness import ask
from coord.daemon.local import LocalCluster
from tests.support.agent.group import AgentGroup
from tools.polling import eventually

OLD = {"member.priority": "0", "process.command": "a"}
NEW = {"member.priority": "5", "process.command": "b"}


def test_a_setting_is_pending_until_the_session_or_the_program_starts_again():
    first = PendingSettings(OLD, None)
    first.set_session("1")
    second = PendingSettings(NEW, first.to_json())
    second.set_session("1")
    third = PendingSettings(NEW, second.to_json())
    assert third.describe() == "member.priority (0 -> 5), process.command"
    third.program_started()
    assert third.describe() == "member.priority (0 -> 5)"
    third.set_session("2")
    assert third.describe() == ""


@pytest.mark.slow
async def test_reload_names_the_keys_that_need_a_restart(agent_group, tmp_path):
    async with agent_group() as group:
        running = await group.agent("a", "", sys.executable, "-c", "import time; time.sleep(600)")
        before = await running.until(role="primary")
        file = running.folder / "agent.toml"
        file.write_text(file.read_text().replace("[member]\n", "[member]\npriority = 5\n"))
        # --config is an option, so it overrides the variable.
        result = await asyncio.to_thread(
            CliRunner().invoke,
            agent,
            ["--config", str(file), "reload"],
            obj=(),
            env={"COORD_WITNESS": str(tmp_path / "other.sock")},
        )
        assert result.exit_code == 0, result.output
        assert "member.priority (0 -> 5)" in result.output
        after = await running.until(role="primary", restart_needed="member.priority (0 -> 5)")
        assert (after["pid"], after["term"]) == (before["pid"], before["term"])


@pytest.mark.slow
async def test_status_shows_a_pending_restart_also_after_the_leader_has_changed(tmp_path):
    async def pending(node, index=0):
        status = await cluster.status(node)
        members = status.groups[0].members if status and status.groups else ()
        found = any(member.restart_pending for member in members)
        current = found and not status.header.HasField("staleness")
        return current and status.header.applied_index >= index and status

    def settings(priority, argument):
        program = (sys.executable, "-ISc", "import time; time.sleep(600)", argument)
        command = json.dumps(shlex.join(program))
        member = f'[member]\ngroup = "payments"\nid = "a"\npriority = {priority}\n'
        return f'{member}[agent]\nstate = "state"\n[process]\ncommand = {command}\n'

    group = '[timing]\nheartbeat = "200ms"\n[[group]]\nname = "payments"\nlease = "20s"\n'
    async with LocalCluster(tmp_path / "nodes", settings=group) as cluster:
        agents = AgentGroup(tmp_path, cluster.endpoints, "payments")
        try:
            running = await agents.start("a", settings(0, "--password=old"))
            await running.until(role="primary")
            (running.folder / "agent.toml").write_text(settings(5, "--password=new"))
            await ask(running.socket, "reload")
            leader = await cluster.leader()
            first = await eventually(lambda: pending(leader))
            # Heartbeats no longer carry the settings, so no node can pass them to the next leader.
            await eventually(lambda: pending(leader, first.header.applied_index + 6))
            await cluster.kill(leader)
            leader = await cluster.leader()
            status = await eventually(lambda: pending(leader))
            assert "payments: restart pending on a: process.command" in status.warnings
            assert "payments: restart of the agent pending on a: member.priority" in status.warnings
            assert "password" not in str(status)
            table = unstyle("\n".join(format_status(status)))
            assert re.search(r"payments/a +member.priority +0 +5 +restart the agent", table)
        finally:
            await agents.close()
