"""A program that holds its role itself, under a real agent."""

import asyncio
import signal
import sys
from pathlib import Path

import pytest

from coord.daemon.local import LocalCluster
from tools.polling import eventually

pytestmark = [pytest.mark.slow, pytest.mark.extended]

PROGRAM = """
trap 'sleep 1; echo stopped >>log; exit' TERM
echo ${COORD_ROLE:-sdk} >>log
while [ "$COORD_ROLE" ]; do sleep 0.1; done
"""


async def test_a_reload_to_sdk_lets_the_old_program_stop_and_the_new_one_restart(tmp_path):
    file, log = tmp_path / "agent.toml", tmp_path / "log"
    log.touch()
    (tmp_path / "program").write_text(PROGRAM)
    async with LocalCluster(tmp_path / "cluster", nodes=1) as cluster:
        text = (
            f'[agent]\nstate = "{tmp_path}/state"\n'
            f'[member]\ngroup = "payments"\nid = "a"\nendpoints = ["{cluster.nodes["n1"].api}"]\n'
            '[process]\ncommand = "sh program"\n'
        )
        file.write_text(text)
        command = (Path(sys.executable).with_name("coord-agent"), "--config", file)
        agent = await asyncio.create_subprocess_exec(*command, cwd=tmp_path, start_new_session=True)
        try:
            await eventually(lambda: "primary" in log.read_text())
            file.write_text(f'{text}run = "sdk"\n')
            agent.send_signal(signal.SIGHUP)
            await eventually(lambda: log.read_text().partition("stopped")[2].count("sdk") > 1)
        finally:
            agent.terminate()
            await agent.wait()
