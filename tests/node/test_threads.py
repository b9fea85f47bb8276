"""The node's loop learns of a journal sync only when it has ended, and of its failure."""

import asyncio
import threading
import weakref

import pytest

from coord.errors import StorageError
from coord.node.threads import Worker, stop_threads
from tools.polling import eventually


@pytest.fixture
def worker():
    worker = Worker("test")
    yield worker
    stop_threads(worker)


async def test_the_caller_waits_for_the_call_while_the_loop_runs(worker):
    started, release = threading.Event(), threading.Event()

    def block():
        started.set()
        return release.wait(10)

    done = worker.call(block)
    assert await asyncio.to_thread(started.wait, 10)
    assert not done.done()
    release.set()
    assert await asyncio.wait_for(done, 10) is True


@pytest.mark.parametrize("error", [StorageError("the disk failed"), MemoryError()])
async def test_the_caller_gets_the_exception(worker, error):
    def fail():
        raise error

    with pytest.raises(type(error)):
        await worker.call(fail)


async def test_a_call_ends_quietly_after_its_caller_was_cancelled(worker):
    release, unhandled = threading.Event(), []
    asyncio.get_running_loop().set_exception_handler(lambda _, context: unhandled.append(context))
    worker.call(release.wait).cancel()
    release.set()
    await worker.call(lambda: None)
    assert unhandled == []


async def test_an_idle_thread_does_not_keep_its_last_call(worker):
    def call():
        pass

    kept = weakref.ref(call)
    await worker.call(call)
    del call
    await eventually(lambda: kept() is None)
