"""coord.lock and coord.sync.lock, with a real node."""

import asyncio
import contextvars
import gc
import os
import pickle
import re
import signal
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import anyio.to_thread
import pytest
import uvloop

import coord
import coord.testing
from coord.client.callbacks import processes
from coord.client.locks.connections import IDLE_MAX, connections
from coord.client.locks.use import LockUse
from coord.errors import InvalidArgument, LockLost, LockTimeout, NotFound, Unavailable
from tests.support.client.programs import Programs
from tools.polling import eventually, wait_for

pytestmark = pytest.mark.slow

SETTINGS = """
[timing]
lease_default = "60s"

[[group]]
name = "jobs"
lease = "60s"

[[group]]
name = "pair"
lease = "60s"
slots = 2

[[group]]
name = "short"
lease = "2s"
slots = 3

[[group]]
name = "doomed"
release_timeout = "100ms"

[[group]]
name = "hasty"
release_timeout = "100ms"

[[group]]
name = "impatient"
lease = "10s"
release_timeout = "1s"
"""
"""With a lease of a minute, a session that was left behind fails the next use."""
COORDCTL = Path(sys.executable).with_name("coordctl")


@pytest.fixture(scope="module")
def running():
    with coord.testing.Cluster(nodes=1, groups=[], settings=SETTINGS) as cluster:
        yield cluster


@pytest.fixture(autouse=True)
def cluster(running, monkeypatch):
    monkeypatch.setenv("COORD_ENDPOINTS", ",".join(running.endpoints))
    return running


@pytest.fixture
def programs(cluster, tmp_path):
    with Programs(tmp_path, cluster.endpoints) as programs:
        yield programs


@contextmanager
def frozen(cluster):
    process = cluster._local.nodes["n1"].process
    os.kill(process.pid, signal.SIGSTOP)
    try:
        yield
    finally:
        os.kill(process.pid, signal.SIGCONT)


def coordctl(*arguments):
    return subprocess.run([COORDCTL, *arguments], capture_output=True, text=True, timeout=60)


def sessions(group="jobs"):
    with coord.sync.Client() as client:
        return [one for one in client.members(group) if one.state == "live"]


def use(group="jobs", **options):
    with coord.sync.lock(group, **options) as grant:
        return grant.term


def elsewhere(function, *args, **keywords):
    with ThreadPoolExecutor(1) as pool:
        return pool.submit(function, *args, **keywords).result()


def test_threads_and_event_loops_that_share_one_lock_object_take_turns():
    blocking, awaited, events = coord.sync.lock("jobs"), coord.lock("jobs"), []

    def in_thread():
        for _ in range(4):
            with blocking as grant:
                events.append(grant.term)
                time.sleep(0.002)
                events.append(grant.term)

    async def in_task():
        async with awaited as grant:
            events.append(grant.term)
            await asyncio.sleep(0.002)
            events.append(grant.term)

    async def in_loop():
        await asyncio.gather(*(in_task() for _ in range(4)))

    with ThreadPoolExecutor(4) as pool:
        jobs = [pool.submit(in_thread) for _ in range(2)]
        jobs += [pool.submit(asyncio.run, in_loop()) for _ in range(2)]
    assert [job.result() for job in jobs] == [None] * 4
    assert events == sorted([*set(events)] * 2)
    assert len(events) == 32


@pytest.mark.parametrize("timeout_ms", [0, 50])
def test_a_held_lock_raises_an_error_that_names_the_holder(timeout_ms):
    with coord.sync.lock("jobs", timeout_ms=timeout_ms):
        (holder,) = sessions()
        with pytest.raises(LockTimeout, match=f"held by {holder.member}") as raised:
            elsewhere(use, timeout_ms=timeout_ms)
        assert sessions() == [holder]
    assert isinstance(raised.value, TimeoutError)
    copy = pickle.loads(pickle.dumps(raised.value))  # As Celery does with a task's error.
    assert (str(copy), copy.facts["holder"]) == (str(raised.value), holder.member)


@pytest.mark.parametrize("timeout_ms", [0, 1])
def test_a_free_lock_is_acquired_from_slow_nodes(cluster, timeout_ms):
    with ThreadPoolExecutor(1) as pool:
        with frozen(cluster):
            result = pool.submit(use, timeout_ms=timeout_ms, open_timeout_ms=60_000)
            time.sleep(0.2)
        assert result.result() > 0


def test_silent_nodes_are_no_timeout(cluster):
    use()
    with frozen(cluster), pytest.raises(Unavailable) as raised:
        use("short", timeout_ms=100, open_timeout_ms=100)
    assert not isinstance(raised.value, TimeoutError)


def test_the_examples_of_the_guide(programs):
    guide = (Path(__file__).parents[3] / "docs/how-to/lock.md").read_text()
    examples = re.findall(r"^```python\n(.*?)^```", guide.replace("reports", "jobs"), re.M | re.S)
    prelude = "customers = ['ann']\ndef send_report(*arguments): print('sent', len(arguments))\n"
    assert programs.start("-c", prelude + "".join(examples)).finish() == "sent 1\nsent 2\n"
    with coord.sync.lock("jobs"):
        skipped = programs.start("-c", examples[0]).finish()
    assert skipped.startswith("skipped: the lock 'jobs' is held by lock-")


def test_the_grant_is_a_grant():
    with coord.sync.lock("jobs") as grant, coord.sync.Client() as client:
        plain = coord.Grant("jobs", 0, grant.term)
        assert isinstance(grant, coord.Grant)
        assert {plain, grant, pickle.loads(pickle.dumps(grant))} == {plain}
        assert client.check_term("jobs", grant.term)
        assert grant.is_held()
        assert not grant.stop.is_set()
    assert not grant.is_held()


def test_a_group_admits_one_holder_for_each_slot():
    with coord.sync.lock("pair") as first, coord.sync.lock("pair") as second:
        assert {first.slot, second.slot} == {0, 1}
        with pytest.raises(LockTimeout):
            elsewhere(use, "pair", timeout_ms=0)


def test_the_command_and_the_sdk_exclude_each_other():
    with coord.sync.lock("jobs"):
        assert coordctl("lock", "jobs", "--no-wait", "--", "true").returncode == 75
    inner = "import coord.sync\nwith coord.sync.lock('jobs', timeout_ms=0): pass"
    assert "LockTimeout" in coordctl("lock", "jobs", "--", sys.executable, "-c", inner).stderr


def test_bad_arguments_say_what_to_do():
    with pytest.raises(NotFound, match="coordctl group create missing"):
        use("missing")
    for timeout_ms in (-1, "5s", True, float("nan")):
        with pytest.raises(InvalidArgument, match="timeout_ms"):
            coord.lock("jobs", timeout_ms=timeout_ms)
    with pytest.raises(TypeError, match="'timeout'"):
        coord.sync.lock("jobs", timeout=5)


async def test_nesting_raises_but_a_task_of_the_holder_may_wait():
    async def nested():
        async with coord.lock("jobs") as grant:
            return grant.term

    with coord.sync.lock("jobs"), pytest.raises(LockTimeout, match="twice"):
        use()
    async with coord.lock("jobs") as grant:
        with pytest.raises(LockTimeout, match="twice"):
            await nested()
        task = asyncio.create_task(nested())
        await eventually(lambda: len(sessions()) == 2)
    assert await task > grant.term


def test_a_block_may_end_in_another_thread():
    lock = coord.sync.lock("jobs")
    elsewhere(lock.__enter__)
    lock.__exit__(None, None, None)
    assert use(timeout_ms=30_000)


def test_a_lock_that_nothing_can_release_any_more_is_released():
    grant = coord.sync.lock("jobs").__enter__()
    gc.collect()
    assert grant.is_held()
    del grant
    gc.collect()
    assert use(timeout_ms=30_000)


async def test_a_cancellation_at_any_point_leaves_no_session():
    async def hold():
        async with coord.lock("jobs"):
            await asyncio.sleep(0)

    began = time.monotonic()
    await hold()
    took_s = time.monotonic() - began
    for step in range(30):
        task = asyncio.create_task(hold())
        await asyncio.sleep(took_s * step / 25)
        for _ in range(1 + step % 2):
            task.cancel()
            await asyncio.sleep(0)
        await asyncio.wait({task})
    await eventually(lambda: not sessions(), timeout_s=30)
    async with coord.lock("jobs", timeout_ms=0):
        waiter = asyncio.create_task(hold())
        await eventually(lambda: len(sessions()) == 2)
        waiter.cancel()
        await asyncio.wait({waiter})
        await eventually(lambda: len(sessions()) == 1, timeout_s=30)


def test_ctrl_c_ends_a_wait_and_a_block(programs):
    source = "import coord.sync, time\nwith coord.sync.lock('jobs'): print('in'); time.sleep(99)"
    holder = programs.start("-c", source)
    holder.expect("in\n")
    waiter = programs.start("-c", source)
    wait_for(lambda: len(sessions()) == 2)
    for program, left in ((waiter, 1), (holder, 0)):
        program.process.send_signal(signal.SIGINT)
        program.finish(-signal.SIGINT)
        wait_for(lambda left=left: len(sessions()) == left, timeout_s=30)


async def test_blocks_learn_of_a_lost_lease(cluster):
    """One outage serves all three."""
    entered, failure = asyncio.Semaphore(0), ValueError("the block's own")

    async def sleep():
        async with coord.lock("short"):
            entered.release()
            await asyncio.Event().wait()

    def block(loop, error):
        with coord.sync.lock("short") as grant:
            loop.call_soon_threadsafe(entered.release)
            assert grant.stop.wait(60)
            wait_for(lambda: not grant.is_held())
            if error:
                raise error

    loop = asyncio.get_running_loop()
    jobs = (sleep(), *(asyncio.to_thread(block, loop, error) for error in (None, failure)))
    tasks = [asyncio.create_task(job) for job in jobs]
    for _ in tasks:
        await entered.acquire()
    with frozen(cluster):
        cancelled, returned, raised = await asyncio.gather(*tasks, return_exceptions=True)
    assert (type(cancelled), type(returned), raised) == (LockLost, LockLost, failure)
    assert "cancelled" in str(cancelled)
    assert tasks[0].cancelling() == 0
    assert "another holder may have worked" in str(returned)
    assert "another holder may have worked" in failure.__notes__[0]


async def test_a_block_does_not_begin_if_the_lock_was_lost_while_its_loop_was_busy(
    programs, caplog
):
    began = []

    async def hold():
        async with coord.lock("jobs", end_stuck_callbacks=False) as grant:
            began.append(grant)

    task = asyncio.create_task(hold())
    await asyncio.sleep(0)
    (holder,) = wait_for(sessions)
    programs.start(COORDCTL, "member", "remove", "jobs", holder.member)
    wait_for(lambda: "must end" in caplog.text)
    with pytest.raises(LockLost):
        await task
    assert not began
    assert use(timeout_ms=30_000)


def test_a_release_outlasts_a_brief_outage(cluster):
    with coord.sync.lock("jobs"):
        cluster.kill("n1")
    cluster.start("n1")
    assert use(timeout_ms=30_000)


def test_a_process_may_fork_while_a_release_is_unconfirmed(cluster, programs):
    program = programs.script(f"""
        import os, signal, coord.sync

        with coord.sync.lock("short"):
            os.kill({cluster._local.nodes["n1"].process.pid}, signal.SIGKILL)
        if os.fork() == 0:
            print("forked")
            with coord.sync.lock("jobs"):
                print("child")
        else:
            os.wait()
    """)
    try:
        program.expect("forked")
    finally:
        cluster.kill("n1")
        cluster.start("n1")
    assert "child\n" in program.finish()
    wait_for(lambda: not sessions("short"))


def test_a_wait_ends_when_its_group_is_deleted():
    assert coordctl("group", "create", "passing").returncode == 0
    with ThreadPoolExecutor(2) as pool:
        with coord.sync.lock("passing") as grant:
            waiter = pool.submit(use, "passing", timeout_ms=30_000)
            wait_for(lambda: len(sessions("passing")) == 2)
            pool.submit(coordctl, "group", "delete", "passing")
            assert grant.stop.wait(30)
        with pytest.raises(NotFound):
            waiter.result()


def test_a_switchover_waits_for_the_block():
    with ThreadPoolExecutor(2) as pool:
        with coord.sync.lock("jobs") as grant:
            waiter = pool.submit(use)
            wait_for(lambda: len(sessions()) == 2)
            pool.submit(coordctl, "switchover", "jobs")
            assert grant.stop.wait(60)
            assert not grant.is_held()
            time.sleep(0.3)
            assert not waiter.done()
        assert waiter.result() > grant.term


async def test_a_switchover_cancels_a_block_only_after_the_release_timeout():
    with pytest.raises(LockLost, match="cancelled"):  # noqa: PT012
        async with coord.lock("impatient", end_stuck_callbacks=False) as grant:
            waiter = asyncio.create_task(asyncio.to_thread(use, "impatient"))
            await eventually(lambda: len(sessions("impatient")) == 2)
            moving = asyncio.create_task(asyncio.to_thread(coordctl, "switchover", "impatient"))
            await grant.stop.wait()
            await asyncio.sleep(0.01)
            overlapped = waiter.done()
            await asyncio.Event().wait()
    assert not overlapped
    assert await waiter > grant.term
    await moving


def test_a_block_that_ignores_a_switchover_ends_the_process(programs):
    source = (
        "import coord.sync, time\nwith coord.sync.lock('impatient'): print('in'); time.sleep(99)"
    )
    holder = programs.start("-c", source)
    holder.expect("in\n")
    programs.start("-c", source)
    wait_for(lambda: len(sessions("impatient")) == 2)
    programs.start(COORDCTL, "switchover", "impatient")
    assert "the block that holds the lock 'impatient' did not stop" in holder.finish(70)


def test_workers_that_are_forked_between_uses_compete(programs):
    program = programs.script("""
        import multiprocessing, os, sys, coord.sync

        def use(_):
            with coord.sync.lock("jobs") as grant:
                return grant.term

        with coord.sync.lock("jobs") as kept:
            pass
        with multiprocessing.get_context("fork").Pool(2) as pool:
            print("terms", len({use(0), *pool.map(use, range(6))}))
        with coord.sync.lock("jobs") as grant:
            if (child := os.fork()) == 0:
                print("child", grant.is_held())
                sys.exit()
            os.waitpid(child, 0)
            with coord.sync.Client() as client:
                print("parent", grant.is_held(), client.check_term("jobs", grant.term))
    """)
    assert program.finish().splitlines() == ["terms 7", "child False", "parent True True"]


def test_uses_share_one_stream_and_leave_nothing_behind():
    def measure():
        gc.collect()
        kept = sum(isinstance(one, LockUse) for one in gc.get_objects())
        streams = [stream for one in connections._open for stream in one._streams.values()]
        routes = sum(len(one._by_session) + len(one._by_request_id) for one in streams)
        return kept, streams, routes, threading.active_count()

    use()
    kept, streams, _, threads = measure()
    for _ in range(50):
        use()
    now_kept, now_streams, routes, now_threads = measure()
    assert (now_streams, routes) == (streams, 0)
    assert now_kept < kept + 10  # A few recent ones may still be referred to.
    assert now_threads <= threads
    for _ in range(2 * IDLE_MAX):
        use(token=lambda: "a-new-function-each-time")
    assert len(connections._open) == IDLE_MAX


async def test_a_lock_decorates_functions(cluster, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setenv("COORD_CLUSTER", "other")  # A module may be imported before its settings.
        patch.delenv("COORD_ENDPOINTS")
        shared = coord.sync.lock("jobs")

        @coord.sync.lock("jobs")
        def blocking(divisor):
            return len(sessions()) / divisor

        @coord.lock("jobs")
        async def awaited(divisor):
            await asyncio.sleep(0)
            return len(sessions()) / divisor

    with shared as grant:
        assert grant.is_held()
    assert (blocking(1), await awaited(divisor=2), blocking.__name__) == (1, 0.5, "blocking")
    with pytest.raises(ZeroDivisionError):
        blocking(0)
    await eventually(lambda: not sessions(), timeout_s=30)
    for lock, function in (
        (coord.lock, blocking),
        (coord.sync.lock, awaited),
        (coord.sync.lock, lambda: (yield)),
        (coord.sync.lock, contextmanager(lambda: (yield))),
    ):
        with pytest.raises(InvalidArgument, match="cannot decorate"):
            lock("jobs")(function)
    with pytest.raises(InvalidArgument, match="outside the lock"):
        coord.sync.lock("jobs")(lambda: awaited(1))()


def test_a_minimum_hold_outlasts_the_command():
    assert coordctl("lock", "cron", "--create", "--min-hold", "1h", "--", "true").returncode == 0
    with pytest.raises(LockTimeout, match="minimum hold of 3600000 ms"):
        use("cron", create=True, timeout_ms=0)
    with pytest.raises(LockTimeout, match="minimum hold"):
        use("cron", create=True, timeout_ms=1)
    assert use(min_hold_ms=100) < use(timeout_ms=30_000)
    for bad in (-1, "1m", 1 << 40):
        with pytest.raises(InvalidArgument, match="min_hold_ms"):
            coord.lock("jobs", min_hold_ms=bad)


def test_a_nested_command_says_so(programs):
    inner = (COORDCTL, "lock", "jobs", "--", "true")
    nested = coordctl("lock", "jobs", "--", COORDCTL, "lock", "pair", "--", *inner)
    assert (nested.returncode, "nested" in nested.stderr) == (75, True)
    source = "import coord.sync\nwith coord.sync.lock('jobs'): pass"
    assert "taken twice" in coordctl("lock", "jobs", "--", sys.executable, "-c", source).stderr
    with coord.sync.lock("jobs"):
        child = programs.start(*inner)
        child.expect("deadlock")
    child.finish()


async def test_a_cancelled_block_keeps_the_lock_until_its_job_has_ended(caplog):
    began, finish = threading.Event(), threading.Event()

    @coord.lock("hasty")
    async def export():
        await asyncio.to_thread(lambda: began.set() or finish.wait(60))

    task = asyncio.create_task(export())
    await eventually(began.is_set)
    task.cancel()
    await asyncio.wait({task})
    held = sessions("hasty")
    finish.set()
    assert held
    await eventually(lambda: "waits for the job" in caplog.text)
    assert re.search(r"waits for the job .*test_locks.py:\d+.*track_work=False", caplog.text)
    assert use("hasty", timeout_ms=30_000)


@pytest.mark.parametrize("track_work", [True, False])
def test_the_release_waits_for_a_thread_that_a_job_of_the_block_started(track_work):
    finish = threading.Event()
    with coord.sync.lock("jobs", track_work=track_work):
        elsewhere(lambda: threading.Thread(target=finish.wait, args=[60], daemon=False).start())
    held = bool(sessions())
    finish.set()
    assert held == track_work
    assert use(timeout_ms=30_000)


async def test_a_task_of_the_block_is_cancelled_only_if_the_lock_is_taken_away(programs, caplog):
    async with coord.lock("hasty", track_work=True):
        helper = asyncio.create_task(asyncio.sleep(99))
    assert sessions("hasty")
    await eventually(lambda: "waits for the task sleep" in caplog.text)
    async with coord.lock("jobs", track_work=True) as grant:
        worker = asyncio.create_task(asyncio.sleep(99))
        remove = (COORDCTL, "member", "remove", "jobs", sessions()[0].member)
        contextvars.Context().run(programs.start, *remove)
        await grant.stop.wait()
    await eventually(lambda: not sessions())
    assert worker.cancelled()
    assert helper.cancel()
    await eventually(lambda: not sessions("hasty"))


@pytest.mark.parametrize("kind", ["thread", "queued job", "beside a waiter"])
def test_work_keeps_the_lock_beyond_the_release_timeout(kind):
    finish = threading.Event()
    with ThreadPoolExecutor(2) as pool:
        for _ in range(2 if kind == "queued job" else 0):
            pool.submit(finish.wait, 60)
        with coord.sync.lock("hasty", track_work=True):
            (holder,) = sessions("hasty")
            if kind == "thread":
                threading.Thread(target=finish.wait, args=[60], daemon=False).start()
            else:
                pool.submit(finish.wait, 60)
            if kind == "beside a waiter":
                pool.submit(use, "hasty")
        held = holder.member in [one.member for one in sessions("hasty")]
        finish.set()
    assert held
    assert use("hasty", timeout_ms=30_000)


def test_a_queued_job_keeps_the_lock_while_its_pool_waits_for_a_lock_that_is_in_use():
    finish = threading.Event()
    with ThreadPoolExecutor(1) as pool:
        with coord.sync.lock("jobs", track_work=True):
            threading.Thread(target=finish.wait, args=[60], daemon=False).start()
        pool.submit(use, "jobs")
        wait_for(lambda: len(sessions("jobs")) == 2)
        with coord.sync.lock("hasty", track_work=True):
            job = pool.submit(sessions, "hasty")
        finish.set()
    assert job.result()
    assert use("hasty", timeout_ms=30_000)


def test_two_locks_whose_jobs_wait_for_each_other_are_released():
    with ThreadPoolExecutor(1) as one, ThreadPoolExecutor(1) as other:
        begin = threading.Event()
        one.submit(lambda: begin.wait(60) and use("jobs", timeout_ms=60_000))
        other.submit(lambda: begin.wait(60) and use("hasty", timeout_ms=60_000))
        with coord.sync.lock("hasty", track_work=True):
            first = one.submit(int, 1)
        with coord.sync.lock("jobs", track_work=True):
            second = other.submit(int, 2)
        begin.set()
        assert (first.result(30), second.result(30)) == (1, 2)


async def test_a_task_that_awaits_the_next_use_does_not_keep_the_lock(caplog):
    async with coord.lock("hasty", track_work=True) as grant:
        task = asyncio.create_task(asyncio.to_thread(use, "hasty", timeout_ms=30_000))
    assert await task > grant.term
    await eventually(lambda: "is released before the task to_thread" in caplog.text)


@pytest.mark.parametrize(("group", "seconds"), [("jobs", 2), ("hasty", 99)])
def test_the_child_of_a_block_does_not_outlast_the_release_at_exit(programs, group, seconds):
    output = programs.script(f"""
        import subprocess, coord.sync

        with coord.sync.lock("{group}", track_work=True):
            print("child", subprocess.Popen(["sleep", "{seconds}"]).pid)
    """).finish()
    assert processes.find(int(re.search(r"child (\d+)", output)[1])) is None
    assert ("are killed" in output) == (group == "hasty")
    assert use(group, timeout_ms=30_000)


def test_a_program_that_ends_with_the_thread_of_its_block_releases_the_lock(programs):
    programs.script("""
        import threading, coord.sync

        with coord.sync.lock("jobs", track_work=True):
            threading.Thread(target=threading.main_thread().join).start()
    """).finish()
    assert use(timeout_ms=30_000)


def test_a_thread_of_the_block_that_ignores_its_removal_ends_the_process(programs):
    holder = programs.script("""
        import threading, time, coord.sync

        with coord.sync.lock("doomed", track_work=True) as grant:
            threading.Thread(target=time.sleep, args=[99], name="export").start()
            print("in")
            grant.stop.wait()
        time.sleep(99)
    """)
    holder.expect("in\n")
    programs.start(COORDCTL, "member", "remove", "doomed", sessions("doomed")[0].member)
    assert "waits for the thread export" in holder.finish(70)


def test_a_job_that_is_queued_behind_a_waiter_does_not_keep_the_lock():
    def handle():
        with coord.sync.lock("hasty", timeout_ms=20_000, track_work=True):
            pool.submit(int)

    with ThreadPoolExecutor(1) as pool:
        pool.submit((both_queued := threading.Event()).wait)
        handlers = [pool.submit(handle) for _ in range(2)]
        both_queued.set()
        assert [handler.exception() for handler in handlers] == [None, None]


async def test_a_waiting_task_of_a_library_is_not_taken_for_a_job_of_the_block():
    finish = threading.Event()
    async with coord.lock("jobs", track_work=True):
        job = asyncio.get_running_loop().run_in_executor(None, finish.wait, 60)
        waiter = asyncio.Task(coord.lock("jobs")(asyncio.sleep)(0))  # It is not recorded.
        await eventually(lambda: len(sessions()) == 2)
    held = len(sessions())
    finish.set()
    await asyncio.gather(job, waiter)
    assert held == 2


def test_the_orphan_of_a_block_is_killed_before_the_lock_is_free(programs):
    holder = programs.script("""
        import subprocess, time, coord.sync

        with coord.sync.lock("doomed", track_work=True) as grant:
            shell = subprocess.Popen("sleep 99 & echo child $! runs; wait", shell=True)
            grant.stop.wait()
            shell.kill()
        time.sleep(99)
    """)
    holder.expect(" runs")
    programs.start(COORDCTL, "member", "remove", "doomed", sessions("doomed")[0].member)
    assert processes.find(int(re.search(r"child (\d+)", holder.finish(70))[1])) is None


def in_executor(job):
    return asyncio.get_running_loop().run_in_executor(None, job)


async def in_background(job):
    running = in_executor(job), asyncio.create_task(asyncio.to_thread(job))
    await asyncio.sleep(99, running)


AWAITS = {
    "executor": in_executor,
    "gather": lambda job: asyncio.gather(asyncio.sleep(99), asyncio.to_thread(job)),
    "wait_for": lambda job: asyncio.wait_for(asyncio.to_thread(job), 99),
    "shield": lambda job: asyncio.shield(asyncio.to_thread(job)),
    "wait": lambda job: asyncio.wait([in_executor(job)]),
    "anyio": lambda job: anyio.to_thread.run_sync(job, abandon_on_cancel=True),
    "background": in_background,
    "untracked": in_executor,
}


@pytest.mark.parametrize("run", [asyncio.run, uvloop.run])
def test_a_cancelled_block_waits_only_for_the_jobs_that_it_awaited(run):
    finish = threading.Event()

    async def is_held(name):
        began = threading.Event()

        @coord.lock(name, create=True, **({"track_work": False} if name == "untracked" else {}))
        async def block():
            await AWAITS[name](lambda: began.set() or finish.wait(60))

        task = asyncio.create_task(block())
        ended = asyncio.create_task(asyncio.wait({task}, timeout=30))
        await eventually(began.is_set)
        task.cancel()
        await ended
        assert task.cancelled(), name
        timeout_ms = 20_000 if name in ("background", "untracked") else 0
        try:
            async with coord.lock(name, create=True, timeout_ms=timeout_ms):
                return False
        except LockTimeout:
            return True

    async def main():
        asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(2 * len(AWAITS)))
        try:
            return await asyncio.gather(*map(is_held, AWAITS))
        finally:
            finish.set()

    assert run(main()) == [True] * 6 + [False] * 2
    assert all(use(name, create=True, timeout_ms=30_000) for name in AWAITS)


def test_what_a_lock_replaces_by_default(programs):
    output = programs.script("""
        import asyncio, gc, types, coord.sync

        def show():
            functions = [one for one in gc.get_objects() if type(one) is types.FunctionType]
            print(sorted({one.__qualname__ for one in functions if "_coord_wrapper" in vars(one)}))

        coord.sync.lock("jobs")(show)()
        asyncio.run(coord.lock("jobs")(asyncio.sleep)(0))
        show()
    """).finish()
    commands = ["Process.__init__", "Process.communicate", "Process.wait"]
    jobs = ["_WorkItem.__init__", "_WorkItem.run"]
    assert re.findall(r"^\[.*", output, re.M) == ["[]", str(commands + jobs)]


async def test_a_decorated_function_finds_its_grants():
    @coord.lock("jobs")
    @coord.lock("pair")
    async def grants():
        return coord.current_grant("jobs"), await asyncio.to_thread(coord.current_grant)

    found = await grants()
    assert [grant.group for grant in found] == ["jobs", "pair"]
    with pytest.raises(InvalidArgument, match="does not run under a lock"):
        coord.current_grant()
