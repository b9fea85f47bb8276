"""A program that cannot start says why, and its members do not pass the role around."""

import socket
from pathlib import Path

import pytest

from coord.agent.config.member import MemberConfig
from coord.agent.member import exit_causes
from coord.agent.settings import Check, CheckKind, Hooks, Identity, Program
from tests.support.agent.guardian import guarded
from tools.polling import eventually

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def patient(monkeypatch):
    monkeypatch.setattr(exit_causes, "TIMEOUT_S", 60)


async def cause_of(processes, *command, address="", checks=()):
    settings = MemberConfig(
        member=Identity(address=address),
        program=Program(command=command),
        checks=checks,
        hooks=Hooks(),
        state=Path(),
        socket=Path(),
    )
    status = await processes.run(command, {}, main=True, tree=True).ended
    return (await exit_causes.find_cause(settings, status)).text


async def test_faults_of_the_command_are_named(tmp_path):
    script = tmp_path / "start.sh"
    async with guarded(tmp_path) as (processes, _):
        assert "was not found" in await cause_of(processes, str(script))
        assert f"names {script}" in await cause_of(processes, "sh", str(script))
        assert f"names {script}" in await cause_of(processes, "false", f"--config={script}")
        script.touch(0o755)
        for text, expected in {
            "#!/bin/sh\nsleep 1000 &": "went into the background",
            "#!/bin/sh\ntrue": "must keep running",
            "#!/no/python\n": "interpreter '/no/python'",
            "#!/usr/bin/env no-python\n": "interpreter 'no-python'",
            "#!/bin/sh\r\n": "line endings",
            "sleep 1000": "names no interpreter",
            "#!/bin/sh\nno-server": "a command or library is missing",
            "#!/bin/sh\nfalse": "see its output",
        }.items():
            script.write_text(text)
            assert expected in await cause_of(processes, str(script), str(script), "/no/file.pid")


async def test_a_port_is_named_only_while_it_is_taken(tmp_path):
    async with guarded(tmp_path) as (processes, _):
        with socket.socket() as other:
            other.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            other.bind(("127.0.0.1", 0))
            address = f"127.0.0.1:{other.getsockname()[1]}"
            assert address not in await cause_of(processes, "false", address=address)
            other.listen()
            assert address in await cause_of(processes, "false", address=address)
            check = Check(name="http", kind=CheckKind.HTTP, target=(f"http://{address}/up",))
            assert address in await cause_of(processes, "false", checks=(check,))


async def test_the_last_member_to_try_keeps_its_term_and_serves_after_a_repair(
    agent_group, tmp_path
):
    repaired = tmp_path / "repaired"
    command = ("sh", "-c", 'test -e "$0" && exec sleep 1000; sleep 1000 &', str(repaired))
    async with agent_group() as agents:
        for name in "ab":
            last = await agents.agent(name, '[process]\nrun = "primary"\n', *command)
            await eventually(lambda last=last: "backs off" in last.log())
        for agent in agents.running:
            assert "went into the background" in (await agent.status())["trouble"]
        repaired.touch()
        assert (await last.until(serving=True))["term"] == 2
        assert last.log().count("went into the background") == 1
