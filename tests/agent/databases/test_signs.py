"""When jobs rest, and what wakes them."""

import asyncio
import os
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock, patch

import pytest

from coord.agent.databases import sign_watch, signs
from coord.agent.databases.driver_thread import _Status
from coord.agent.databases.sign_watch import FileWatch, SignWatch
from coord.agent.databases.signs import Pace, Sign, Signs
from coord.agent.databases.storage.disk_probe import wait_for_disks
from coord.core.replication import Replication, ReplicationState
from coord.errors import Unavailable
from tests.support.clocks import simulated
from tools.polling import eventually


@pytest.fixture
def clock(monkeypatch):
    """Signs end by this clock."""
    clock = SimpleNamespace(now_s=0.0)
    monkeypatch.setattr(signs, "monotonic_s", lambda: clock.now_s)
    return clock


@pytest.fixture
def quiet(clock):
    found = Signs()
    found.begin()
    clock.now_s += 3
    return found


async def rest(found, sign=Sign.STATE):
    """Returns a job's pace, and its pause after it has begun to rest."""
    pace, waiting = Pace(found, sign, rest_s=3600), len(found._waiting)
    assert not await pace.pause(0)
    pause = asyncio.create_task(pace.pause(0))
    await eventually(lambda: len(found._waiting) > waiting)
    return pace, pause


async def test_no_job_rests_without_sources(clock):
    found = Signs()
    found.note(Sign.WORK)
    pace = Pace(found, Sign.WORK)
    clock.now_s += 100
    assert [await pace.pause(0), await pace.pause(0)] == [False, False]
    assert [pace.is_due(), pace.is_due()] == [True, True]


async def test_work_wakes_only_the_jobs_that_ask_for_it(quiet):
    (_, working), (_, other) = await rest(quiet, Sign.WORK), await rest(quiet)
    await asyncio.to_thread(quiet.note, Sign.WORK)
    assert await working
    assert quiet.is_quiet()
    assert not other.done()
    quiet.note()
    assert await other


async def test_any_other_sign_wakes_those_too(quiet):
    _, working = await rest(quiet, Sign.WORK)
    quiet.note()
    assert await working


async def test_a_job_runs_after_its_rest_without_any_sign(quiet):
    pace = Pace(quiet, rest_s=0.01)
    assert [await pace.pause(0), await pace.pause(0)] == [False, True]
    assert not quiet._waiting


@pytest.mark.parametrize(
    ("period_s", "noted", "sleeps"),
    [
        (1, [Sign.STATE], [1]),
        (2, [Sign.STATE], [2, 0.5]),
        (2, [], [2]),
        (1, [Sign.ROLE, Sign.STATE], [1, 0.5]),
    ],
)
async def test_a_woken_job_keeps_its_schedule_if_it_is_rare_or_a_role_changes(
    quiet, clock, monkeypatch, period_s, noted, sleeps
):
    async def wait_at_most(*_):
        clock.now_s += 5.5
        for sign in noted:
            quiet.note(sign)

    monkeypatch.setattr(signs, "wait_at_most", wait_at_most)
    (pace := Pace(quiet)).is_due()
    with patch.object(asyncio, "sleep", AsyncMock()) as sleep:
        assert await pace.pause(period_s)
    assert [call.args[0] for call in sleep.mock_calls] == sleeps
    assert quiet.is_quiet(Sign.WORK) == quiet.is_quiet() == (not noted)


async def test_a_sign_during_a_long_run_is_not_missed(quiet, clock):
    pace = Pace(quiet)
    await pace.pause(0)
    quiet.note()
    clock.now_s += 100
    assert not await pace.pause(0)


async def test_a_sign_just_before_a_rest_ends_it(quiet):
    quiet.note()
    assert await quiet.wait(Sign.STATE, 0.01) is Sign.STATE


async def test_ages_do_not_count_a_rest(quiet, clock):
    pace, pause = await rest(quiet)
    clock.now_s += 7
    assert pace.without_rests(7000) == 0
    quiet.note()
    await pause
    clock.now_s += 1
    assert pace.without_rests(8000) == 1000


@simulated
async def test_all_rests_add_up_and_end_together(monkeypatch):
    now_s = asyncio.get_running_loop().time
    monkeypatch.setattr(signs, "monotonic_s", now_s)
    (found := Signs()).begin()
    await asyncio.sleep(5)
    (pace := Pace(found)).is_due()
    for runs in range(1, 4):
        assert await pace.pause(0.5)
        assert now_s() == runs * signs.REST_S
        assert pace.without_rests(now_s() * 1000) == 5000 + runs * 500


def test_a_step_is_due_after_a_sign_or_a_rest(quiet, clock):
    pace, found = Pace(quiet), []
    for second in range(16):
        if second == 10:
            quiet.note()
        found += [second] if pace.is_due() else []
        clock.now_s += 1
    assert found == [0, 5, 10, 11, 12, 13]


def test_only_a_new_value_is_a_sign(quiet, clock):
    found = []
    for value in (None, None, 1, 1):
        quiet.observe("source", value)
        found.append(quiet.is_quiet())
        clock.now_s += 3
    assert found == [False, True, False, True]


def test_a_lag_is_a_sign_only_in_whole_seconds(quiet, clock):
    driver, found = Mock(), []
    for lag_ms in (0, 20, 900, 1400, 2500, 0):
        state = Replication(state=ReplicationState.STREAMING, lag=lag_ms, lag_ms=lag_ms)
        driver.replication.return_value = state
        quiet.observe("status", _Status(driver, 0).outline)
        found.append(quiet.is_quiet())
        clock.now_s += 3
    assert found == [False, True, True, False, False, False]


@pytest.fixture
async def files(tmp_path, quiet, clock):
    (tmp_path / "log").mkdir()
    for name in ("log/1", "settings", "marker"):
        (tmp_path / name).touch()
    paths = {Sign.WORK: [tmp_path / "log"], Sign.STATE: [tmp_path, tmp_path / "settings"]}
    watch = FileWatch(quiet, paths.get)
    quiet.note()
    watch.renew()
    clock.now_s += 3
    yield watch
    watch.close()


@pytest.mark.parametrize(
    ("name", "sign"), [("log/1", Sign.WORK), ("settings", Sign.STATE), ("new", Sign.STATE)]
)
async def test_each_write_is_a_sign_of_its_kind(tmp_path, files, quiet, clock, name, sign):
    for turn in range(2):
        (tmp_path / (f"new{turn}" if name == "new" else name)).write_text("changed")
        await eventually(lambda: not quiet.is_quiet(sign))
        assert quiet.is_quiet() == (sign is Sign.WORK)
        clock.now_s += 3
        files.renew()
        assert not quiet.is_quiet(sign), "writes before the renewal may have been missed"
        clock.now_s += 3


async def test_a_replaced_file_is_watched_again(tmp_path, files, quiet, clock):
    os.replace(tmp_path / "marker", tmp_path / "settings")
    await eventually(lambda: not quiet.is_quiet())
    files.renew()
    clock.now_s += 3
    (tmp_path / "settings").write_text("changed")
    await eventually(lambda: not quiet.is_quiet())


async def test_the_agents_own_writes_are_no_sign(tmp_path, files):
    (tmp_path / "marker").write_text("changed")
    wait_for_disks([tmp_path, tmp_path / "log"])
    assert files._inotify.read(timeout=0) == []


@pytest.fixture
async def watched(tmp_path, clock, monkeypatch):
    monkeypatch.setattr(sign_watch, "PROBE_S", 0.05)
    driver = SimpleNamespace(signs=Signs(), probe=AsyncMock(), paths=[tmp_path], healthy=True)
    driver.watched_paths = lambda sign: driver.paths if sign is Sign.STATE else []
    driver.watch = SignWatch(driver, lambda: driver.healthy)
    task = asyncio.create_task(driver.watch.run())

    async def rests():
        clock.now_s += 3
        return await driver.watch.answers() and driver.signs.is_quiet()

    await eventually(rests)
    yield driver
    task.cancel()


@pytest.mark.parametrize("fault", ["error", "hang", "missing file", "unhealthy"])
async def test_a_failed_source_is_a_permanent_sign(watched, clock, tmp_path, fault):
    if fault == "missing file":
        watched.paths = [tmp_path / "missing"]
        watched.signs.note()
    elif fault == "unhealthy":
        watched.healthy = False
    else:
        watched.probe.side_effect = (
            Unavailable("down") if fault == "error" else asyncio.Event().wait
        )
    for _ in range(3):
        assert not await watched.watch.answers()
        assert not watched.signs.is_quiet()
        clock.now_s += 2


async def test_a_check_gets_a_probe_at_once(watched, monkeypatch):
    """A server that stopped during its wait would be given up one timeout later."""
    monkeypatch.setattr(sign_watch, "PROBE_S", 3600)
    await asyncio.sleep(0.1)
    assert await asyncio.wait_for(watched.watch.answers(), 30)


async def test_another_answer_of_the_probe_is_a_sign(watched):
    watched.probe.return_value = "reloaded"
    await watched.watch.answers()
    assert not watched.signs.is_quiet()


async def test_the_server_is_probed_without_a_health_check(watched):
    watched.probe.return_value = "reloaded"
    await eventually(lambda: not watched.signs.is_quiet())


async def test_no_probe_begins_while_one_hangs(watched):
    watched.probe.side_effect = asyncio.Event().wait
    await watched.watch.answers()
    begun = watched.probe.call_count
    await watched.watch.answers()
    assert watched.probe.call_count == begun


async def test_a_watch_begins_by_itself_and_keeps_one_inotify_until_it_ends(tmp_path, monkeypatch):
    """A user may have only 128."""
    opened, create = [], sign_watch.INotify
    monkeypatch.setattr(sign_watch, "PROBE_S", 0.01)
    monkeypatch.setattr(
        sign_watch, "INotify", lambda **options: opened.append(create(**options)) or opened[-1]
    )
    driver = SimpleNamespace(signs=Signs(), probe=AsyncMock(), watched_paths=lambda _: [tmp_path])
    task = asyncio.create_task(SignWatch(driver, lambda: True).run())
    await eventually(lambda: driver.probe.call_count > 2)
    (inotify,) = opened
    descriptor = inotify.fileno()
    task.cancel()
    await eventually(task.cancelled)
    assert inotify.closed
    assert not asyncio.get_running_loop().remove_reader(descriptor)
