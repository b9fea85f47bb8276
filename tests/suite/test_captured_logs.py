"""What earlier tests have left behind does not appear in a test's captured log."""

import asyncio
import gc

import pytest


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
