"""`hang_timeout_ms` and `still_working`, with the coordinator in memory."""

import asyncio
import logging
import threading
import time
from contextlib import asynccontextmanager

import pytest

import coord
import coord.testing
from coord.client.member import hangs, runner
from coord.errors import InvalidArgument
from tests.support.client.sessions import session_of
from tools.polling import eventually, wait_for


@pytest.fixture(autouse=True)
def _log_at_once(monkeypatch):
    for module in (hangs, runner):
        monkeypatch.setattr(module, "log", logging.getLogger("hangs"))


@asynccontextmanager
async def running(work, timeout_ms=50):
    async with coord.testing.Member("g", "a") as member:
        task = asyncio.create_task(member.run_while_primary(work, hang_timeout_ms=timeout_ms))
        await asyncio.sleep(0)
        yield member
    await task


async def wait_for_ever():
    await asyncio.Event().wait()


def block(stop):
    stop.wait()


@pytest.mark.parametrize(
    ("work", "place"),
    [
        (lambda grant: wait_for_ever(), "in wait_for_ever"),
        (lambda grant: coord.run_blocking(block), "in block"),
    ],
    ids=["coroutine", "thread"],
)
async def test_work_that_hangs_is_located_and_gives_up_the_slot(caplog, work, place):
    async with running(work) as member:
        await member.promote(wait=False)
        await eventually(lambda: not member.is_primary())
        assert place in caplog.text


@pytest.mark.slow
async def test_signals_from_another_thread_keep_the_slot_until_they_cease(caplog):
    done = threading.Event()

    def signal():
        while not done.wait(0.005):
            member.still_working()

    async with running(lambda grant: wait_for_ever(), 400) as member:
        thread = threading.Thread(target=signal)
        thread.start()
        try:
            await member.promote()
            await asyncio.sleep(1)
            assert member.is_primary()
        finally:
            done.set()
        await eventually(lambda: not member.is_primary())
        assert "has not called still_working()" in caplog.text


async def test_one_work_does_not_hide_that_another_hangs():
    async def busy(grant):
        while True:
            member.still_working()
            await asyncio.sleep(0.001)

    async with running(lambda grant: wait_for_ever()) as member:
        other = asyncio.create_task(member.run_while_primary(busy))
        await member.promote(wait=False)
        await eventually(lambda: not member.is_primary())
    await other


async def test_no_timeout_runs_for_a_standby_or_after_the_work_has_returned(caplog):
    async with running(lambda grant: asyncio.sleep(0)) as member:
        member.still_working()
        await asyncio.sleep(0.15)
        await member.promote()
        await asyncio.sleep(0.15)
        assert member.is_primary()
        assert "still_working" not in caplog.text


@pytest.mark.slow
async def test_work_gets_time_to_signal_after_the_whole_process_was_held_up():
    async def work(grant):
        await resumed.wait()
        member.still_working()

    resumed = asyncio.Event()
    async with running(work, 400) as member:
        await member.promote()
        time.sleep(0.6)  # noqa: ASYNC251
        await asyncio.sleep(0.001)
        assert member.is_primary()
        resumed.set()


async def test_work_goes_on_while_the_group_is_paused(caplog, monkeypatch):
    async with running(lambda grant: wait_for_ever()) as member:
        with monkeypatch.context() as paused:
            always = property(lambda _: True, lambda *_: None)
            paused.setattr(
                type(session_of(member).runner.tracker.notices), "paused", always, raising=False
            )
            await member.promote()
            await eventually(lambda: "while the group is paused" in caplog.text)
            assert member.is_primary()
        await eventually(lambda: not member.is_primary())


def test_blocking_work_keeps_the_slot_unreleased_until_it_returns(caplog):
    answered, demoted = threading.Event(), threading.Event()

    def query(grant, stop):
        answered.wait()

    with coord.testing.SyncMember("g", "a", on_demote=lambda _: demoted.set()) as member:
        thread = threading.Thread(
            target=lambda: member.run_while_primary(query, hang_timeout_ms=50)
        )
        thread.start()
        try:
            member.promote(wait=False)
            wait_for(lambda: not member.is_primary(), lambda: caplog.text)
            assert "in query" in caplog.text
            assert not demoted.wait(0.1)
        finally:
            answered.set()
        wait_for(demoted.is_set, lambda: caplog.text)
    thread.join()


@pytest.mark.parametrize("timeout_ms", [0, -1, float("nan")])
async def test_the_timeout_must_be_positive(timeout_ms):
    async with coord.testing.Member("g", "a") as member:
        with pytest.raises(InvalidArgument, match="hang_timeout_ms must be above 0"):
            await member.run_while_primary(lambda _: wait_for_ever(), hang_timeout_ms=timeout_ms)
