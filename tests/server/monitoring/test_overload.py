"""coord.server.monitoring.overload, in a real event loop that blocking calls make late."""

import asyncio
import time

import pytest

from coord.server.monitoring.overload import STREAMS_MIN, LoadMeter
from tools.polling import eventually


async def be_late(meter, streams, turns):
    for _ in range(turns):
        for stream in range(streams):
            meter.count(stream)
        time.sleep(0.2)  # noqa: ASYNC251
        await asyncio.sleep(0)


@pytest.mark.slow
async def test_a_late_loop_with_few_members_is_left_alone():
    meter = LoadMeter()
    await be_late(meter, 5, turns=4)
    admitted = asyncio.create_task(meter.admit())
    await asyncio.sleep(0)
    assert admitted.done()
    assert not meter.overloaded


@pytest.mark.slow
async def test_only_standbys_wait_for_an_overloaded_loop_until_it_has_caught_up():
    meter = LoadMeter()
    await be_late(meter, STREAMS_MIN, turns=4)
    assert meter.overloaded
    waiting = asyncio.gather(*(meter.admit(lambda: True) for _ in range(8)))
    needed = asyncio.create_task(meter.admit())
    while not needed.done():
        await be_late(meter, STREAMS_MIN, turns=1)
    assert not waiting.done()
    await asyncio.wait_for(waiting, 30)
    await eventually(lambda: not meter.overloaded and not meter.crowded)
