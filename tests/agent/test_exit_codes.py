"""The agent's exit code tells systemd whether starting it again can help."""

import pytest

from coord.agent.config.load import load
from coord.agent.config.missing_files import MissingFile
from coord.agent.runtime import select_watchdog
from coord.errors import ConfigError

MEMBER = '[agent]\nstate = "state"\n[member]\ngroup = "g"\nid = "a"\nendpoints = "127.0.0.1:1"\n'


def error_of(folder, settings):
    (folder / "agent.toml").write_text(MEMBER + settings)
    with pytest.raises(ConfigError) as raised:
        select_watchdog(load(folder / "agent.toml"))
    return type(raised.value)


@pytest.mark.parametrize(
    "settings",
    [
        'token_file = "late"\n',
        '[process]\ncommand = "/late/program"\n',
        '[hooks]\non_promote = "/late/hook"\n',
        '[watchdog]\nmode = "required"\ndevice = "/late/device"\n',
    ],
)
def test_a_missing_file_is_retried_only_after_a_first_run_and_without_other_errors(
    tmp_path, settings
):
    assert error_of(tmp_path, settings) is ConfigError
    (tmp_path / "state").mkdir()
    (tmp_path / "state/lock").touch()
    assert error_of(tmp_path, settings) is MissingFile
    assert error_of(tmp_path, settings + "colour = 1\n") is ConfigError


@pytest.mark.slow
async def test_exit_codes_for_files_that_are_not_there_yet(agent_group):
    async with agent_group() as agents:
        first = await agents.agent("a", "")
        await first.until(role="primary")
        socket = f'[witness]\nsocket = "{agents.folder / "a/state/agent.sock"}"\n'
        second = await agents.agent("b", socket)
        assert await second.process.wait() == 1
        assert "another agent listens" in second.log()

        late_program = await agents.agent("b", "", "/late/program")
        assert await late_program.process.wait() == 1
        assert "'/late/program' was not found" in late_program.log()

        late_ca = await agents.start("c", '[member]\nca = "late.crt"\n')
        assert await late_ca.process.wait() == 1
        assert "late.crt: No such file" in late_ca.log()
        assert "Traceback" not in late_ca.log()
