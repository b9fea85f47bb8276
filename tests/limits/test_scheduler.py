"""A LoopShare bounds the time of its work and divides it fairly. Costs are on a fake clock."""

import asyncio

import pytest

from coord.errors import TooMuch
from coord.limits import scheduler
from coord.limits.scheduler import LoopShare
from tests.support.clocks import Clock


async def settle():
    await asyncio.sleep(0.001)
    for _ in range(20):
        await asyncio.sleep(0)


async def drive(clock, tasks):
    """Lets idle time pass on the fake clock until all tasks have ended."""
    async with asyncio.timeout(20):
        while not all(task.done() for task in tasks):
            clock.now_s += 0.002
            await settle()


async def spend(clock, seconds, log=None, name=None, steps=1):
    for step in range(steps):
        if step:
            await asyncio.sleep(0)
        clock.now_s += seconds
        if log is not None:
            log.append(name)


@pytest.mark.parametrize(("calls", "steps"), [(20, 1), (1, 20)])
async def test_work_takes_no_more_than_its_share(calls, steps):
    clock = Clock()
    share = LoopShare(clock, 0.25)
    work = [share.run("a", spend(clock, 0.01, steps=steps), wait_s=None) for _ in range(calls)]
    await drive(clock, [asyncio.create_task(one) for one in work])
    assert 0.25 * clock.now_s + 1e-9 >= 0.2 - scheduler.BURST_S - 0.01


async def test_a_cheap_client_overtakes_the_queue_of_an_expensive_one(monkeypatch):
    clock, order = Clock(), []
    share = LoopShare(clock, 0.5)
    work = [share.run("heavy", spend(clock, 0.03, order, "heavy")) for _ in range(10)]
    work += [share.run("light", spend(clock, 0.001, order, "light")) for _ in range(10)]
    with monkeypatch.context() as patch:
        # The order depends on when the share's timers fire, so they follow the fake clock too.
        patch.setattr(asyncio.get_running_loop(), "time", clock.engine_s)
        tasks = [asyncio.create_task(one) for one in work]
        while not all(task.done() for task in tasks):
            for _ in range(20):
                await asyncio.sleep(0)
            clock.now_s += 0.002
    assert order[:12].count("light") == 10


async def test_a_full_queue_refuses_its_client_but_not_others(monkeypatch):
    monkeypatch.setattr(scheduler, "QUEUED_PER_CLIENT", 3)
    monkeypatch.setattr(scheduler, "QUEUED_MAX", 3)
    clock, ran = Clock(), []
    share = LoopShare(clock, 0.5)
    share.charge("a", 0.03)
    tasks = [asyncio.create_task(share.run(key, spend(clock, 0, ran, key))) for key in "aaaabb"]
    await drive(clock, tasks)
    refused = [isinstance(task.exception(), TooMuch) for task in tasks]
    assert refused == [False, False, False, True, False, True]
    assert sorted(ran) == list("aaab")


async def test_work_that_waits_too_long_is_refused_without_starting():
    clock, ran = Clock(), []
    share = LoopShare(clock, 0.5)
    share.charge("a", 1.0)
    with pytest.raises(TooMuch, match="nothing was done"):
        await share.run("a", spend(clock, 0, ran), wait_s=0.01)
    assert not ran
    assert share.queued("a") == 0


async def test_cancellation_reaches_work_that_waits_between_steps():
    clock, seen = Clock(), []
    share = LoopShare(clock, 0.5)

    async def work():
        try:
            await spend(clock, 1.0, steps=2)
        except asyncio.CancelledError:
            seen.append("cancelled")
            raise

    task = asyncio.create_task(share.run("a", work()))
    await settle()
    assert share.queued("a") == 1
    task.cancel()
    await settle()
    assert (task.cancelled(), seen, share.queued("a")) == (True, ["cancelled"], 0)


async def test_suspended_work_costs_nothing_and_returns_its_result():
    clock = Clock()
    share, result = LoopShare(clock, 0.1), asyncio.get_running_loop().create_future()

    async def work():
        return await result

    task = asyncio.create_task(share.run("a", work()))
    await settle()
    clock.now_s += 60
    result.set_result(7)
    assert await task == 7
    assert share.try_call("a", lambda: "free") == "free"


def test_a_suspended_process_does_not_block_the_share_for_long():
    clock = Clock()
    share = LoopShare(clock, 0.1)
    share.charge("a", 3600)
    assert share.try_call("a", lambda: True) is None
    clock.now_s += scheduler.PAUSE_MAX_S + 0.01
    assert share.try_call("a", lambda: True)


async def test_a_clients_work_starts_in_the_order_of_arrival():
    clock, order = Clock(), []
    share = LoopShare(clock, 0.5)
    work = [share.run("a", spend(clock, 0.004, order, number)) for number in range(40)]
    await drive(clock, [asyncio.create_task(one) for one in work])
    assert order == list(range(40))
