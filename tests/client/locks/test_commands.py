"""A cancelled wait for an asyncio subprocess does not end that process."""

import asyncio
from contextlib import suppress
from itertools import starmap
from subprocess import PIPE

import anyio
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


async def with_cleanup(awaitable):
    try:
        await awaitable
    finally:
        await asyncio.sleep(0.01)


async def in_generator(process):
    async def results():
        yield await asyncio.gather(asyncio.sleep(99), process.wait())

    await anext(results())


async def with_monitor(process):
    monitor = asyncio.create_task(process.wait())
    try:
        await asyncio.sleep(99)
    finally:
        monitor.cancel()
        await asyncio.wait({monitor})


KEPT = {
    "wait": lambda process: process.wait(),
    "communicate": lambda process: process.communicate(),
    "gather": lambda process: asyncio.gather(asyncio.sleep(99), process.wait()),
    "wait_for": lambda process: asyncio.wait_for(process.wait(), 99),
    "shield": lambda process: asyncio.shield(process.communicate()),
    "asyncio.wait": lambda process: asyncio.wait([asyncio.create_task(process.wait())]),
    "group": in_group,
    "swallowed": swallowed,
    "slow cleanup": lambda process: with_cleanup(
        asyncio.gather(asyncio.sleep(99), process.communicate())
    ),
    "generator": in_generator,
}
PIPES = {
    "read": lambda process: process.stdout.readline(),
    "write": lambda process: process.stdin.write(bytes(1 << 22)) or process.stdin.drain(),
}
RELEASED = PIPES | {
    "started": lambda process: asyncio.sleep(99),
    "background": lambda process: asyncio.sleep(99, asyncio.create_task(process.wait())),
    "monitor": with_monitor,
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


TIMEOUT_S = 1
"""The wait has to begin before this ends."""


async def with_timeout(awaitable):
    async with asyncio.timeout(TIMEOUT_S):
        await awaitable


async def with_anyio(awaitable):
    with anyio.fail_after(TIMEOUT_S):
        await awaitable


TIMEOUTS = {
    "wait_for": lambda awaitable: asyncio.wait_for(awaitable, TIMEOUT_S),
    "timeout": with_timeout,
    "anyio": with_anyio,
}
WAITS = {name: wait for name, wait in KEPT.items() if name != "swallowed"}


async def fail():
    int("a port")


async def be_cancelled():
    asyncio.current_task().cancel()
    await asyncio.sleep(99)


async def unhandled(timed):
    await timed


async def replaced(timed):
    try:
        await timed
    except TimeoutError:
        await asyncio.sleep(0)
        raise ValueError("too slow") from None


def handled(then, *, in_handler=False):
    async def check(timed):
        try:
            await timed
        except TimeoutError:
            if in_handler:
                await then()
        await then()

    return check


ENDINGS = {
    "unhandled": (True, unhandled),
    "replaced": (True, replaced),
    "success": (False, handled(lambda: asyncio.sleep(0))),
    "error": (False, handled(fail)),
    "error in the handler": (False, handled(fail, in_handler=True)),
    "cancellation": (False, handled(be_cancelled)),
    "cancellation in the handler": (False, handled(be_cancelled, in_handler=True)),
    "another timeout": (False, handled(lambda: asyncio.wait_for(asyncio.sleep(99), 0.01))),
}


@pytest.mark.parametrize("ending", ENDINGS)
async def test_only_a_timeout_that_ends_the_block_keeps_the_lock(locks, ending):
    keeps, finish = ENDINGS[ending]

    async def check(timeout, wait, process):
        name = f"{timeout}-{wait}".replace(" ", "-")

        @coord.lock(name)
        async def block():
            await finish(TIMEOUTS[timeout](WAITS[wait](process)))

        try:
            await asyncio.gather(block(), return_exceptions=True)
            if keeps:
                assert locks.is_held(name), name
            else:
                await eventually(lambda: not locks.is_held(name))
        finally:
            await end(process)

    cases = [(timeout, wait, await start()) for timeout in TIMEOUTS for wait in WAITS]
    await asyncio.gather(*starmap(check, cases))


@pytest.mark.parametrize("timeout", TIMEOUTS)
async def test_a_timeout_that_a_task_of_the_block_has_handled_does_not_count(locks, timeout):
    async def start_server():
        with suppress(TimeoutError):
            await TIMEOUTS[timeout](server.wait())
        task.cancel()
        await asyncio.sleep(99)

    @coord.lock("jobs")
    async def block():
        await asyncio.gather(start_server())

    server = await start()
    try:
        await asyncio.wait({task := asyncio.create_task(block())})
        await eventually(lambda: not locks.is_held("jobs"))
    finally:
        await end(server)


@pytest.mark.parametrize("pipe", PIPES)
@pytest.mark.parametrize("wrap", [lambda wait: wait, asyncio.gather, asyncio.shield])
async def test_a_pipe_counts_if_coord_cancels_the_block(locks, pipe, wrap):
    with suppress(coord.errors.LockLost):
        async with coord.lock("jobs") as grant:
            process = await start()
            asyncio.get_running_loop().call_later(0.01, locks.lose, "jobs")
            await wrap(PIPES[pipe](process))
    awaited = [one.pid for one in grant._use.processes()]
    await end(process)
    assert awaited == [process.pid]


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
