"""All of coord.testing beside frozen clocks and mocks. test_cluster.py has the run under xdist."""

import asyncio
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from unittest import mock

import grpc
import pytest
import time_machine
from freezegun import freeze_time

import coord
from coord.errors import InvalidArgument, LockLost, LockTimeout
from coord.testing import Cluster
from tests.support.client.programs import Programs
from tools.polling import wait_for

pytestmark = pytest.mark.slow

PAST, FUTURE = "2001-02-03", "2090-01-01"


@contextmanager
def no_sleep():
    real_sleep, callers = time.sleep, set()

    def sleep(seconds):
        """Other threads of this process sleep too, such as the one that watches for hung tests."""
        callers.add(sys._getframe(1).f_globals["__name__"].partition(".")[0])
        real_sleep(seconds)

    with mock.patch("asyncio.sleep") as async_sleep, mock.patch("time.sleep", sleep):
        yield
    async_sleep.assert_not_called()
    assert "coord" not in callers


def frozen_again():
    with freeze_time(PAST, real_asyncio=True):
        return freeze_time(PAST, auto_tick_seconds=60)


TOOLS = {
    "freezegun": partial(freeze_time, PAST),
    "time-machine": partial(time_machine.travel, PAST, tick=False),
    "mocked sleep": no_sleep,
    "freezegun after real_asyncio": frozen_again,
    "mocked tasks": partial(mock.patch, "asyncio.create_task", side_effect=AssertionError),
    "ticking freezegun": partial(freeze_time, FUTURE, tick=True),
    "mocked time": partial(mock.patch.multiple, time, time=lambda: 5.0, monotonic=lambda: 5.0),
    "mocked threads": partial(mock.patch, "threading.Thread"),
    "mocked processes": partial(mock.patch, "subprocess.Popen"),
}


@pytest.mark.parametrize("tool", TOOLS)
async def test_members_and_locks_in_memory(tool):
    started, stopped = mock.AsyncMock(), mock.Mock()
    with TOOLS[tool]():
        async with coord.testing.Member("g", "a", on_promote=started, on_demote=stopped) as member:
            for end in member.demote, member.expire_lease:
                await member.promote()
                await end()
        with coord.testing.SyncMember("g", "a", on_demote=stopped) as blocking:
            blocking.promote()
            blocking.demote()
        with coord.testing.Locks() as locks:
            async with coord.lock("g"):
                with pytest.raises(LockTimeout, match="after a wait"):
                    await asyncio.ensure_future(coord.lock("g", timeout_ms=20).__aenter__())
            with pytest.raises(LockLost), coord.sync.lock("g"):
                locks.lose("g")
    assert (started.await_count, stopped.call_count) == (2, 3)


@pytest.mark.parametrize("tool", list(TOOLS)[:3])
async def test_a_cluster_answers_calls_and_renews_leases(tool):
    before = asyncio.BaseEventLoop.time, grpc.aio._utils.time
    with TOOLS[tool]() as clock, Cluster(nodes=1, groups=["g"]) as cluster:
        options = {"endpoints": cluster.endpoints, "end_stuck_callbacks": False}
        async with (
            coord.Member("g", "a", **options) as member,
            coord.Client(cluster.endpoints) as client,
            coord.lock("job", create=True, **options) as grant,
        ):
            term = (await member.until_primary()).term
            assert (await client.primary("g")).term == term
            if clock:
                assert time.gmtime().tm_year == 2001
                clock.move_to(FUTURE)
            await asyncio.tasks.sleep(1.1 * member.lease_ms / 1000)
            assert (member.term(), grant.is_held(), cluster.leader()) == (term, True, "n1")
    assert (asyncio.BaseEventLoop.time, grpc.aio._utils.time) == before


@pytest.mark.parametrize("tool", ["mocked threads", "mocked processes"])
def test_a_cluster_names_the_mock_that_keeps_it_from_starting(tool):
    with TOOLS[tool](), pytest.raises(InvalidArgument, match="is a mock"), Cluster(nodes=1):
        pass


async def test_the_timers_of_a_test_outlast_a_members_start_and_end():
    with TOOLS["ticking freezegun"]():
        loop, fired = asyncio.get_running_loop(), mock.Mock()
        timer = loop.call_later(3600, fired)
        async with coord.testing.Member("g", "a"):
            assert 3400 < timer.when() - loop.time() < 3601
        assert 3400 < timer.when() - loop.time() < 3601
    fired.assert_not_called()


@pytest.mark.parametrize("tool", ["freezegun", "time-machine"])
def test_moving_the_clock_ends_a_minimum_hold(tool):
    def job(timeout_ms):
        with coord.sync.lock("cron", timeout_ms=timeout_ms, min_hold_ms=3_600_000) as grant:
            return grant.term

    with TOOLS[tool]() as clock, coord.testing.Locks() as locks, ThreadPoolExecutor(1) as pool:
        assert job(0) == 1
        with pytest.raises(LockTimeout, match="minimum hold"):
            job(0)
        waiting = pool.submit(job, 60_000)
        wait_for(lambda: locks._table.locks["cron"].waiters)
        clock.move_to("2001-02-04")
        assert waiting.result() == 2


def test_the_first_import_and_use_may_happen_under_the_tools(tmp_path):
    script = """
        import asyncio
        from unittest import mock
        from freezegun import freeze_time

        with freeze_time("2001-02-03"), mock.patch("asyncio.sleep"), mock.patch("threading.Thread"):
            import coord.testing
            member = coord.testing.SyncMember("g", "a", on_promote=print)
            member.start()
            member.promote()
        member.demote()
        member.promote()
        member.close()
    """
    with Programs(tmp_path, []) as programs:
        assert len(programs.script(script).finish().splitlines()) == 2


def test_importing_and_decorating_reads_no_setting_and_starts_nothing(tmp_path):
    script = """
        import _thread, os, sys

        seen, get, before = [], type(os.environ).__getitem__, set(os.environ)
        type(os.environ).__getitem__ = lambda self, name: seen.append(name) or get(self, name)
        sys.addaudithook(lambda name, args: seen.append(str(args[0]) if name == "open" else name))

        from coord import *
        from coord.fencing import *
        from coord.testing import *

        @sync.lock("g")
        def job(): ...

        @lock("g")
        async def other_job(): ...

        unwanted = ("COORD_", ".toml", "socket.connect", "socket.getaddrinfo")
        print([one for one in seen if any(word in one for word in unwanted)])
        print(_thread._count(), set(os.environ) - before - {"GRPC_ENABLE_FORK_SUPPORT"})
    """
    with Programs(tmp_path, []) as programs:
        assert programs.script(script).finish() == "[]\n0 set()\n"
