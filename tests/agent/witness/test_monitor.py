"""The witness reports a member's exit only when the kernel confirms it."""

import asyncio
import errno
import hashlib
import json
import os
import shutil
import subprocess
import sys
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

import coord
from coord.agent.control_socket import ControlSocket
from coord.agent.process import procfs
from coord.agent.witness import registry
from coord.agent.witness.monitor import Witness
from coord.agent.witness.registry import MonitoredMember
from coord.client.witness import register, register_child
from coord.daemon.local import spawn
from coord.errors import Conflict, NotFound, Unavailable
from coord.system import SystemRandomSource, process_start_time
from tools.polling import eventually

MEMBER = """
import asyncio, os, sys, coord

async def main(group, name):
    async with coord.Member(group, name) as member:
        child = await asyncio.create_subprocess_exec("sleep", "1000")
        await member.register_child(child.pid)
        print(os.getpid(), child.pid, flush=True)
        await asyncio.Event().wait()

asyncio.run(main(*sys.argv[1:]))
"""
"""Any service that uses the SDK, with a child that works under its terms."""


class Sleepers:
    """Processes that do nothing until they are killed."""

    def __init__(self) -> None:
        self.all: list[subprocess.Popen[bytes]] = []

    def start(self) -> dict[int, int]:
        """Returns {pid: start time}."""
        sleeper = subprocess.Popen(["sleep", "1000"])
        self.all.append(sleeper)
        return {sleeper.pid: process_start_time(sleeper.pid) or 0}

    def kill(self, holder: dict[int, int]) -> None:
        """The process is reaped only at teardown: a zombie must count as exited too."""
        next(one for one in self.all if one.pid in holder).kill()


@pytest.fixture
def sleepers() -> Iterator[Sleepers]:
    sleepers = Sleepers()
    yield sleepers
    for sleeper in sleepers.all:
        sleeper.kill()
        sleeper.wait()


class RecordingWitness(Witness):
    """A witness that records the members whose exit it detected."""

    def __init__(self, folder: Path) -> None:
        self.ended: list[str] = []
        super().__init__(folder, SystemRandomSource(), self._record)

    def _record(self, entry: MonitoredMember) -> None:
        self.ended.append(entry.member)


async def test_a_member_has_exited_when_all_holders_of_its_authority_have(
    tmp_path: Path, sleepers: Sleepers
) -> None:
    witness = RecordingWitness(tmp_path)
    parent, child = sleepers.start(), sleepers.start()
    witness_id = witness.register("payments", "forking", parent)
    witness.register("payments", "simple", parent)
    witness.add_holder(witness_id, *parent, *child, *child.values())
    sleepers.kill(parent)
    await eventually(lambda: witness.ended == ["simple"])
    sleepers.kill(child)
    await eventually(lambda: witness.ended == ["simple", "forking"])
    witness.close()


async def test_only_a_holder_can_add_another_holder(tmp_path: Path, sleepers: Sleepers) -> None:
    witness = RecordingWitness(tmp_path)
    parent, outsider = sleepers.start(), sleepers.start()
    witness_id = witness.register("payments", "a", parent)
    with pytest.raises(Conflict):
        witness.add_holder(witness_id, *outsider, *outsider, *outsider.values())
    witness.close()


async def test_a_reused_pid_is_detected(tmp_path: Path, sleepers: Sleepers) -> None:
    witness = RecordingWitness(tmp_path)
    (pid,) = sleepers.start()
    with pytest.raises(NotFound):
        witness.register("payments", "a", {pid: 1})
    witness.close()


async def test_the_next_agent_reports_members_that_exited_while_no_agent_ran(
    tmp_path: Path, sleepers: Sleepers
) -> None:
    first = RecordingWitness(tmp_path)
    dead, alive = sleepers.start(), sleepers.start()
    first.register("payments", "dead", dead)
    first.register("payments", "alive", alive)
    await first.saved()
    first.close()
    sleepers.kill(dead)
    second = RecordingWitness(tmp_path)
    await eventually(lambda: procfs.alive(*dead, *dead.values()) is False)
    second.resume()
    await eventually(lambda: second.ended == ["dead"])
    sleepers.kill(alive)
    await eventually(lambda: second.ended == ["dead", "alive"])
    second.close()


async def stored(folder, holder):
    """The file of an agent that watched this process."""
    witness = RecordingWitness(folder)
    witness.register("payments", "a", holder)
    await witness.saved()
    witness.close()
    return json.loads((folder / registry.FILE).read_text())


def reported(folder):
    witness = RecordingWitness(folder)
    witness.resume()
    witness.close()
    return witness.ended


@pytest.mark.parametrize("other", ["boot", "namespace", "folder", "release"])
async def test_state_that_may_be_a_copy_proves_no_death(tmp_path, sleepers, other):
    contents = await stored(tmp_path, sleepers.start())
    sleepers.all[0].kill()  # On a clone, the original's processes do not exist.
    sleepers.all[0].wait()
    if other == "folder":
        tmp_path = shutil.copytree(tmp_path, tmp_path / "copy")
    elif other == "release":
        del contents["origin"]
    else:
        contents[other] = "another"
    (tmp_path / registry.FILE).write_text(json.dumps(contents))
    assert reported(tmp_path) == []


@pytest.mark.parametrize("code", [errno.EMFILE, errno.ENOMEM, errno.EPERM, errno.ENOSYS])
async def test_a_failed_pidfd_proves_no_death(tmp_path, sleepers, monkeypatch, code):
    def fail(pid):
        raise OSError(code, os.strerror(code))

    await stored(tmp_path, sleepers.start())
    monkeypatch.setattr(os, "pidfd_open", fail, raising=False)
    assert reported(tmp_path) == []


async def test_processes_are_inspected_without_pidfd_open(monkeypatch):
    child = await asyncio.create_subprocess_exec("sleep", "1000")
    monkeypatch.delattr(os, "pidfd_open", raising=False)
    start_time = process_start_time(child.pid)
    assert procfs.alive(child.pid, start_time) is True
    child.kill()
    await child.wait()
    assert procfs.alive(child.pid, start_time) is False


async def test_a_process_hidden_in_proc_is_not_dead(tmp_path, sleepers, monkeypatch):
    def hidden(path, mode, **options):
        raise FileNotFoundError(path)

    await stored(tmp_path, sleepers.start())
    monkeypatch.setattr("coord.system.process.open", hidden, raising=False)
    assert reported(tmp_path) == []


async def test_a_child_that_cannot_be_recorded_is_refused(tmp_path, sleepers):
    """The next agent would read the old file, and report a death while the child works."""
    witness, socket = RecordingWitness(tmp_path), tmp_path / "s"
    server = ControlSocket(socket, witness, dict, lambda: None)
    await server.open()
    witness_id = await register(str(socket), "payments", "a")
    await witness.saved()
    (tmp_path / f"{registry.FILE}.new").mkdir()
    with pytest.raises(Unavailable, match="cannot write"):
        await register_child(str(socket), witness_id, *sleepers.start())
    await server.close()
    witness.close()


async def test_a_stalled_disk_does_not_stall_the_witness(tmp_path, sleepers, monkeypatch):
    resumed, writes = threading.Event(), []
    monkeypatch.setattr(registry, "write", lambda *_: writes.append(resumed.wait(10)))
    witness, holder = RecordingWitness(tmp_path), sleepers.start()
    witness.register("payments", "a", holder)
    sleepers.kill(holder)
    await eventually(lambda: witness.ended)
    assert not writes
    resumed.set()
    await witness.saved()


async def test_a_program_whose_guardian_did_not_report_may_be_alive(
    tmp_path: Path, sleepers: Sleepers
) -> None:
    agent = sleepers.start()
    first = RecordingWitness(tmp_path)
    first.guard("payments", "a", agent)
    await first.saved()
    first.close()
    sleepers.kill(agent)
    second = RecordingWitness(tmp_path)
    second.resume()
    assert not second.ended
    second.close()


async def test_a_program_with_an_empty_cgroup_is_reported(
    tmp_path: Path, sleepers: Sleepers
) -> None:
    agent = sleepers.start()
    first = RecordingWitness(tmp_path)
    first.guard("payments", "a", agent)
    await first.saved()
    first.close()
    sleepers.kill(agent)
    second = RecordingWitness(tmp_path)
    second.resume({"payments/a"})
    assert second.ended == ["a"]
    second.close()


async def test_the_secret_stays_with_the_witness(tmp_path: Path, sleepers: Sleepers) -> None:
    witness = RecordingWitness(tmp_path)
    witness_id = witness.register("payments", "a", sleepers.start())
    await witness.saved()
    (entry,) = registry.read(tmp_path)
    assert witness_id == hashlib.sha256(bytes.fromhex(entry.secret)).hexdigest()
    assert (tmp_path / registry.FILE).stat().st_mode & 0o077 == 0
    witness.close()


async def test_without_an_agent_a_member_starts_without_a_witness(tmp_path: Path) -> None:
    assert await register(str(tmp_path / "no.sock"), "payments", "a") == ""


@pytest.mark.slow
async def test_a_killed_service_is_replaced_at_once_but_not_before_its_child_is_dead(
    tmp_path: Path, agent_group: Any, is_alive: Any
) -> None:
    async with agent_group() as agents:  # Its lease is a minute.
        witness = await agents.agent("w", "", witness_only=True)
        await witness.until(role="none")

        async def service(name: str) -> tuple[int, int]:
            process = await spawn(
                *("/usr/bin/env", f"COORD_WITNESS={witness.socket}"),
                *(sys.executable, "-c", MEMBER, agents.group, name),
                log=tmp_path / "services.log",
                pipe=True,
                endpoints=agents.endpoints,
            )
            assert process.stdout is not None
            pid, child = (await process.stdout.readline()).split()
            return int(pid), int(child)

        parent, child = await service("parent")
        await witness.until(watched=1)
        async with coord.Member(agents.group, "standby", endpoints=agents.endpoints) as standby:
            os.kill(parent, 9)
            assert is_alive(child)
            assert not standby.is_primary()
            os.kill(child, 9)
            assert (await standby.until_primary()).term > 1
