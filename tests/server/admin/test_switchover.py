"""A switchover or failover returns when the transfer has ended, whether or not it succeeded."""

import asyncio

import pytest

from coord.core.commands import Open, Release, Renew, SetDrain, Transfer
from coord.core.planning.ranking import Report
from coord.core.replication import Replication, ReplicationState
from coord.core.state import Opening
from coord.errors import Conflict, CoordError
from coord.server.admin.switchover import run_failover, run_switchover
from tests.support.server.one_node import OneNode
from tests.support.waiting import until


def two_members(slots=1):
    """Member 'a' owns every slot."""
    node = OneNode()
    node.create("g", slots=slots)
    for name in "ab":
        node.apply(Open(request_id=name, opening=Opening(id=name.encode(), group="g", member=name)))
        node.pass_ms(1000)
    return node


async def test_a_slot_that_returns_to_its_owner_fails_the_switchover():
    node = two_members()
    call = asyncio.create_task(
        run_switchover(node, "g", 0, "b", reason="", actor="", request_id="r", timeout_ms=2000)
    )
    await until(lambda: "r" in node.state.requests)
    node.apply(SetDrain(request_id="drain", group="g", member="b", drained=True))
    slot = node.state.groups["g"].slots[0]
    release = Release(handle=slot.owner, slot=0, term=slot.term)
    await node.submit(Transfer(request_id="release", releases=(release,)))
    with pytest.raises(CoordError, match="'a' owns it") as failure:
        await call
    assert type(failure.value) is CoordError


async def test_a_failover_returns_although_its_transition_omits_the_slot():
    node = two_members(slots=101)
    index, _ = await run_failover(
        node, "g", 100, "b", now=True, reason="", actor="", request_id="r", timeout_ms=2000
    )
    [transition] = [one for one in node.state.history["g"] if one.index == index]
    assert 100 not in [move.slot for move in transition.moves]
    assert node.state.groups["g"].slots[100].last_member == "b"


def report_lag(node, lag_ms):
    replication = Replication(state=ReplicationState.STREAMING, lag_ms=lag_ms)
    node.member_reports[node.state.session_of("g", "b").handle] = Report(replication=replication)


async def pass_with_heartbeats(node, ms):
    for _ in range(0, ms, 500):
        node.pass_ms(500)
        handles = tuple(node.state.sessions)
        node.apply(Renew(handles=handles, sequences=(node.clock.ms,) * len(handles)))
        await asyncio.sleep(0)


def start_switchover(node):
    return asyncio.create_task(
        run_switchover(node, "g", 0, "", reason="", actor="", request_id="r", timeout_ms=20_000)
    )


async def test_a_switchover_asks_the_owner_only_when_the_standby_has_caught_up():
    node = two_members()
    report_lag(node, 25_000)
    call = start_switchover(node)
    await pass_with_heartbeats(node, 5000)
    assert "r" not in node.state.requests
    report_lag(node, 300)
    await until(lambda: node.state.groups["g"].slots[0].release)
    call.cancel()


async def test_a_switchover_is_refused_in_time_if_the_standby_stays_behind():
    node = two_members()
    report_lag(node, 25_000)
    call = start_switchover(node)
    await pass_with_heartbeats(node, 11_000)
    with pytest.raises(Conflict, match=r"25\.0 s behind"):
        await call
    assert node.state.groups["g"].slots[0].release is None


async def test_a_waiting_switchover_does_not_move_a_later_primary():
    node = two_members()
    report_lag(node, 25_000)
    call = start_switchover(node)
    await pass_with_heartbeats(node, 500)
    await run_failover(node, "g", 0, "b", now=True, reason="", actor="", request_id="other")
    with pytest.raises(Conflict, match="changed while"):
        await call
