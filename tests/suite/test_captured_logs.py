"""What earlier tests have left behind does not appear in a test's captured log."""

import asyncio
import gc
import time

import pytest

import coord.testing
from coord.client.locks.connections import connections
from coord.system.logqueue import sdk_logger, sdk_queue


@pytest.fixture
def unfinished_task():
    loop = asyncio.new_event_loop()
    task = loop.create_task(asyncio.Event().wait())
    loop.run_until_complete(asyncio.sleep(0))
    loop.close()
    assert not task.done()


def test_the_error_of_an_earlier_task_is_not_captured(unfinished_task, caplog):
    gc.collect()
    assert not caplog.records


@pytest.fixture
def queued_warning():
    sdk_queue.put(lambda: time.sleep(0.3))
    sdk_logger("coord.client").warning("from an earlier test")


def test_a_warning_that_the_sdk_had_queued_is_not_captured(queued_warning, caplog):
    sdk_queue.flush(30)
    assert not caplog.records


@pytest.mark.slow
@pytest.mark.parametrize("name", ["first", "second"])
async def test_no_connection_of_an_earlier_lock_is_open(name):
    assert not connections._open
    with coord.testing.Cluster(nodes=1) as cluster:
        async with coord.lock(name, create=True, endpoints=cluster.endpoints):
            pass
    assert connections._open
