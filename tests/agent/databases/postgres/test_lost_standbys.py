"""Standbys that are lost, return and are lost again, while the primary's monitor mostly rests."""

import asyncio
import random

import pytest

from coord.agent.databases.signs import Sign
from tests.support.agent.postgres_primary import Group
from tests.support.clocks import simulated

HEALTHY = {"has_session": True, "has_sender": True, "confirms": True}
HOST_LOST = {"has_session": False, "confirms": False}
"""No connection is closed."""
SERVER_HUNG = {"confirms": False}
SERVER_DOWN = {"has_sender": False}
AGENT_DOWN = {"has_session": False}
STOPPED = {"has_session": False, "has_sender": False}

KINDS = {
    "on": {},
    "strict": {"mode": "strict"},
    "count": {"mode": "strict", "count": 1},
    "quorum": {"mode": "strict", "quorum": 1},
    "quorum of two": {"quorum": 2},
}
every_kind = pytest.mark.parametrize("kind", KINDS.values(), ids=KINDS)


@pytest.fixture(autouse=True)
def no_job_raises(caplog):
    yield
    assert not [one for one in caplog.get_records("call") if one.exc_info]


async def start(monkeypatch, **kind):
    group = Group(monkeypatch, **kind)
    await group.start_agent()
    await group.rest()
    await group.commit()
    await group.rest()
    return group


async def reboot(group, name):
    group.change(name, **STOPPED)
    await asyncio.sleep(5)
    group.change(name, **HEALTHY)
    await group.rest()


def first_and_other(group):
    """A promotable standby, and the other one."""
    first = group.lists[0][0]
    return first, "bc".replace(first, "")


@every_kind
@simulated
async def test_each_lost_host_is_dropped_before_a_commit_has_to_wait(monkeypatch, kind):
    group = await start(monkeypatch, **kind)
    full = len(group.lists[0])
    for _ in range(3):
        lost, other = first_and_other(group)
        group.change(lost, **HOST_LOST)
        await asyncio.sleep(5)
        assert group.lists == (other, other)
        assert await group.commit() == 0
        await reboot(group, lost)
        assert len(group.lists[0]) == full


@every_kind
@pytest.mark.parametrize("fault", [SERVER_HUNG, SERVER_DOWN], ids=["hung", "down"])
@simulated
async def test_a_server_that_fails_under_its_agent_delays_commits_briefly(monkeypatch, kind, fault):
    group = await start(monkeypatch, **kind)
    full = len(group.lists[0])
    for _ in range(3):
        lost, other = first_and_other(group)
        group.change(lost, **fault)
        assert await group.commit() < 3
        await asyncio.sleep(3)
        assert group.lists == (other, other)
        group.change(lost, **HEALTHY)
        await group.rest()
        assert len(group.lists[0]) == full


@pytest.mark.parametrize("fault", [SERVER_HUNG, SERVER_DOWN], ids=["hung", "down"])
@simulated
async def test_a_rest_does_not_use_up_the_time_that_a_standby_has_to_answer(monkeypatch, fault):
    group = await start(monkeypatch)
    for _ in range(2):
        await asyncio.sleep(3)
        group.change("c", **fault)
        asyncio.get_running_loop().call_later(0.4, lambda: group.change("c", **HEALTHY))
        assert await group.commit() > 0.3
        assert group.lists == ("bc", "bc")
        await group.rest()


@simulated
async def test_each_loss_of_only_the_agent_costs_one_message_and_drops_nobody(monkeypatch):
    group = await start(monkeypatch)
    for _ in range(2):
        wal = group.wal
        group.change("c", **AGENT_DOWN)
        await group.rest()
        assert (group.lists, group.wal) == (("bc", "bc"), wal + 2)
        group.change("c", **HEALTHY)
        await group.rest()


@simulated
async def test_no_wal_is_written_for_a_stopped_standby_that_was_lost_before(monkeypatch):
    """pg_upgrade refuses a logical slot with unread changes."""
    group = await start(monkeypatch, mode="strict")
    group.change("c", **HOST_LOST)
    await asyncio.sleep(5)
    await reboot(group, "c")
    wal = group.wal
    for name in "bc":
        group.change(name, **STOPPED)
        await asyncio.sleep(10)
    assert (group.lists, group.wal) == (("c", "c"), wal)


@every_kind
@pytest.mark.parametrize("event", ["new agent", "reboot", "restart"])
@pytest.mark.parametrize("after_s", [0, 1.5, 5])
@simulated
async def test_a_lost_standby_is_dropped_whenever_the_primary_is_interrupted(
    monkeypatch, kind, event, after_s
):
    group = await start(monkeypatch, **kind)
    for _ in range(2):
        lost, other = first_and_other(group)
        group.change(lost, **HOST_LOST)
        await asyncio.sleep(after_s)
        if event != "new agent":
            group.change(lost, **SERVER_DOWN)
        if event == "restart":
            await group.restart_server()
        else:
            await group.start_agent(server_runs=event == "new agent")
        await asyncio.sleep(5)
        assert group.lists == (other, other)
        assert await group.commit() == 0
        await reboot(group, lost)


@pytest.mark.parametrize("mode", ["on", "strict"])
@simulated
async def test_the_standby_that_was_lost_first_may_return_first(monkeypatch, mode):
    group = await start(monkeypatch, mode=mode)
    for first, last in ("bc", "cb"):
        for name in (first, last):
            await group.commit()
            group.change(name, **HOST_LOST)
            await asyncio.sleep(5)
        assert group.lists == ((last, last) if mode == "strict" else ("", ""))
        commit = asyncio.create_task(group.commit())
        await asyncio.sleep(10)
        assert commit.done() == (mode == "on")
        group.change(first, **HEALTHY)
        await asyncio.sleep(3)
        assert (group.lists, commit.done()) == ((first, first), True)
        await reboot(group, last)
        assert group.lists == ("bc", "bc")


@every_kind
@pytest.mark.parametrize("new", ["d", "same name"])
@simulated
async def test_a_removed_standby_is_replaced_by_one_that_has_caught_up(monkeypatch, kind, new):
    group = await start(monkeypatch, **kind)
    lost, other = first_and_other(group)
    new = lost if new == "same name" else new
    group.change(lost, **STOPPED)
    del group.standbys[lost]
    await group.commit()
    await group.rest()
    group.change(new, confirms=False)
    await asyncio.sleep(10)
    await group.commit()
    assert group.lists == (other, other)
    group.change(new, **HEALTHY)
    await group.rest()
    group.change(other, **HOST_LOST)
    await asyncio.sleep(5)
    assert group.lists == (new, new)


@every_kind
@simulated
async def test_each_standby_of_a_rolling_restart_is_released_and_taken_back(monkeypatch, kind):
    group = await start(monkeypatch, **kind)
    full = len(group.lists[0])
    for name in "bcb":
        group.leaving.announce(name)
        group.signs.note(Sign.ROLE)
        await asyncio.sleep(4)
        assert group.leaving.released == name
        group.change(name, **SERVER_DOWN)
        assert await group.commit() == 0
        group.change(name, **HEALTHY)
        await asyncio.sleep(10)
        group.leaving.announce("")
        group.signs.note(Sign.ROLE)
        await group.rest()
        assert len(group.lists[0]) == full


@pytest.mark.parametrize("kind", [{}, {"quorum": 1}], ids=["all", "quorum"])
@simulated
async def test_nosync_holds_through_a_loss_and_ends_when_it_is_removed(monkeypatch, kind):
    group = await start(monkeypatch, **kind)
    for _ in range(2):
        group.change("c", nosync=True)
        await group.rest()
        assert group.lists == ("b", "b")
        group.change("c", **AGENT_DOWN)
        await group.rest()
        assert group.lists == ("b", "b")
        group.change("c", **HEALTHY)
        await group.start_agent(server_runs=True)
        await group.rest()
        assert group.lists == ("b", "b")
        group.change("c", nosync=False)
        await group.rest()
        assert group.lists == ("bc", "bc")


@pytest.mark.slow
@every_kind
@pytest.mark.parametrize("seed", range(3))
@simulated
async def test_no_sequence_of_faults_loses_a_commit_or_leaves_a_trace(monkeypatch, kind, seed):
    group, rng, commits = await start(monkeypatch, **kind), random.Random(seed), []
    full, names = len(group.lists[0]), "bc"
    states = [HOST_LOST, SERVER_HUNG, SERVER_DOWN, AGENT_DOWN, STOPPED, *[HEALTHY] * 5]
    for _ in range(10):
        for _ in range(5):
            group.change(rng.choice(names), **rng.choice(states))
            group.in_doubt = rng.choice([0, 0, 2])
            if rng.random() < 0.5:
                commits.append(asyncio.create_task(group.commit()))
            await asyncio.sleep(rng.choice([0.1, 0.6, 1.1, 1.6, 5]))
            if rng.random() < 0.2:
                group.in_doubt = 0
                await group.start_agent(server_runs=True)
        for name in names:
            group.change(name, **HEALTHY)
        await group.rest()
        await asyncio.gather(*commits)
        promotable, awaited = group.lists
        assert (len(promotable), awaited) == (full, promotable)
