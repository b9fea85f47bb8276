"""A slot is released only when everything that the work has started has ended."""

import asyncio
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, suppress
from functools import partial
from unittest import mock

import pytest
import uvloop

import coord
import coord.testing
from coord.errors import InvalidArgument
from tests.support.client.fake_cluster import TIMEOUT_S, FakeCluster
from tests.support.client.sessions import session_of
from tests.support.waiting import until
from tools.polling import wait_for


class Job:
    """Runs for as long as its file exists, in a thread, a task or a process."""

    def __init__(self, folder):
        self.file = folder / "running"
        script = f"touch {self.file}; while [ -e {self.file} ]; do sleep 0.01; done"
        self.command = ["sh", "-c", script]

    def block(self):
        self.file.touch()
        wait_for(lambda: not self.file.exists())

    async def run(self):
        self.file.touch()
        await until(lambda: not self.file.exists())

    async def clean_up_slowly(self):
        self.file.touch()
        try:
            await forever()
        finally:
            await until(lambda: not self.file.exists())

    def end(self):
        self.file.unlink(missing_ok=True)


@pytest.fixture
def job(tmp_path):
    job = Job(tmp_path)
    yield job
    job.end()


async def forever():
    await asyncio.Event().wait()


@asynccontextmanager
async def working(work=None, lease_ms=10_000, margin_ms=None, **options):
    """The member does not end the process, so that a failure does not end the test run."""
    async with FakeCluster(nodes=1, lease_ms=lease_ms, heartbeat_ms=20) as cluster:
        options |= {"endpoints": cluster.endpoints, "end_stuck_callbacks": False}
        async with coord.Member("payments", "a", **options) as member:
            running = asyncio.create_task(
                member.run_while_primary(work or (lambda _: forever()), stop_margin_ms=margin_ms)
            )
            yield cluster, member
        await running


async def assert_close_waits(cluster, member, job):
    await until(job.file.exists)
    closing = asyncio.create_task(member.close())
    try:
        beats = cluster.count("beats")
        await until(lambda: cluster.count("beats") > beats + 3 or closing.done())
        assert not cluster.vacated_s
    finally:
        job.end()
        await closing
    assert cluster.vacated_s


async def to_thread(job):
    await asyncio.to_thread(job.block)


async def own_executor(job):
    await asyncio.get_running_loop().run_in_executor(ThreadPoolExecutor(1), job.block)


async def starlette_pool(job):
    from starlette.concurrency import run_in_threadpool  # The extra `test` lacks it.

    await run_in_threadpool(job.block)


async def thread(job):
    threading.Thread(target=job.block).start()


async def shield(job):
    await asyncio.shield(job.run())


async def gather(job):
    await asyncio.gather(forever(), job.clean_up_slowly())


async def task(job):
    job.task = asyncio.create_task(job.clean_up_slowly())


async def async_subprocess(job):
    job.child = await asyncio.create_subprocess_exec(*job.command)
    await job.child.wait()


async def subprocess_with_a_timeout(job):
    job.child = await asyncio.wait_for(asyncio.create_subprocess_exec(*job.command), TIMEOUT_S)


async def subprocess_from_a_job(job):
    job.child = await asyncio.get_running_loop().run_in_executor(
        None, lambda: subprocess.Popen(job.command)
    )


async def child_of_a_terminated_shell(job):
    job.child = await asyncio.create_subprocess_exec("sh", "-c", '"$@"; :', "sh", *job.command)
    try:
        await forever()
    finally:
        job.child.terminate()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("start", "run"),
    [
        *((start, asyncio.run) for start in (to_thread, own_executor, starlette_pool, thread)),
        *((start, asyncio.run) for start in (shield, gather, task, async_subprocess)),
        *((start, asyncio.run) for start in (subprocess_from_a_job, child_of_a_terminated_shell)),
        *((start, uvloop.run) for start in (to_thread, shield, async_subprocess)),
        *((subprocess_with_a_timeout, run) for run in (asyncio.run, uvloop.run)),
    ],
    ids=lambda function: f"{function.__module__.partition('.')[0]}.{function.__name__}",
)
def test_the_release_waits_for_what_the_work_has_started(job, start, run):
    async def main():
        async with working(lambda _: start(job)) as (cluster, member):
            await assert_close_waits(cluster, member, job)
        if isinstance(child := getattr(job, "child", None), subprocess.Popen):
            child.wait()
        elif child:
            await child.wait()

    run(main())


async def test_the_release_waits_for_a_job_of_a_task_that_on_demote_cancels(job):
    tasks = []
    async with working(
        on_promote=lambda _: tasks.append(asyncio.create_task(to_thread(job))),
        on_demote=lambda _: tasks.pop().cancel(),
    ) as (cluster, member):
        await assert_close_waits(cluster, member, job)


async def test_the_release_waits_for_a_job_of_another_members_work_inside_the_work(job):
    async with coord.testing.Member("orders", "a") as inner:
        await inner.promote()
        work = partial(inner.run_while_primary, lambda _: to_thread(job))
        async with working(lambda _: work()) as (cluster, member):
            await assert_close_waits(cluster, member, job)


async def test_a_task_that_the_cleanup_starts_is_not_cancelled(job):
    async def work(grant):
        job.file.touch()
        try:
            await forever()
        finally:
            job.task = asyncio.create_task(job.run())

    async with working(work) as (cluster, member):
        await assert_close_waits(cluster, member, job)
    assert not job.task.cancelled()


async def test_on_demote_may_be_what_stops_a_job(job):
    async with working(lambda _: to_thread(job), on_demote=lambda _: job.end()) as (cluster, _):
        await until(job.file.exists)
    assert cluster.vacated_s


async def test_work_that_fails_leaves_no_task_running():
    started = asyncio.Event()

    async def fail():
        await started.wait()
        raise OSError

    async def work(grant):
        siblings.append(asyncio.create_task(forever()))
        started.set()
        await asyncio.gather(fail(), siblings[-1])

    siblings = []
    async with working(work) as (cluster, _):
        await until(lambda: cluster.vacated_s)
        assert siblings[0].cancelled()


LIBRARY = """
def connect(job):
    threading.Thread(target=job.block).start()
    return asyncio.create_task(poll())

async def poll():
    while True:
        await asyncio.to_thread(time.sleep, 0.02)
"""


async def test_what_is_meant_to_outlive_the_term_does_not_delay_the_release(job):
    library = {"__name__": "library", "asyncio": asyncio, "threading": threading, "time": time}
    exec(compile(LIBRARY, "/lib/site-packages/library.py", "exec"), library)
    tasks = []

    def on_promote(grant):
        threading.Thread(target=job.block).start()
        tasks.append(asyncio.create_task(library["poll"]()))

    async def work(grant):
        threading.Thread(target=job.block, daemon=True).start()
        tasks.append(library["connect"](job))

    async with working(work, on_promote=on_promote) as (cluster, _):
        await until(lambda: len(tasks) == 2 and job.file.exists())
    assert cluster.vacated_s
    assert [task.cancel() for task in tasks] == [True, True]


@pytest.mark.slow
async def test_the_work_does_not_start_again_beside_its_own_job(job):
    starts = []

    async def work(grant):
        starts.append(grant.term)
        try:
            await (to_thread(job) if len(starts) == 1 else forever())
        finally:
            cluster.leaderless = False

    async with working(work, lease_ms=2000, margin_ms=1000) as (cluster, member):
        await until(job.file.exists)
        cluster.leaderless = True
        await until(lambda: not cluster.leaderless and member.lease_left_ms() > 1500)
        beats = cluster.count("beats")
        await until(lambda: cluster.count("beats") > beats + 3)
        assert starts == [1]
        job.end()
        await until(lambda: starts == [1, 1])


@pytest.mark.slow
def test_a_thread_of_blocking_work_is_waited_for_and_may_close_the_member(threaded_cluster, job):
    def close_and_go_on():
        member.close()
        job.block()

    def work(grant, stop):
        threading.Thread(target=close_and_go_on).start()
        stop.wait()

    options = {"endpoints": threaded_cluster.endpoints, "end_stuck_callbacks": False}
    with ThreadPoolExecutor() as pool, coord.sync.Member("payments", "a", **options) as member:
        running = pool.submit(member.run_while_primary, work)
        wait_for(job.file.exists)
        beats = threaded_cluster.count("beats")
        wait_for(lambda: threaded_cluster.count("beats") > beats + 2 or running.done())
        assert not threaded_cluster.vacated_s
        job.end()
        running.result(TIMEOUT_S)
    assert threaded_cluster.vacated_s


@pytest.mark.filterwarnings("ignore:to stop the work")
async def test_the_member_for_tests_waits_too(job):
    async with coord.testing.Member("payments", "a") as member:
        running = asyncio.create_task(member.run_while_primary(lambda _: to_thread(job)))
        await member.promote()
        await until(job.file.exists)
        demoting = asyncio.create_task(member.demote())
        assert not (await asyncio.wait({demoting}, timeout=0.1))[0]
        job.end()
        await demoting
    await running


async def test_a_test_of_the_work_may_mock_what_the_sdk_wraps():
    async def work(grant):
        subprocess.Popen(["report"])  # noqa: ASYNC220
        await asyncio.create_task(forever())

    with mock.patch("subprocess.Popen") as popen, mock.patch("threading.Thread"):
        async with coord.testing.Member("payments", "a") as member:
            running = asyncio.create_task(member.run_while_primary(work))
            await member.promote()
            await member.demote()
        await running
    popen.assert_called_once_with(["report"])


@pytest.mark.slow
async def test_close_waits_for_the_release_timeout_that_the_group_has_now(job, monkeypatch):
    monkeypatch.setattr("coord.client.lease.tracker.STOP_TIMEOUT_MS", 1)
    async with working(lambda _: to_thread(job)) as (cluster, member):
        cluster.release_timeout_ms = 1000 * TIMEOUT_S
        cluster.grant()
        await until(lambda: job.file.exists() and session_of(member).runner.release_timeout_ms > 1)
        closing = asyncio.create_task(member.close())
        beats = cluster.count("beats")
        await until(lambda: cluster.count("beats") > beats + 3)
        assert not closing.done()
        cluster.release_timeout_ms = 1
        cluster.grant()
        await asyncio.wait_for(closing, TIMEOUT_S / 2)
        assert not cluster.vacated_s
        job.end()


@pytest.mark.slow
def test_a_node_reports_the_release_timeout_and_its_changes():
    settings = '[[group]]\nname = "payments"\nrelease_timeout = "45s"\n'
    with (
        coord.testing.Cluster(nodes=1, groups=[], settings=settings) as cluster,
        coord.sync.Member("payments", "a", endpoints=cluster.endpoints) as member,
    ):
        member.until_primary()
        runner = session_of(member).runner
        assert runner.release_timeout_ms == 45_000
        coordctl = [sys.prefix + "/bin/coordctl", "--endpoints", ",".join(cluster.endpoints)]
        subprocess.run([*coordctl, "group", "set", "payments", "--release-timeout=2s"], check=True)
        wait_for(lambda: runner.release_timeout_ms == 2_000)


async def test_run_blocking_sets_stop_and_delays_the_cancellation():
    events = []

    def blocking(name, stop):
        events.append(name)
        stop.wait(TIMEOUT_S)
        time.sleep(0.05)
        events.append(stop.is_set())

    running = asyncio.create_task(coord.run_blocking(blocking, "started"))
    await until(lambda: events)
    running.cancel()
    with suppress(asyncio.CancelledError):
        await running
    assert (running.cancelled(), events) == (True, ["started", True])


async def test_run_blocking_returns_raises_and_checks_its_function():
    assert await coord.run_blocking(partial(lambda a, b, stop: a - b, 3), 1) == 2
    with pytest.raises(ZeroDivisionError):
        await coord.run_blocking(lambda stop: 1 / 0)
    with pytest.raises(InvalidArgument, match=r"f\(argument, stop\)"):
        await coord.run_blocking(lambda only: None, 1)
    with pytest.raises(InvalidArgument, match="async def"):
        await coord.run_blocking(to_thread)
