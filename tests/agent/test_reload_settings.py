"""A reload reports the settings that it cannot put into effect."""

import asyncio
import sys

import pytest
from click.testing import CliRunner

from coord.agent.cli import agent
from coord.agent.pending_settings import PendingSettings

OLD = {"member.priority": "0", "process.command": "a"}
NEW = {"member.priority": "5", "process.command": "b"}


def test_a_setting_is_pending_until_the_session_or_the_program_starts_again():
    first = PendingSettings(OLD, None)
    first.set_session("1")
    second = PendingSettings(NEW, first.to_json())
    second.set_session("1")
    third = PendingSettings(NEW, second.to_json())
    assert third.describe() == "member.priority (0 -> 5), process.command (a -> b)"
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
