"""A cancelled wait for an asyncio subprocess does not end that process."""

import asyncio
from contextlib import suppress
from subprocess import PIPE

import pytest
import uvloop

import coord
import coord.testing
from coord.client.callbacks.processes import descendants, kill_trees
from tests.support.client.programs import Programs
from tools.polling import eventually

pytestmark = pytest.mark.slow


async def swallowed(process):
    with suppress(asyncio.CancelledError):
        await process.wait()


async def in_group(process):
    async with asyncio.TaskGroup() as group:
        group.create_task(process.wait())


KEPT = {
    "wait": lambda process: process.wait(),
    "communicate": lambda process: process.communicate(),
    "read": lambda process: process.stdout.readline(),
    "write": lambda process: process.stdin.write(bytes(1 << 22)) or process.stdin.drain(),
    "gather": lambda process: asyncio.gather(asyncio.sleep(99), process.wait()),
    "wait_for": lambda process: asyncio.wait_for(process.wait(), 99),
    "shield": lambda process: asyncio.shield(process.communicate()),
    "asyncio.wait": lambda process: asyncio.wait([asyncio.create_task(process.wait())]),
    "group": in_group,
    "swallowed": swallowed,
}
RELEASED = {
    "started": lambda process: asyncio.sleep(99),
    "background": lambda process: asyncio.sleep(99, asyncio.create_task(process.wait())),
    "untracked": lambda process: process.wait(),
}


@pytest.fixture
def locks():
    with coord.testing.Locks() as locks:
        yield locks


def start():
    return asyncio.create_subprocess_exec("sleep", "99", stdin=PIPE, stdout=PIPE)


async def end(process):
    process.kill()
    await process.wait()


@pytest.mark.parametrize("run", [asyncio.run, uvloop.run])
def test_a_cancelled_block_waits_only_for_the_command_that_it_awaited(locks, run):
    async def check(name):
        started = asyncio.Future()

        @coord.lock(name, **({"track_work": False} if name == "untracked" else {}))
        async def block():
            started.set_result(await start())
            await (KEPT | RELEASED)[name](started.result())

        task = asyncio.create_task(block())
        process = await started
        try:
            for _ in range(5):
                await asyncio.sleep(0)
            task.cancel()
            await asyncio.wait({task})
            if name in KEPT:
                assert locks.is_held(name), name
            else:
                await eventually(lambda: not locks.is_held(name))
        finally:
            await end(process)
        await eventually(lambda: not locks.is_held(name))

    async def main():
        await asyncio.gather(*map(check, KEPT | RELEASED))

    run(main())


async def test_a_server_and_a_shared_helper_do_not_keep_the_lock(locks):
    async with coord.lock("jobs"):
        server = await start()
        with suppress(TimeoutError):
            await asyncio.wait_for(server.wait(), 0.01)
    assert not locks.is_held("jobs")
    with suppress(TimeoutError):
        async with coord.lock("jobs"), asyncio.timeout(0.01):
            await server.stdout.readline()
    assert not locks.is_held("jobs")
    await end(server)


async def test_the_child_of_a_killed_shell_keeps_the_lock(locks):
    with suppress(TimeoutError):
        async with coord.lock("jobs"):
            shell = await asyncio.create_subprocess_shell("sleep 99; true")
            children = await eventually(lambda: descendants([shell.pid]))
            try:
                await asyncio.wait_for(shell.wait(), 0.01)
            finally:
                await end(shell)
    was_held = locks.is_held("jobs")
    kill_trees(children)
    assert was_held
    await eventually(lambda: not locks.is_held("jobs"))


async def test_a_member_waits_for_the_command_of_its_cancelled_on_promote(caplog):
    started = asyncio.Future()

    async def on_promote(grant):
        started.set_result(await start())
        await started.result().wait()

    with coord.testing.Cluster(nodes=1) as cluster:
        member = coord.Member("payments", "a", endpoints=cluster.endpoints, on_promote=on_promote)
        await member.start()
        process = await started
        closing = asyncio.create_task(member.close())
        await eventually(lambda: closing.done() or f"for process {process.pid}" in caplog.text)
        was_released = closing.done()
        await end(process)
        await closing
    assert not was_released


def test_a_program_that_exits_does_not_leave_its_command_without_the_lock(tmp_path):
    settings = '[[group]]\nname = "jobs"\nslots = 2\nrelease_timeout = "100ms"\n'
    source = """if True:
        import asyncio, sys, coord

        @coord.lock("jobs")
        async def main():
            output = getattr(asyncio.subprocess, sys.argv[2])
            shell = await asyncio.create_subprocess_shell(sys.argv[1], stdout=output, stderr=output)
            await asyncio.wait_for(shell.wait(), 0.01)

        asyncio.run(main())
    """
    with (
        coord.testing.Cluster(nodes=1, settings=settings) as cluster,
        Programs(tmp_path, cluster.endpoints) as programs,
    ):
        blocked = programs.start("-c", source, "yes", "PIPE")
        programs.start("-c", source, "sleep 3; touch done", "DEVNULL").finish(1)
        assert (tmp_path / "done").exists()
        assert "are killed" in blocked.finish(1)
