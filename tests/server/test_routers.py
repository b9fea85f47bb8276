"""Routers' registrations, and the wait for them before a planned move."""

import asyncio
from dataclasses import replace
from unittest.mock import AsyncMock

import grpc
import pytest

from coord.api.v1 import admin_pb2, discovery_pb2, member_pb2
from coord.cli.commands.status import format_status
from coord.core.commands import (
    DeleteGroup,
    Ending,
    Renew,
    ReportRouter,
    SetDrain,
    SetPause,
    Transfer,
)
from coord.core.drain_times import DRAIN_TIMEOUT_MS, PREPARE_TIMEOUT_MS
from coord.core.events import ReleaseAsked
from coord.core.fsm.routers import ROUTERS_MAX
from coord.core.levels import SERVING_LEVEL
from coord.core.planning import requests
from coord.core.planning.ranking import FAILED, Report
from coord.core.planning.routers import LEASE_MS
from coord.core.serving import SlotState, slot_state
from coord.core.state import Cause, Router
from coord.errors import CoordError
from coord.server.admin.switchover import run_switchover
from coord.wire.states import decode_state, encode_state
from tests.support.server.one_node import OneNode, join
from tools.polling import eventually


class Node(OneNode):
    """Group "g" with the primary "a" and the standby "b"."""

    def __init__(self, *routers, members="ab", **spec):
        super().__init__()
        self.state.feature_level = SERVING_LEVEL
        self.create("g", **{"lease_ms": 60_000} | spec)
        for member in members:
            join(self, member)
        for router in routers:
            self.report(router)
        self.asked = []
        self.subscribe(lambda events: self.asked.extend(filter(_is_request, events)))

    @property
    def slot(self):
        return self.state.groups["g"].slots[0]

    @property
    def routers(self):
        return [router.id for router in self.state.groups["g"].routers]

    def report(self, router, **fields):
        self.apply(ReportRouter(group="g", router=Router(id=router), **fields))

    def switch(self):
        self.apply(requests.switchover(self.view(), "g", 0, "b"))

    def close(self, member):
        ending = Ending(handle=self.state.session_of("g", member).handle, cause=Cause.CLOSED)
        self.apply(self.planner.complete(self.view(), Transfer(endings=(ending,))))

    def pass_with_routers(self, ms):
        """The routers go on reporting, but never drain."""
        for start in range(0, ms, 100):
            for one in self.router_reports.of(self.state.groups["g"], self.leases.now_ms).values():
                one.heard_ms, one.to = self.leases.now_ms, one.to or ""
            self.pass_ms(min(100, ms - start))


def _is_request(event):
    return isinstance(event, ReleaseAsked)


def report(env, router="r1", address="10.0.0.1:80", group="g", **fields):
    described = {"id": router, "address": address, "protocol": "http"}
    request = discovery_pb2.ReportRouterRequest(group=group, router=described, **fields)
    return env.discovery.ReportRouter(request)


# ---- registration ----


async def test_a_router_is_listed_until_it_leaves(serving):
    async with serving(Node()) as env:
        response = await report(env)
        assert response.lease.ToMilliseconds() == LEASE_MS
        assert response.drain_timeout.ToMilliseconds() == DRAIN_TIMEOUT_MS
        status = await env.admin.GetStatus(admin_pb2.GetStatusRequest())
        lines = [line.split() for line in format_status(status)]
        assert ["g/r1", "http", "10.0.0.1:80", "primary"] in lines
        await report(env, leave=True)
        applied = env.node.state.applied
        await report(env, leave=True)
        assert (env.node.routers, env.node.state.applied) == ([], applied)


async def test_renewals_write_nothing_and_silence_ends_a_registration(serving):
    async with serving(Node()) as env:
        await report(env)
        applied = env.node.state.applied
        for _ in range(3):
            env.node.pass_ms(LEASE_MS - 100)
            await report(env)
        assert (env.node.routers, env.node.state.applied) == (["r1"], applied)
        env.node.pass_ms(LEASE_MS)
        assert env.node.routers == []


async def test_a_router_on_slow_hosts_may_be_silent_for_longer(serving):
    async with serving(Node()) as env:
        env.node.timeout_factor = env.node.router_reports.timeout_factor = 4
        response = await report(env)
        assert (response.timeout_factor, response.lease.ToMilliseconds()) == (4, 4 * LEASE_MS)
        env.node.pass_ms(4 * LEASE_MS - 100)
        assert env.node.routers == ["r1"]
        env.node.pass_ms(200)
        assert env.node.routers == []


async def test_a_router_on_slow_hosts_gets_longer_for_a_confirmed_read(serving, monkeypatch):
    async with serving(Node()) as env:
        monkeypatch.setattr("coord.system.timeouts._factor", 4.0)
        env.node.read_barrier = barrier = AsyncMock()
        request = discovery_pb2.GetPrimaryRequest(
            group="g", consistency=discovery_pb2.CONSISTENCY_LINEARIZABLE
        )
        await env.discovery.GetPrimary(request)
        barrier.assert_awaited_once_with(timeout_ms=20_000)


def test_a_new_leader_gives_each_router_a_full_lease():
    node = Node("r1")
    node.pass_ms(LEASE_MS - 100)
    node.restart_planner()
    node.pass_ms(LEASE_MS - 100)
    assert node.routers == ["r1"]
    node.pass_ms(200)
    assert node.routers == []


@pytest.mark.parametrize(
    ("fields", "code", "text"),
    [
        ({"router": "r0"}, "ALREADY_EXISTS", "must not share an ID"),
        ({"router": "r0", "leave": True}, "ALREADY_EXISTS", "must not share an ID"),
        ({"router": "new"}, "RESOURCE_EXHAUSTED", "its limit"),
        ({"router": "a b"}, "INVALID_ARGUMENT", "not a valid name"),
        ({"group": "other"}, "NOT_FOUND", "other"),
    ],
)
async def test_a_refused_report_writes_nothing(serving, fields, code, text):
    async with serving(Node(*(f"r{number}" for number in range(ROUTERS_MAX)))) as env:
        applied = env.node.state.applied
        with pytest.raises(grpc.aio.AioRpcError, match=text) as refused:
            await report(env, **fields)
        assert (refused.value.code().name, env.node.state.applied) == (code, applied)


def test_a_deleted_group_takes_its_routers_with_it():
    node = Node("r1", members="")
    node.apply(DeleteGroup(request_id="", name="g"))
    node.create("g")
    assert node.routers == []


# ---- planned moves ----


def test_without_routers_the_owner_is_asked_at_once():
    node = Node()
    node.switch()
    assert len(node.asked) == 1


def test_the_owner_is_asked_when_every_router_has_drained_or_left():
    node = Node("r1", "r2")
    node.switch()
    assert slot_state(node.slot) is SlotState.DRAINING
    node.report("r1", drained_term=node.slot.term)
    node.report("r3")  # It registers in the middle of the move.
    node.report("r2", leave=True)
    node.report("r3", drained_term=node.slot.term + 1)
    assert node.asked == []
    assert decode_state(encode_state(node.state)).groups == node.state.groups
    node.report("r3", drained_term=node.slot.term)
    node.report("r4")  # Too late to wait for.
    assert [event.reason for event in node.asked] == ["switchover"]
    assert node.slot.release.routers == ()


async def test_a_unary_heartbeat_carries_no_request_while_routers_drain(serving):
    async with serving(Node()) as env:
        await report(env)
        env.node.switch()
        session = env.node.state.session_of("g", "a").id

        async def requested(sequence):
            request = member_pb2.HeartbeatRequest(
                beat={"session_id": session, "sequence": sequence}
            )
            return len((await env.members.Heartbeat(request)).release_requested)

        assert await requested(1) == 0
        await report(env, drained_term=env.node.slot.term)
        assert await requested(2) == 1


def test_a_slow_router_is_named_and_costs_the_owner_none_of_its_time():
    node = Node("fast", "slow", release_timeout_ms=2000)
    node.switch()
    node.report("fast", drained_term=node.slot.term)
    node.pass_with_routers(DRAIN_TIMEOUT_MS - 100)
    assert node.asked == []
    node.pass_with_routers(100)
    assert len(node.asked) == 1
    node.pass_with_routers(1900)
    assert not node.state.session_of("g", "a").refused
    node.pass_with_routers(100)
    assert node.state.session_of("g", "a").refused
    node.close("a")
    transition = node.state.history["g"][-1]
    assert transition.evidence == "switchover; router slow did not drain within 5000 ms"
    assert transition.decide_ms == DRAIN_TIMEOUT_MS + 2000


def test_a_router_that_expires_ends_the_wait():
    node = Node("r1")
    node.pass_ms(LEASE_MS - 100)
    node.switch()
    node.pass_ms(100)
    assert len(node.asked) == 1


def test_a_new_leader_does_not_start_the_wait_again():
    node = Node("r1")
    node.switch()
    node.pass_with_routers(DRAIN_TIMEOUT_MS - 1000)
    node.restart_planner()
    node.pass_with_routers(1000)
    assert len(node.asked) == 1


def test_a_router_does_not_delay_a_failover():
    node = Node("r1", lease_ms=1000)
    node.switch()
    node.pass_ms(500)
    node.apply(Renew(handles=(node.state.session_of("g", "b").handle,), sequences=(1,)))
    node.pass_ms(600)
    assert (node.slot.last_member, node.slot.release) == ("b", None)


@pytest.mark.parametrize("draining", [False, True])
def test_a_router_does_not_delay_a_move_from_a_failed_owner(draining):
    node = Node("r1")
    if draining:
        node.switch()
    node.member_reports[node.slot.owner] = Report(health=FAILED)
    node.planner.touch("g")
    node.pass_ms(1)
    assert len(node.asked) == 1
    assert "did not drain" not in node.asked[0].reason


def test_only_the_first_slot_waits_for_routers():
    node = Node("r1", members="a", slots=2)
    join(node, "b")
    node.apply(SetDrain(request_id="", group="g", member="a"))
    assert [event.slot for event in node.asked] == [1]


async def test_a_switchover_is_abandoned_if_its_successor_goes():
    node = Node("r1", release_timeout_ms=1000)
    before = node.slot
    options = {"reason": "", "actor": "", "request_id": "r"}
    switchover = asyncio.create_task(run_switchover(node, "g", 0, "b", **options))
    await eventually(lambda: node.slot.release)
    node.close("b")
    with pytest.raises(CoordError, match="'a' owns it"):
        await switchover
    assert (node.slot, node.asked) == (before, [])

    # The next request for the same term has timers of its own.
    node.pass_with_routers(DRAIN_TIMEOUT_MS)
    join(node, "b")
    node.switch()
    node.pass_with_routers(100)
    assert node.asked == []


def test_a_switchover_is_abandoned_if_its_successor_fails():
    node = Node("r1")
    node.switch()
    node.member_reports[node.state.session_of("g", "b").handle] = Report(health=FAILED)
    node.planner.touch("g")
    node.pass_ms(1)
    assert (slot_state(node.slot), node.asked) == (SlotState.SERVING, [])


def test_a_drain_is_abandoned_if_no_successor_remains():
    node = Node("r1")
    node.apply(Renew(handles=(node.state.session_of("g", "b").handle,), sequences=(1,)))
    node.apply(SetDrain(request_id="", group="g", member="a"))
    assert slot_state(node.slot) is SlotState.DRAINING
    node.close("b")
    assert (slot_state(node.slot), node.asked) == (SlotState.SERVING, [])


@pytest.mark.parametrize("state", [{"starting": True}, {"not_serving": True}])
def test_a_move_from_an_owner_that_does_not_serve_waits_for_no_router(state):
    node = Node("r1")
    group = node.state.groups["g"]
    node.state.groups["g"] = replace(group, slots=(replace(node.slot, **state),))
    node.switch()
    assert len(node.asked) == 1


# ---- the owner of a database prepares first ----


def with_data(node, *, reports_serving=True):
    state, owner = node.state, node.slot.owner
    state.groups["g"] = replace(state.groups["g"], data="database")
    state.sessions[owner] = replace(state.sessions[owner], reports_serving=reports_serving)
    return node


async def test_routers_see_a_move_only_when_the_owner_has_prepared(serving):
    async with serving(with_data(Node("r1"))) as env:
        node, term = env.node, env.node.slot.term
        session = node.state.session_of("g", "a").id

        async def beat(sequence, **fields):
            """Whether the owner is asked to prepare, and what routers see."""
            beat = {"session_id": session, "sequence": sequence}
            answer = await env.members.Heartbeat(member_pb2.HeartbeatRequest(beat=beat, **fields))
            slot = (await env.discovery.GetPrimary(discovery_pb2.GetPrimaryRequest(group="g"))).slot
            return answer.roles.HasField("prepare_timeout"), slot.state, slot.moving_to

        leaving = {"session_id": session, "term": term, "leaving": True}
        prepared = {"session_id": session, "term": term, "prepared": True}
        assert await beat(1, handover=prepared) == (False, "serving", "")
        node.switch()
        node.report("r1", drained_term=term)  # Left over from a move that was abandoned.
        assert decode_state(encode_state(node.state)).groups == node.state.groups
        assert await beat(2, handover=leaving) == (True, "serving", "")
        assert await beat(3, handover=prepared) == (False, "draining", "b")
        assert node.asked == []
        node.report("r1", drained_term=term)
        assert len(node.asked) == 1


def test_a_preparation_is_bounded_and_costs_the_routers_none_of_their_time():
    node = with_data(Node("r1"))
    node.switch()
    node.pass_with_routers(PREPARE_TIMEOUT_MS - 100)
    assert slot_state(node.slot) is SlotState.SERVING
    node.pass_with_routers(DRAIN_TIMEOUT_MS)
    assert (slot_state(node.slot), node.asked) == (SlotState.DRAINING, [])
    node.pass_with_routers(100)
    assert len(node.asked) == 1


def test_a_preparation_ends_when_the_last_router_leaves():
    node = with_data(Node("r1"))
    node.switch()
    node.report("r1", leave=True)
    assert (slot_state(node.slot), len(node.asked)) == (SlotState.DRAINING, 1)


def test_an_older_owner_is_not_asked_to_prepare():
    node = with_data(Node("r1"), reports_serving=False)
    node.switch()
    assert slot_state(node.slot) is SlotState.DRAINING


# ---- moves that the owner begins ----


async def test_an_owner_learns_of_routers_and_can_ask_for_a_drain(serving):
    async with serving(Node(members="")) as env:
        stream = env.connect()
        session = (await stream.join("g", "a")).session_id
        await report(env)
        while not (await stream.read("roles")).HasField("drain_timeout"):
            pass
        term = env.node.slot.term
        await env.members.Heartbeat(
            member_pb2.HeartbeatRequest(handover={"session_id": session, "term": term + 1})
        )
        assert env.node.slot.release is None
        await stream.send(handover={"session_id": session, "term": term, "leaving": True})
        await eventually(lambda: env.node.slot.release)
        assert env.node.asked == []
        await report(env, drained_term=term)
        assert (await stream.read("release_requested")).slot_term.term == term


@pytest.mark.parametrize(("leaving", "cause"), [(True, Cause.CLOSED), (False, Cause.RELEASED)])
async def test_a_handover_has_the_cause_of_the_close_or_release_that_follows(
    serving, leaving, cause
):
    async with serving(Node("r1")) as env:
        session = env.node.state.session_of("g", "a").id
        handover = {"session_id": session, "term": 1, "leaving": leaving}
        await env.members.Heartbeat(member_pb2.HeartbeatRequest(handover=handover))
        assert env.node.slot.release.cause == cause


async def test_a_handover_that_another_move_overtakes_is_no_error(serving):
    async with serving(Node("r1", members="abc")) as env:
        node, submit = env.node, env.node.submit

        async def submit_second(command, **options):
            node.close("a")
            return await submit(command, **options)

        node.submit = submit_second
        handover = {"session_id": node.state.session_of("g", "a").id, "term": 1}
        await env.members.Heartbeat(member_pb2.HeartbeatRequest(handover=handover))
        assert (node.slot.term, node.slot.release) == (2, None)


async def test_an_owner_that_leaves_a_paused_group_gets_no_successor(serving):
    async with serving(Node("r1")) as env:
        node = env.node
        node.apply(SetPause(request_id="", group="g", paused=True))
        handover = {"session_id": node.state.session_of("g", "a").id, "term": 1, "leaving": True}
        await env.members.Heartbeat(member_pb2.HeartbeatRequest(handover=handover))
        node.pass_with_routers(DRAIN_TIMEOUT_MS)
        node.close("a")
        assert slot_state(node.slot) is SlotState.VACANT
        assert "the member left; router r1 did not drain" in node.state.history["g"][-1].evidence
