"""Threads and pools in a process that is short of threads or memory."""

import asyncio
import gc
import subprocess
import sys
import threading

import pytest

from coord.system import thread_pool
from coord.system.thread_pool import ThreadPool
from coord.system.threads import LastingThread, NoThread, start_thread
from tests.support.shortages import lose_thread, refuse_thread, without_threads
from tools.polling import eventually, wait_for

either_failure = pytest.mark.parametrize("start", [refuse_thread, lose_thread])

WITHOUT_MEMORY = """
import resource, time
from coord.system.threads import LastingThread, NoThread, start_thread

start_thread(lambda: None, "first").join()
time.sleep(0.2)  # The C library keeps its stack, so the kernel can create the next thread.
ran, usual = [], resource.getrlimit(resource.RLIMIT_AS)
lasting = LastingThread(lambda: ran.append("lasting"))
resource.setrlimit(resource.RLIMIT_AS, (1, usual[1]))
try:
    start_thread(lambda: ran.append("refused"), "second")
except NoThread:
    print("refused")
lasting.keep_alive()
while lasting.alive:
    time.sleep(0.01)
resource.setrlimit(resource.RLIMIT_AS, usual)
lasting.keep_alive()
while lasting.alive:
    time.sleep(0.01)
print(*ran)
"""


def threads_named(name):
    return [one for one in threading.enumerate() if one.name == name]


@pytest.mark.slow
def test_a_thread_that_finds_no_memory_is_noticed():
    ended = subprocess.run(
        [sys.executable, "-c", WITHOUT_MEMORY], capture_output=True, text=True, timeout=30
    )
    assert ended.stdout.split() == ["refused", "lasting"], ended.stderr


@either_failure
def test_a_thread_that_does_not_start_is_an_error_and_leaves_nothing(start):
    with without_threads(start), pytest.raises(NoThread, match="TasksMax"):
        start_thread(print, "never")
    assert not threads_named("never")


@either_failure
def test_a_lasting_thread_starts_once_it_can_and_only_once(start):
    runs, release = [], threading.Event()
    thread = LastingThread(lambda: (runs.append(1), release.wait(10)))
    with without_threads(start):
        thread.keep_alive()
    assert not thread.alive
    assert thread.keep_alive()
    assert thread.keep_alive()
    release.set()
    wait_for(lambda: not thread.alive)
    assert runs == [1]


@either_failure
async def test_calls_wait_for_a_thread_and_keep_their_order(start):
    pool, done, loop = ThreadPool(1, "test"), [], asyncio.get_running_loop()
    with without_threads(start):
        calls = [loop.run_in_executor(pool, done.append, number) for number in range(3)]
        calls.pop(1).cancel()
        await asyncio.sleep(0)
        assert not done
    await asyncio.wait_for(asyncio.gather(*calls), 10)
    assert done == [0, 2]


@either_failure
async def test_a_call_behind_a_hung_one_gets_a_thread_after_the_shortage(start):
    pool, release, loop = ThreadPool(2, "test"), threading.Event(), asyncio.get_running_loop()
    hung = loop.run_in_executor(pool, release.wait, 20)
    with without_threads(start):
        behind = loop.run_in_executor(pool, release.set)
    await asyncio.wait_for(behind, 10)
    assert await hung


async def test_calls_in_turn_need_no_new_thread():
    pool, loop = ThreadPool(8, "in turn").started(), asyncio.get_running_loop()
    with without_threads():
        with pytest.raises(ZeroDivisionError):
            await loop.run_in_executor(pool, divmod, 1, 0)
        assert await loop.run_in_executor(pool, abs, -1) == 1
    for _ in range(50):
        await loop.run_in_executor(pool, abs, -1)
    assert len(threads_named("in turn")) == 1


def test_without_a_loop_to_try_again_a_call_is_refused_and_never_runs():
    pool, done = ThreadPool(1, "test"), []
    with without_threads(), pytest.raises(NoThread):
        pool.submit(done.append, "refused")
    pool.submit(done.append, "accepted").result(10)
    assert done == ["accepted"]


async def test_idle_threads_end_but_for_one_that_lasts_as_long_as_the_pool(monkeypatch):
    monkeypatch.setattr(thread_pool, "IDLE_S", 0.01)
    pool, all_run = ThreadPool(3, "idle"), threading.Barrier(3)
    await asyncio.gather(*[asyncio.wrap_future(pool.submit(all_run.wait, 10)) for _ in range(3)])
    await eventually(lambda: len(threads_named("idle")) == 1)
    with without_threads():
        assert await asyncio.wait_for(asyncio.wrap_future(pool.submit(abs, -1)), 10) == 1
    del pool
    gc.collect()
    await eventually(lambda: not threads_named("idle"))
