"""A server that stops its own worker, alone and behind start scripts."""

import signal
import sys

import pytest

from tests.support.agent.guardian import guarded
from tools.polling import eventually

pytestmark = pytest.mark.slow

SERVER = """
import signal, subprocess, sys, time
signals = []
for number in (signal.SIGTERM, signal.SIGINT, signal.SIGQUIT):
    signal.signal(number, lambda number, _: signals.append(signal.Signals(number).name))
worker = subprocess.Popen("cat", stdin=subprocess.PIPE)
with open(sys.argv[1], "w") as marker:
    while not signals:
        time.sleep(0.01)
    time.sleep(0.12)
    print("stopping", flush=True)
    worker.communicate()
    print(*signals, worker.returncode, end="", file=marker)
"""
SCRIPTS = {
    "exec": ('exec "$@"', "SIGTERM", "SIGTERM"),
    "no exec": ('"$@"; true', "SIGTERM", "SIGTERM"),
    "background": ('"$@" & wait', "SIGTERM", "SIGTERM"),
    "daemon": ('(setsid "$@" &); sleep 1000', "SIGTERM", "SIGTERM"),
    "pipeline": ('"$@" | cat', "SIGTERM", "SIGTERM"),
    "trap": ('trap : TERM; "$@"; true', "SIGTERM", "SIGTERM"),
    "nested": ("""trap : TERM; sh -c 'trap : TERM; "$@"; :' sh "$@"; :""", "SIGTERM", "SIGTERM"),
    "ignored": ('trap "" TERM; "$@" & wait', "SIGTERM", "SIGTERM"),
    "translated": ("""trap 'kill -QUIT $!' TERM; "$@" & wait; wait""", "SIGTERM", "SIGQUIT"),
    "interrupt": ('"$@"; true', "SIGINT", "SIGINT"),
}


def server(marker):
    return sys.executable, "-ISc", SERVER, str(marker)


@pytest.mark.parametrize("shell", ["sh", "bash"])
async def test_the_server_gets_one_signal_and_its_worker_and_hooks_none(tmp_path, shell):
    async with guarded(tmp_path) as (processes, _):
        hook = processes.run(("sleep", "1000"), {})
        for name, (script, sent, received) in SCRIPTS.items():
            marker, stop = tmp_path / name, (signal.Signals[sent], 30_000)
            command = (shell, "-c", script, shell, *server(marker))
            program = processes.run(command, {}, main=True, stop=stop, tree=True, ordered=True)
            await eventually(marker.exists)
            processes.stop(program)
            await program.ended
            assert marker.read_text() == f"{received} 0", name
        assert not hook.ended.done()


@pytest.mark.parametrize(("setting", "worker"), [("", -signal.SIGTERM), ('stop_mode = "main"', 0)])
async def test_the_files_stop_mode_applies_even_if_the_agent_is_killed(
    agent_group, tmp_path, setting, worker
):
    marker = tmp_path / "marker"
    async with agent_group() as agents:
        settings = f'[process]\nrun = "primary"\nstop_timeout = "30s"\n{setting}'
        agent = await agents.agent("a", settings, *server(marker))
        await eventually(marker.exists)
        agent.process.kill()
        assert await eventually(marker.read_text) == f"SIGTERM {worker}"
        successor = await agents.agent("b", settings)
        await successor.until(role="primary")
