"""coord.net.overload, in a real event loop that blocking calls make late."""

import asyncio
import os
import subprocess
import time

import pytest

from coord.net.overload import STREAMS_MIN, LoadMeter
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
    assert not meter.slowed_by_members
    waiting = asyncio.gather(*(meter.admit(lambda: True) for _ in range(8)))
    needed = asyncio.create_task(meter.admit())
    while not needed.done():
        await be_late(meter, STREAMS_MIN, turns=1)
    assert not waiting.done()
    await asyncio.wait_for(waiting, 30)
    await eventually(lambda: not meter.overloaded and not meter.crowded)


@pytest.mark.slow
async def test_in_a_busy_loop_a_new_member_connects_later_but_within_its_timeout():
    meter, connecting = LoadMeter(), []

    async def connect(wait_s):
        async with meter.connecting(wait_s):
            connecting.append(wait_s)

    await connect(60)
    await be_late(meter, STREAMS_MIN, turns=4)
    await asyncio.gather(connect(30), connect(0))
    assert connecting == [60, 0, 30]


async def test_only_a_loop_with_many_members_makes_spare_connections_take_turns():
    meter = LoadMeter()
    assert [meter.admit_spare(), meter.admit_spare()] == [True, True]
    meter.keep_measuring()
    assert not all(meter.admit_spare() for _ in range(100))
    await eventually(meter.admit_spare)


@pytest.fixture
def little_cpu():
    """This thread shares one core with nine busy processes."""
    cores = os.sched_getaffinity(0)
    os.sched_setaffinity(0, {max(cores)})
    others = [subprocess.Popen(["sh", "-c", "while :; do :; done"]) for _ in range(9)]
    yield
    os.sched_setaffinity(0, cores)
    for process in others:
        process.kill()
        process.wait()


@pytest.mark.slow
@pytest.mark.usefixtures("little_cpu")
@pytest.mark.parametrize(("share", "blamed"), [(0.3, True), (0.02, False)])
async def test_with_little_cpu_members_are_judged_by_their_share_of_it(share, blamed):
    meter = LoadMeter.of_members()
    for _ in range(6):
        meter.keep_measuring()
        end_s = time.thread_time() + 0.02
        while time.thread_time() < end_s:
            pass
        meter.handled_s += 0.02 * share
        await asyncio.sleep(0)
    assert meter.overloaded
    assert meter.slowed_by_members == blamed
