"""The guardian, with real processes: what it is told to end has ended, wherever it went."""

import asyncio
import json
import os
import resource
import signal
import socket
import subprocess
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest

from coord.agent.process.guardian_client import GuardianClient, take
from coord.agent.process.linux import receive
from coord.errors import StorageError
from coord.system import SystemClock

ESCAPES = """
import os, subprocess, sys, time
# A program that leaves its group, twice over, as daemons do.
if os.fork() == 0:
    os.setsid()
    if os.fork() == 0:
        open(sys.argv[1], "w").write(str(os.getpid()))
        time.sleep(1000)
    os._exit(0)
time.sleep(1000)
"""


class Parent:
    """Starts guardians, as `coord.agent.parent` does; nothing else."""

    def __init__(self, folder: Path, lock: int) -> None:
        self._folder = folder
        self._lock = lock
        self._line: socket.socket | None = None
        self.guardian: subprocess.Popen[bytes] | None = None

    async def connect(self) -> socket.socket:
        if self.guardian is None or self.guardian.poll() is not None:
            self._line, far = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
            options = {
                "parent": far.fileno(),
                "keep": self._lock,
                "cgroup": f"coord-test-{os.getpid()}",
                "state": str(self._folder),
                "last_word": ["/bin/true"],
            }
            start = "import sys; from coord.agent.process.guardian import main; main(sys.argv[1])"
            self.guardian = subprocess.Popen(  # noqa: ASYNC220 -- returns at once
                (sys.executable, "-c", start, json.dumps(options)),
                pass_fds=(far.fileno(), self._lock),
                start_new_session=True,
            )
            far.close()
        assert self._line is not None
        near, far = socket.socketpair()
        with far:
            socket.send_fds(self._line, [b"{}"], [far.fileno()])
        return near

    def close(self) -> None:
        """It is gone."""
        if self._line is not None:
            self._line.close()
            self._line = None
            os.close(self._lock)


@asynccontextmanager
async def guarded(folder: Path) -> AsyncIterator[tuple[GuardianClient, Parent]]:
    lock = await take(folder, 10_000, os.getpid())
    parent = Parent(folder, lock)
    processes = GuardianClient(SystemClock(), parent.connect)
    await processes.open()
    try:
        yield processes, parent
    finally:
        processes.close()
        parent.close()
        assert parent.guardian is not None
        parent.guardian.wait(60)


async def daemon_of(note: Path, until: Any) -> int:
    return int(await until(lambda: note.exists() and note.read_text()))


async def test_a_program_has_ended_when_its_daemons_have(
    tmp_path: Path, until: Any, lives: Any
) -> None:
    note = tmp_path / "daemon"
    async with guarded(tmp_path) as (processes, _):
        program = processes.run((sys.executable, "-ISc", ESCAPES, str(note)), {}, main=True)
        daemon = await daemon_of(note, until)
        os.kill(await program.pid, signal.SIGKILL)
        assert await program.ended == "killed by SIGKILL"
        assert not lives(daemon)


async def test_an_agent_that_hangs_makes_room_for_the_next_while_there_is_time(
    tmp_path: Path, lives: Any
) -> None:
    clock = SystemClock()
    async with guarded(tmp_path) as (processes, _):
        agents = [await asyncio.create_subprocess_exec("sleep", "1000") for _ in range(2)]
        program = processes.run(("sleep", "1000"), {}, main=True)
        # Half a minute before the fuse burns down, nobody has begun to stop the program.
        processes.set_handoff({"agent": agents[0].pid})
        processes.set_kill_deadline(clock.member_ms() + 30_000, grace_ms=60_000)
        assert await agents[0].wait() == -signal.SIGKILL
        # After that it is too late for anything but ending all.
        processes.set_kill_deadline(0, grace_ms=60_000)  # Long ago.
        processes.set_handoff({"agent": agents[1].pid})
        assert await program.ended == "killed by SIGKILL"
        assert lives(agents[1].pid)
        agents[1].kill()
        await agents[1].wait()


async def test_the_fuse_ends_everything_and_lets_nothing_begin(
    tmp_path: Path, until: Any, lives: Any
) -> None:
    note = tmp_path / "daemon"
    async with guarded(tmp_path) as (processes, _):
        program = processes.run((sys.executable, "-ISc", ESCAPES, str(note)), {}, main=True)
        daemon = await daemon_of(note, until)
        spared = processes.run(("sleep", "1000"), {}, spared=True)
        processes.set_kill_deadline(0)  # Long ago.
        assert await program.ended == "killed by SIGKILL"
        assert not lives(daemon)
        assert lives(await spared.pid)
        assert "not started" in await processes.run(("sleep", "1000"), {}).ended
        processes.set_kill_deadline(None)
        assert await processes.call(("true",), {}) == "exit code 0"


async def test_who_does_not_heed_the_stop_signal_is_killed(tmp_path: Path) -> None:
    deaf = ("sh", "-c", "trap '' TERM; echo ready >&2; while :; do sleep 0.01; done")
    async with guarded(tmp_path) as (processes, _):
        program = processes.run(deaf, {}, main=True, stop=(signal.SIGTERM, 50))
        await program.pid
        processes.stop(program)
        assert await program.ended in ("killed by SIGKILL", "killed by SIGTERM")


async def test_a_stop_that_comes_right_after_the_start_is_heard(tmp_path: Path) -> None:
    async with guarded(tmp_path) as (processes, _):
        program = processes.run(("sleep", "1000"), {}, main=True, stop=(signal.SIGTERM, 600_000))
        processes.stop(program)
        assert await program.ended == "killed by SIGTERM"


async def test_a_program_that_is_not_there_ends_like_any_other(tmp_path: Path) -> None:
    async with guarded(tmp_path) as (processes, _):
        assert await processes.call(("/no/such/program",), {}) == "exit code 127"


async def test_the_next_agent_waits_until_the_last_one_s_program_has_ended(
    tmp_path: Path, until: Any, lives: Any
) -> None:
    note = tmp_path / "daemon"
    async with guarded(tmp_path) as (processes, parent):
        processes.set_cleanup_command(("sh", "-c", f"echo done > {tmp_path}/will"), {}, 10_000)
        program = processes.run(
            (sys.executable, "-ISc", ESCAPES, str(note)),
            {},
            main=True,
            stop=(signal.SIGTERM, 1000),
        )
        daemon, pid = await daemon_of(note, until), await program.pid
        hanging = await processes.run(("sleep", "1000"), {}, spared=True).pid
        # As if this agent were gone: its file names a process that does not live.
        (tmp_path / "lock").write_text("1 1")
        processes.close()
        parent.close()
        os.close(await take(tmp_path, 30_000, os.getpid()))
        assert not lives(pid)
        assert not lives(daemon)
        assert not lives(hanging)
        assert (tmp_path / "will").exists()


async def test_a_folder_in_use_by_a_living_agent_is_refused(tmp_path: Path) -> None:
    lock = await take(tmp_path, 0, os.getpid())
    with pytest.raises(StorageError, match=f"process {os.getpid()}"):
        await take(tmp_path, 10_000, os.getpid())
    os.close(lock)


async def test_a_killed_guardian_takes_the_program_with_it_and_is_replaced(
    tmp_path: Path, until: Any, lives: Any
) -> None:
    async with guarded(tmp_path) as (processes, parent):
        note = tmp_path / "runs"
        program = processes.run(("sh", "-c", f"echo > {note}; exec sleep 1000"), {}, main=True)
        pid = await program.pid
        await until(note.exists)
        processes.set_kill_deadline(0)
        assert parent.guardian is not None
        parent.guardian.kill()
        parent.guardian.wait(60)  # Else the next one might be asked for where this one still is.
        assert await program.ended == "its guardian was killed"
        await until(lambda: not lives(pid))
        # The next one was told what still holds.
        assert "not started" in await processes.run(("true",), {}).ended
        processes.set_kill_deadline(None)
        assert await processes.call(("true",), {}) == "exit code 0"


async def test_a_program_is_kept_for_the_next_agent_if_that_knows_how_to_go_on(
    tmp_path: Path, until: Any, lives: Any
) -> None:
    async with guarded(tmp_path) as (processes, parent):
        clock = SystemClock()
        program = processes.run(("sleep", "1000"), {}, main=True)
        hook = processes.run(("sleep", "1000"), {})
        pid, hook_pid = await program.pid, await hook.pid
        processes.set_kill_deadline(clock.member_ms() + 60_000, 5000, 1000)
        processes.set_handoff({"term": 7})
        processes.close()

        heir = GuardianClient(clock, parent.connect)
        held = await heir.open()
        assert held is not None
        assert held.main is not None
        assert held.main.pid.result() == pid
        assert held.state == {"term": 7}
        assert 60_000 < held.until_ms - clock.member_ms() <= 65_000
        await until(lambda: not lives(hook_pid))  # It is begun anew, not gone on with.
        heir.set_handoff(None)
        heir.close()
        await until(lambda: not lives(pid))


async def test_a_program_that_no_agent_comes_for_is_told_to_stop_before_the_fuse_ends_it(
    tmp_path: Path, until: Any, lives: Any
) -> None:
    note = tmp_path / "note"
    deaf = f"trap 'echo told > {note}' TERM; while :; do sleep 0.01; done"
    async with guarded(tmp_path) as (processes, _):
        clock = SystemClock()
        program = processes.run(("sh", "-c", deaf), {}, main=True, stop=(signal.SIGTERM, 60_000))
        pid = await program.pid
        processes.set_kill_deadline(clock.member_ms() + 1500, 5000, 750)
        processes.set_handoff({"term": 7})
        ends_ms = clock.member_ms() + 1500
        processes.close()
        await until(note.exists)
        assert clock.member_ms() < ends_ms
        assert lives(pid)
        await until(lambda: not lives(pid))


async def test_a_parent_that_does_not_read_cannot_block_the_guardian(tmp_path):
    async with guarded(tmp_path) as (processes, _), asyncio.timeout(20):
        program = processes.run(("sleep", "1000"), {}, main=True)
        for renewal in range(1000):  # Each is forwarded to the parent.
            processes.set_kill_deadline(60_000 + renewal)
            await asyncio.sleep(0.002)
        processes.set_kill_deadline(0)
        assert await program.ended == "killed by SIGKILL"


async def test_daemons_are_killed_when_no_descriptor_is_free(tmp_path, until, lives):
    note = tmp_path / "daemon"
    async with guarded(tmp_path) as (processes, _), asyncio.timeout(20):
        program = processes.run((sys.executable, "-ISc", ESCAPES, str(note)), {}, main=True)
        daemon = await daemon_of(note, until)
        resource.prlimit(processes.guardian, resource.RLIMIT_NOFILE, (3, 3))
        os.kill(await program.pid, signal.SIGKILL)
        await program.ended
        survived = lives(daemon)
        if survived:
            os.kill(daemon, signal.SIGKILL)
        assert not survived
        assert program.ended.result() == "killed by SIGKILL"


async def test_a_signal_without_a_name_does_not_crash_the_guardian(tmp_path):
    async with guarded(tmp_path) as (processes, _), asyncio.timeout(10):
        assert await processes.call(("sh", "-c", "kill -40 $$"), {}) == "killed by signal 40"


def test_a_last_packet_is_read_although_its_sender_went_without_reading_all() -> None:
    """Else a guardian that has ended is taken for one that was killed, and its last word with
    it."""
    near, far = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    with near:
        near.send(b"unread")
        far.send(b"done")
        far.close()
        assert receive(near) == (b"done", [])
        assert receive(near) == (b"", [])


async def test_a_demotion_hook_runs_although_its_guardian_is_killed(tmp_path, capfd):
    async with guarded(tmp_path) as (processes, parent):
        parent.guardian.kill()
        parent.guardian.wait(60)
        hook = ("sh", "-c", "echo out; echo err >&2")
        assert await processes.call(hook, {}, spared=True) == "exit code 0"
    output = capfd.readouterr()
    assert "out\n" in output.out
    assert "err\n" in output.err
