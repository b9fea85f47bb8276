"""Code that takes locks, under `coord.testing.Locks`."""

import asyncio
import os
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import pytest

import coord
from coord.errors import ConfigError, InvalidArgument, LockLost, LockTimeout
from coord.testing import Locks
from tools.polling import eventually, wait_for


@coord.sync.lock("reports", timeout_ms=3_600_000)
def report(step=lambda: None):
    step()
    return coord.current_grant().term


@coord.lock("reports")
async def report_async(step=lambda: asyncio.sleep(0)):
    await step()
    return coord.current_grant().term


@pytest.fixture(autouse=True)
def no_variable_or_connection():
    with mock.patch.dict(os.environ, clear=True), mock.patch("grpc.aio._channel.Channel") as opened:
        yield
    opened.assert_not_called()


@pytest.fixture
def locks():
    with Locks() as locks:
        yield locks


def waiters(locks):
    return len(locks._table.locks["reports"].waiters)


async def test_a_free_lock_is_held_for_its_block(locks, caplog):
    held = []
    assert report(lambda: held.append(locks.is_held("reports"))) == 1
    assert await report_async() == 2
    assert (held, locks.is_held("reports"), locks.taken) == ([True], False, ["reports"] * 2)
    assert caplog.text == ""


async def test_another_holder_refuses_a_use_with_a_timeout_and_delays_one_without(locks):
    with locks.held_by_another("reports"):
        with pytest.raises(LockTimeout) as refusal:
            report()
        assert refusal.value.facts["holder"] == "another-process"
        cancelled, waiting = (asyncio.create_task(report_async()) for _ in range(2))
        await eventually(lambda: waiters(locks) == 2)
        cancelled.cancel()
        await asyncio.wait([cancelled])
        with coord.sync.lock("other", timeout_ms=0):
            assert locks.taken == ["other"]
    assert await waiting == 1


def test_uses_exclude_each_other_and_wait_in_order(locks):
    with ThreadPoolExecutor(2) as pool, coord.sync.lock("reports"):
        with pytest.raises(LockTimeout, match="cannot be taken twice"):
            report()
        with pytest.raises(LockTimeout, match=r"held by lock-.* after a wait of 5 ms"):
            pool.submit(coord.sync.lock("reports", timeout_ms=5)(print)).result()
        first = pool.submit(report)
        wait_for(lambda: waiters(locks) == 1)
        second = pool.submit(report)
        wait_for(lambda: waiters(locks) == 2)
    assert (first.result(), second.result()) == (2, 3)


def test_a_lost_lock_stops_its_block_and_is_free_for_others(locks):
    def step():
        grant = coord.current_grant()
        locks.lose("reports")
        assert (grant.stop.is_set(), grant.is_held()) == (True, False)
        assert not grant._use.request.end_stuck_callbacks
        with ThreadPoolExecutor(1) as pool:
            assert pool.submit(report).result() == 2

    with pytest.raises(LockLost):
        report(step)
    assert report() == 3


@pytest.mark.parametrize("waits", [True, False])
async def test_a_lost_lock_ends_an_async_block(locks, waits):
    async def step():
        locks.lose("reports")
        if waits:
            await asyncio.Event().wait()

    with pytest.raises(LockLost, match="cancelled" if waits else "before its block ended"):
        await report_async(step)
    assert await report_async() == 2


def test_the_options_of_production_are_ignored(locks):
    production = {"endpoints": "https://127.0.0.1:1", "tls": coord.Tls(ca="missing"), "token": "x"}
    for options in production, coord.from_environment():
        with coord.sync.lock("orders/Müller", create=True, **options):
            assert locks.is_held("orders/Müller")


def test_nothing_outlasts_the_with_block():
    with Locks() as outer:
        with Locks(), coord.sync.lock("reports", min_hold_ms=60_000):
            assert outer.taken == []
        assert report() == 1
    with pytest.raises(InvalidArgument, match="no coord endpoints"):
        report()
    with pytest.raises(ConfigError, match="no coord endpoints"):
        coord.from_environment()


def test_mistakes_in_a_test_are_explained(locks):
    with pytest.raises(InvalidArgument, match="while its block runs"):
        locks.lose("reports")
    with pytest.raises(InvalidArgument, match="already held"):
        report(locks.held_by_another("reports").__enter__)
    with pytest.raises(InvalidArgument, match="already active"), locks:
        pass
    with pytest.raises(InvalidArgument, match="not active"), Locks().held_by_another("reports"):
        pass
    with pytest.raises(InvalidArgument), coord.sync.lock("x" * 513, create=True):
        pass
