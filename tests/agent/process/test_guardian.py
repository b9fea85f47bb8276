"""The guardian with real processes: it kills a program and all descendants, however they fork."""

import asyncio
import os
import resource
import signal
import socket
import sys
from pathlib import Path
from typing import Any

import pytest

from coord.agent.process.guardian_client import GuardianClient
from coord.agent.process.linux import receive
from coord.agent.process.state_lock import lock_state_directory
from coord.errors import StorageError
from coord.system import SystemClock
from tests.support.agent.guardian import SLOW_TO_STOP, guarded
from tests.support.cluster.disks import Disks
from tools.polling import eventually

pytestmark = pytest.mark.slow

DAEMONIZES = """
import os, subprocess, sys, time
# A program that double-forks into a new session, like a daemon.
if os.fork() == 0:
    os.setsid()
    if os.fork() == 0:
        open(sys.argv[1], "w").write(str(os.getpid()))
        time.sleep(1000)
    os._exit(0)
time.sleep(1000)
"""


async def daemon_pid(marker: Path) -> int:
    return int(await eventually(lambda: marker.exists() and marker.read_text()))


@pytest.mark.parametrize("wrapper", ["timeout 1000", "setsid"])
async def test_a_killed_hook_ends_with_its_descendants_and_no_others(tmp_path, is_alive, wrapper):
    script = f"{wrapper} sh -c 'echo $$ > {tmp_path}/child; exec sleep 1000'; true"
    async with guarded(tmp_path) as (processes, _):
        processes.run((sys.executable, "-ISc", DAEMONIZES, f"{tmp_path}/daemon"), {}, main=True)
        hook = processes.run(("sh", "-c", script), {})
        child, daemon = await daemon_pid(tmp_path / "child"), await daemon_pid(tmp_path / "daemon")
        processes.stop(hook)
        await hook.ended
        assert not is_alive(child)
        assert is_alive(daemon)


async def test_a_program_counts_as_exited_only_after_its_daemons(
    tmp_path: Path, is_alive: Any
) -> None:
    marker = tmp_path / "daemon"
    async with guarded(tmp_path) as (processes, _):
        program = processes.run((sys.executable, "-ISc", DAEMONIZES, str(marker)), {}, main=True)
        daemon = await daemon_pid(marker)
        os.kill(await program.pid, signal.SIGKILL)
        assert (await program.ended).text == "killed by SIGKILL"
        assert not is_alive(daemon)


@pytest.mark.parametrize(
    "script",
    [
        '"$@"; true',
        'setsid "$@" & wait',
        '(setsid "$@" &); sleep 1000',
        """setsid sh -c 'setsid "$@" & wait' sh "$@" & wait""",
    ],
    ids=["child", "own session", "daemon", "nested sessions"],
)
async def test_every_process_gets_the_stop_signal_once_and_time_to_stop(
    tmp_path: Path, script: str
) -> None:
    marker = tmp_path / "marker"
    command = ("sh", "-c", script, "sh", sys.executable, "-ISc", SLOW_TO_STOP, str(marker))
    async with guarded(tmp_path) as (processes, _):
        program = processes.run(command, {}, main=True, stop=(signal.SIGTERM, 60_000), tree=True)
        await eventually(marker.exists)
        processes.stop(program)
        assert (await program.ended).text == "killed by SIGTERM"
        assert marker.read_text() == "stopped after 1 signal"


async def test_a_program_inherits_no_socket_of_the_guardian(tmp_path: Path) -> None:
    """It would keep the agent's connection open after the guardian has died."""
    listing = tmp_path / "descriptors"
    async with guarded(tmp_path) as (processes, _):
        script = 'exec ls -l /proc/self/fd > "$0" 2>&1'
        await processes.run(("sh", "-c", script, str(listing)), {}, main=True).ended
    assert str(listing) in listing.read_text()
    assert "socket:" not in listing.read_text()


async def test_a_hung_agent_is_killed_only_while_there_is_time_to_replace_it(
    tmp_path: Path, is_alive: Any
) -> None:
    clock = SystemClock()
    async with guarded(tmp_path) as (processes, _):
        agents = [await asyncio.create_subprocess_exec("sleep", "1000") for _ in range(2)]
        program = processes.run(("sleep", "1000"), {}, main=True)
        # The deadline is 30 s away, within the grace period, and the agent has not begun a stop.
        processes.set_handoff({"agent": agents[0].pid})
        processes.set_kill_deadline(clock.member_ms() + 30_000, grace_ms=60_000)
        assert await agents[0].wait() == -signal.SIGKILL
        # After the deadline, only the program is killed.
        processes.set_kill_deadline(0, grace_ms=60_000)  # Long ago.
        processes.set_handoff({"agent": agents[1].pid})
        assert (await program.ended).text == "killed by SIGKILL"
        assert is_alive(agents[1].pid)
        agents[1].kill()
        await agents[1].wait()


async def test_the_kill_deadline_kills_everything_and_prevents_new_starts(
    tmp_path: Path, is_alive: Any
) -> None:
    marker = tmp_path / "daemon"
    async with guarded(tmp_path) as (processes, _):
        program = processes.run((sys.executable, "-ISc", DAEMONIZES, str(marker)), {}, main=True)
        daemon = await daemon_pid(marker)
        spared = processes.run(("sleep", "1000"), {}, spared=True)
        processes.set_kill_deadline(0)  # Long ago.
        assert (await program.ended).text == "killed by SIGKILL"
        assert not is_alive(daemon)
        assert is_alive(await spared.pid)
        assert "not started" in (await processes.run(("sleep", "1000"), {}).ended).text
        processes.set_kill_deadline(None)
        assert (await processes.call(("true",), {})).succeeded


async def test_a_program_that_ignores_the_stop_signal_is_killed(tmp_path: Path) -> None:
    ignores_term = ("sh", "-c", "trap '' TERM; echo ready >&2; while :; do sleep 0.01; done")
    async with guarded(tmp_path) as (processes, _):
        program = processes.run(ignores_term, {}, main=True, stop=(signal.SIGTERM, 50))
        await program.pid
        processes.stop(program)
        assert (await program.ended).text in ("killed by SIGKILL", "killed by SIGTERM")


async def test_a_stop_right_after_the_start_is_delivered(tmp_path: Path) -> None:
    async with guarded(tmp_path) as (processes, _):
        program = processes.run(("sleep", "1000"), {}, main=True, stop=(signal.SIGTERM, 600_000))
        processes.stop(program)
        assert (await program.ended).text == "killed by SIGTERM"


async def test_a_missing_program_exits_with_127(tmp_path: Path) -> None:
    async with guarded(tmp_path) as (processes, _):
        assert (await processes.call(("/no/such/program",), {})).text == "exit code 127"


async def test_the_next_agent_waits_for_the_previous_program_to_exit(
    tmp_path: Path, is_alive: Any
) -> None:
    marker = tmp_path / "daemon"
    async with guarded(tmp_path) as (processes, parent):
        processes.set_cleanup_command(("sh", "-c", f"echo done > {tmp_path}/cleanup"), {}, 10_000)
        program = processes.run(
            (sys.executable, "-ISc", DAEMONIZES, str(marker)),
            {},
            main=True,
            stop=(signal.SIGTERM, 1000),
        )
        daemon, pid = await daemon_pid(marker), await program.pid
        hanging = await processes.run(("sleep", "1000"), {}, spared=True).pid
        # Simulate this agent's death: the lock file names a process that does not exist.
        (tmp_path / "lock").write_text("1 1")
        processes.close()
        parent.close()
        os.close(await lock_state_directory(tmp_path, 30_000, os.getpid()))
        assert not is_alive(pid)
        assert not is_alive(daemon)
        assert not is_alive(hanging)
        assert (tmp_path / "cleanup").exists()


async def test_a_state_directory_in_use_is_refused(tmp_path: Path) -> None:
    lock = await lock_state_directory(tmp_path, 0, os.getpid())
    with pytest.raises(StorageError, match=f"process {os.getpid()}"):
        await lock_state_directory(tmp_path, 10_000, os.getpid())
    os.close(lock)


async def test_a_killed_guardian_takes_the_program_with_it_and_is_replaced(
    tmp_path: Path, is_alive: Any
) -> None:
    async with guarded(tmp_path) as (processes, parent):
        marker = tmp_path / "runs"
        program = processes.run(("sh", "-c", f"echo > {marker}; exec sleep 1000"), {}, main=True)
        pid = await program.pid
        await eventually(marker.exists)
        assert parent.guardian is not None
        parent.guardian.kill()  # First, or it might act on the deadline before it dies.
        processes.set_kill_deadline(0)
        parent.guardian.wait(60)  # Otherwise `connect` might reuse the dying guardian.
        assert (await program.ended).text == "its guardian was killed"
        await eventually(lambda: not is_alive(pid))
        # The kill deadline was replayed to the new guardian.
        assert "not started" in (await processes.run(("true",), {}).ended).text
        processes.set_kill_deadline(None)
        assert (await processes.call(("true",), {})).succeeded


async def test_a_program_keeps_running_for_the_next_agent_if_there_is_handoff_state(
    tmp_path: Path, is_alive: Any
) -> None:
    async with guarded(tmp_path) as (processes, parent):
        clock = SystemClock()
        program = processes.run(("sleep", "1000"), {}, main=True)
        hook = processes.run(("sleep", "1000"), {})
        pid, hook_pid = await program.pid, await hook.pid
        processes.set_kill_deadline(clock.member_ms() + 60_000, 5000, 1000)
        processes.set_handoff({"term": 7})
        processes.close()

        successor = GuardianClient(clock, parent.connect)
        handoff = await successor.open()
        assert handoff is not None
        assert handoff.main is not None
        assert handoff.main.pid.result() == pid
        assert handoff.state == {"term": 7}
        assert 60_000 < handoff.until_ms - clock.member_ms() <= 65_000
        await eventually(lambda: not is_alive(hook_pid))  # The next agent runs hooks again.
        successor.set_handoff(None)
        successor.close()
        await eventually(lambda: not is_alive(pid))


async def test_without_an_agent_the_program_gets_the_stop_signal_before_the_kill_deadline(
    tmp_path: Path,
) -> None:
    marker = tmp_path / "marker"
    command = (sys.executable, "-ISc", SLOW_TO_STOP, str(marker))
    async with guarded(tmp_path) as (processes, _):
        processes.run(command, {}, main=True, stop=(signal.SIGTERM, 60_000))
        await eventually(marker.exists)
        processes.set_kill_deadline(SystemClock().member_ms() + 60_000, 5000, 59_500)
        processes.set_handoff({"term": 7})
        processes.close()
        assert await eventually(marker.read_text) == "stopped after 1 signal"


async def test_a_parent_that_does_not_read_cannot_block_the_guardian(tmp_path):
    async with guarded(tmp_path) as (processes, _), asyncio.timeout(20):
        program = processes.run(("sleep", "1000"), {}, main=True)
        for renewal in range(1000):  # Each is forwarded to the parent.
            processes.set_kill_deadline(60_000 + renewal)
            await asyncio.sleep(0.002)
        processes.set_kill_deadline(0)
        assert (await program.ended).text == "killed by SIGKILL"


async def test_daemons_are_killed_when_no_descriptor_is_free(tmp_path, is_alive):
    marker = tmp_path / "daemon"
    async with guarded(tmp_path) as (processes, _), asyncio.timeout(20):
        program = processes.run((sys.executable, "-ISc", DAEMONIZES, str(marker)), {}, main=True)
        daemon = await daemon_pid(marker)
        resource.prlimit(processes.guardian, resource.RLIMIT_NOFILE, (3, 3))
        os.kill(await program.pid, signal.SIGKILL)
        await program.ended
        survived = is_alive(daemon)
        if survived:
            os.kill(daemon, signal.SIGKILL)
        assert not survived
        assert program.ended.result().text == "killed by SIGKILL"


async def test_a_check_is_not_started_when_no_descriptor_is_free(tmp_path):
    async with guarded(tmp_path) as (processes, _), asyncio.timeout(20):
        assert (await processes.call(("/missing",), {})).was_started
        resource.prlimit(processes.guardian, resource.RLIMIT_NOFILE, (3, 3))
        assert not (await processes.call(("true",), {})).was_started


async def test_a_signal_without_a_name_does_not_crash_the_guardian(tmp_path):
    async with guarded(tmp_path) as (processes, _), asyncio.timeout(10):
        assert (await processes.call(("sh", "-c", "kill -40 $$"), {})).text == "killed by signal 40"


def test_the_last_packet_is_read_although_its_sender_closed_with_unread_data() -> None:
    """Otherwise a guardian that exited normally would count as killed, and its exit report would be
    lost."""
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
        assert (await processes.call(hook, {}, spared=True)).succeeded
    output = capfd.readouterr()
    assert "output: out\n" in output.out
    assert "output: err\n" in output.err


async def test_the_next_agent_gets_the_certificates_of_a_full_group(tmp_path: Path) -> None:
    state = {"peers": ["ab" * 2048] * 16}
    async with guarded(tmp_path) as (processes, parent):
        processes.set_handoff(state)
        processes.close()
        successor = GuardianClient(SystemClock(), parent.connect)
        handoff = await successor.open()
        successor.close()
    assert handoff is not None
    assert handoff.state == state


async def test_a_running_guardian_makes_no_file_call(tmp_path, monkeypatch, is_alive):
    disks = Disks(tmp_path / "disks")
    monkeypatch.setenv("PYTHONPATH", disks.variables["PYTHONPATH"])
    async with guarded(tmp_path) as (processes, _):
        disks.record_calls()
        command = (sys.executable, "-ISc", DAEMONIZES, f"{tmp_path}/daemon")
        program = processes.run(command, {}, main=True)
        daemon = await daemon_pid(tmp_path / "daemon")
        await processes.call(("/bin/echo", "a hook"), {})
        processes.set_kill_deadline(SystemClock().member_ms() + 100)
        await program.ended
        assert not is_alive(daemon)
        assert not disks.calls_on_loops()
