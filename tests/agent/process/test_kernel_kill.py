"""The kernel kills the processes of a guardian that is late or dead, and no others."""

import asyncio
import os
import resource
import signal
from contextlib import suppress
from pathlib import Path

import pytest

from coord.agent.process.guardian import GROUPS_MAX
from coord.agent.process.guardian_client import GuardianClient
from tests.support.agent.guardian import guarded
from tests.support.processes import is_alive
from tools.polling import eventually

pytestmark = pytest.mark.slow


@pytest.fixture
def with_worker(tmp_path):
    """Runs a shell that starts a worker. Returns the shell's process and the worker's pid."""
    workers = []

    async def run(processes, then="wait", wrapper=(), **options):
        file = tmp_path / f"worker-{len(workers)}"
        script = ("sh", "-c", f"sleep 1000 & echo $! >&3; {then}")
        command = ("sh", "-c", f'exec "$@" 3> {file}', "sh", *wrapper, *script)
        process = processes.run(command, {}, **options)
        workers.append(int(await eventually(lambda: file.exists() and file.read_text())))
        return process, workers[-1]

    yield run
    for pid in filter(is_alive, workers):
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)


async def ends(pid):
    async with asyncio.timeout(20):
        await eventually(lambda: not is_alive(pid))


def now_ms(processes):
    return processes._clock.member_ms()


@pytest.mark.parametrize("user", ["same", "other"])
async def test_a_stopped_guardian_and_its_program_end_with_the_lease(tmp_path, with_worker, user):
    if user == "other" and os.geteuid():
        pytest.skip("only root can run a program as another user")
    wrapper = ("setpriv", "--reuid=65534") if user == "other" else ()
    async with guarded(tmp_path) as (processes, parent):
        program, worker = await with_worker(processes, wrapper=wrapper, main=True)
        deadline_ms = now_ms(processes) + 2000
        processes.set_kill_deadline(deadline_ms, margin_ms=4000)
        processes.set_handoff({})
        await processes.call(("true",), {})  # The guardian has read the deadline.
        parent.guardian.send_signal(signal.SIGSTOP)
        processes.close()  # Or the agent would kill it.
        try:
            await ends(worker)
            assert deadline_ms + 2000 < now_ms(processes) < deadline_ms + 4000
            await ends(await program.pid)
        finally:
            parent.guardian.kill()


async def test_a_killed_guardian_takes_what_a_hook_has_left_with_it(tmp_path, with_worker):
    async with guarded(tmp_path) as (processes, parent):
        _, worker = await with_worker(processes, main=True)
        hook, left = await with_worker(processes, then="exit")
        await hook.ended
        await processes.call(("true",), {})
        await processes.call(("true",), {})
        assert is_alive(left)
        parent.guardian.kill()
        await ends(worker)
        await ends(left)


@pytest.mark.parametrize("change", ["extended", "cleared", "taken over"])
async def test_a_deadline_that_was_replaced_kills_nothing(tmp_path, with_worker, change):
    async with guarded(tmp_path) as (processes, parent):
        _, worker = await with_worker(processes, main=True)
        guardian, deadline_ms = processes.guardian, now_ms(processes) + 2000
        processes.set_kill_deadline(deadline_ms, margin_ms=400)
        await processes.call(("true",), {})
        if change == "taken over":
            processes.set_handoff({})
            processes.close()
            processes = GuardianClient(processes._clock, parent.connect)
            await processes.open()
        processes.set_kill_deadline(None if change == "cleared" else deadline_ms + 60_000, 400)
        await eventually(lambda: now_ms(processes) > deadline_ms + 800)
        assert is_alive(guardian)
        assert is_alive(worker)
        processes.close()


async def test_a_guardian_that_has_met_the_deadline_finishes_its_cleanup(tmp_path, with_worker):
    async with guarded(tmp_path) as (processes, _):
        program, _ = await with_worker(processes, main=True)
        guardian, cleanup = processes.guardian, f"sleep 2; touch {tmp_path}/demoted"
        processes.set_cleanup_command(("sh", "-c", cleanup), {}, 60_000)
        processes.set_kill_deadline(now_ms(processes) + 200, margin_ms=2000)
        assert (await program.ended).text == "killed by SIGKILL"
        await eventually((tmp_path / "demoted").exists)
        assert is_alive(guardian)


async def test_checks_do_not_use_up_the_descriptors(tmp_path, with_worker):
    def descriptors():
        return len(list(Path(f"/proc/{processes.guardian}/fd").iterdir()))

    async with guarded(tmp_path) as (processes, _):
        await with_worker(processes, main=True)
        await processes.call(("true",), {})
        before = descriptors()
        for _ in range(3):
            await processes.call(("true",), {})
        assert descriptors() == before
        for _ in range(GROUPS_MAX + 5):
            assert (await processes.call(("sh", "-c", "sleep 1000 &"), {})).succeeded
        assert descriptors() <= before + 2 * GROUPS_MAX


async def test_a_guardian_that_gets_no_timer_says_so_and_works(tmp_path, capfd):
    limits = resource.getrlimit(resource.RLIMIT_SIGPENDING)
    resource.setrlimit(resource.RLIMIT_SIGPENDING, (0, limits[1]))
    try:
        async with guarded(tmp_path) as (processes, _):
            program = processes.run(("sleep", "1000"), {}, main=True)
            processes.set_kill_deadline(now_ms(processes) + 200, margin_ms=60_000)
            assert (await program.ended).text == "killed by SIGKILL"
    finally:
        resource.setrlimit(resource.RLIMIT_SIGPENDING, limits)
    assert "cannot create a timer" in capfd.readouterr().err
