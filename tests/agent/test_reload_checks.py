"""A reload that cannot work is refused, and the program keeps running."""

import asyncio
import os
import resource
import shutil
import signal
import socket
import sys
from contextlib import contextmanager
from pathlib import Path

import pytest

from coord.daemon.local import spawn
from tests.support.processes import kill
from tools.polling import eventually

pytestmark = pytest.mark.slow

PRIMARY_ONLY = '[process]\nrun = "primary"\n'
REFUSED = "the old one keeps running"
ON_TMPFS = 'mount -t tmpfs -o size=1m,nr_inodes=50 none "$0" && exec "$@"'


async def assert_refused(agent, before, cause=""):
    seen = len(agent.log())
    agent.process.send_signal(signal.SIGHUP)

    def decided():
        assert agent.process.returncode is None, agent.log()
        assert "taking over" not in agent.log()[seen:]
        assert "starting a replacement" not in agent.log()[seen:]
        return REFUSED in agent.log()[seen:]

    await eventually(decided)
    assert cause in agent.log()[seen:]
    os.kill(before["agent"], 0)


async def assert_reloads(agent, before):
    async def replaced():
        state = await agent.status()
        return state.get("role") == "primary" and state["agent"] != before["agent"] and state

    agent.process.send_signal(signal.SIGHUP)
    after = await eventually(replaced)
    await eventually(lambda: "taking over" in agent.log())  # The log may lag behind the status.
    assert (after["pid"], after["term"]) == (before["pid"], before["term"])


async def run_beside(process, *command):
    """In the mount namespace of `process`."""
    helper = await asyncio.create_subprocess_exec("nsenter", "-m", "-t", str(process.pid), *command)
    assert await helper.wait() == 0


@contextmanager
def limited(pid, kind, limit):
    usual = resource.prlimit(pid, kind, (limit, resource.prlimit(pid, kind)[1]))
    try:
        yield
    finally:
        resource.prlimit(pid, kind, usual)


async def test_a_reload_is_refused_without_descriptors_or_memory(agent_group):
    async with agent_group("60s") as agents:
        agent = await agents.agent("a", PRIMARY_ONLY)
        before = await agent.until(role="primary")
        # The larger limits let the new agent load, but not run.
        for kind, limit, cause in (
            (resource.RLIMIT_NOFILE, 3, ""),
            (resource.RLIMIT_NOFILE, 14, "descriptors"),
            (resource.RLIMIT_AS, 3, ""),
            (resource.RLIMIT_AS, 200 << 20, "memory"),
        ):
            with limited(agent.process.pid, kind, limit):
                await assert_refused(agent, before, cause)
        await assert_reloads(agent, before)


async def test_a_reload_is_refused_without_threads(agent_group, tmp_path, monkeypatch):
    (tmp_path / "sitecustomize.py").write_text(
        f"import os, threading\n"
        f"if os.path.exists('{tmp_path}/short'): threading.stack_size(1 << 50)"
    )
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=os.pathsep)
    async with agent_group("60s") as agents:
        agent = await agents.agent("a", PRIMARY_ONLY)
        before = await agent.until(role="primary")
        (tmp_path / "short").touch()
        await assert_refused(agent, before, "threads")


async def test_a_reload_is_refused_if_the_new_socket_is_unusable(agent_group, tmp_path):
    async with agent_group("60s") as agents:
        agent = await agents.agent("a", PRIMARY_ONLY)
        before = await agent.until(role="primary")
        file = agent.folder / "agent.toml"
        text = file.read_text()
        with socket.socket(socket.AF_UNIX) as other:
            other.bind(str(tmp_path / "other"))
            other.listen()
            for path, cause in (
                (tmp_path / "other", "another process listens"),
                (file, "is not a socket"),
                (file / "socket", "cannot listen"),
            ):
                file.write_text(f'{text}[witness]\nsocket = "{path}"\n')
                await assert_refused(agent, before, cause)


@pytest.mark.needs("root", "namespaces")
async def test_a_program_survives_a_reload_and_a_crash_with_an_unwritable_state(
    agent_group, is_alive
):
    async with agent_group("60s") as agents:
        home = agents.folder / "a"
        (home / "disk").mkdir(parents=True)
        state = str(home / "disk")
        (home / "agent.toml").write_text(
            f'[member]\ngroup = "{agents.group}"\nid = "a"\n[agent]\nstate = "{state}"\n'
            f"{PRIMARY_ONLY}"
        )
        process = await spawn(
            *(shutil.which("unshare"), "-m", "sh", "-c", ON_TMPFS, state, sys.executable, "-m"),
            *("coord.agent.main", "--config", str(home / "agent.toml"), "--", "sleep", "1000"),
            log=home / "log",
            endpoints=agents.endpoints,
        )
        agent = agents.watch("a", home, process)
        disk = Path(f"/proc/{process.pid}/root{state}")
        (home / "state").symlink_to(disk)
        before = await agent.until(role="primary")

        with pytest.raises(OSError, match="No space"):
            (disk / "large").write_bytes(bytes(2 << 20))
        await assert_reloads(agent, before)
        before = await agent.until(role="primary")
        (disk / "large").unlink()

        # A file system with open files cannot be remounted read-only, but it can be covered.
        await run_beside(process, "mount", "--bind", "-o", "ro", state, state)
        await assert_refused(agent, before, "Read-only file system")
        kill(before["agent"])
        await eventually(
            lambda: agent.log().count("taking over") > 1 or process.returncode is not None
        )
        assert is_alive(before["pid"])
        await run_beside(process, "umount", "--lazy", state)
        after = await agent.until(role="primary")
        assert (after["pid"], after["term"]) == (before["pid"], before["term"])
