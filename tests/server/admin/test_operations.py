"""Operators' changes, through a real server and the real state machine."""

import asyncio
from dataclasses import replace
from types import SimpleNamespace
from typing import Any

import grpc
import pytest
from google.protobuf.duration_pb2 import Duration

from coord.api.v1 import admin_pb2, types_pb2
from coord.core.state import GroupSpec
from coord.server.admin import drills
from tests.support.server.members import join, refusal, stop_members
from tools.polling import eventually


async def test_a_retried_create_makes_one_group(serving: Any) -> None:
    async with serving() as env:
        spec = types_pb2.GroupSpec(slots=3, lease=Duration(seconds=2))
        request = admin_pb2.CreateGroupRequest(name="payments", spec=spec, request_id="r")
        for _ in range(2):
            group = (await env.admin.CreateGroup(request)).group
            assert (group.generation, len(group.slots), group.spec.lease.seconds) == (1, 3, 2)
        request.request_id = "another"
        code, message = await refusal(env.admin.CreateGroup(request))
        assert code == grpc.StatusCode.ALREADY_EXISTS
        assert "coordctl group set payments" in message


async def test_only_a_creation_turns_an_unset_by_progress_on(serving: Any) -> None:
    async with serving() as env:
        create, update = admin_pb2.CreateGroupRequest, admin_pb2.UpdateGroupRequest
        assert (await env.admin.CreateGroup(create(name="new"))).group.spec.by_progress
        off = await env.admin.CreateGroup(create(name="off", spec={"by_progress": False}))
        assert not off.group.spec.by_progress
        updated = await env.admin.UpdateGroup(update(name="new", generation=1))
        assert not updated.group.spec.by_progress
        for spec, is_same in (({}, True), ({"by_progress": True}, False)):
            with pytest.raises(grpc.aio.AioRpcError) as raised:
                await env.admin.CreateGroup(create(name="off", spec=spec))
            assert (b"unchanged" in repr(raised.value.trailing_metadata()).encode()) is is_same


async def test_request_ids_are_scoped_to_the_kind_of_operation(serving: Any) -> None:
    async with serving() as env:
        await env.admin.CreateGroup(admin_pb2.CreateGroupRequest(name="g", request_id="1"))
        await env.admin.DeleteGroup(admin_pb2.DeleteGroupRequest(name="g", request_id="1"))
        assert not env.node.state.groups


async def test_a_dry_run_returns_the_real_errors_and_changes_nothing(serving: Any) -> None:
    async with serving() as env:
        before = env.node.state.copy()
        request = admin_pb2.CreateGroupRequest(name="payments", dry_run=True)
        assert (await env.admin.CreateGroup(request)).group.name == "payments"
        request.spec.lease.FromMilliseconds(10)
        assert (await refusal(env.admin.CreateGroup(request)))[0] == (
            grpc.StatusCode.INVALID_ARGUMENT
        )
        for call in (
            env.admin.DeleteGroup(admin_pb2.DeleteGroupRequest(name="x", dry_run=True)),
            env.admin.Pause(admin_pb2.PauseRequest(group="x", dry_run=True)),
            env.admin.RemoveMember(
                admin_pb2.RemoveMemberRequest(group="x", member="m", dry_run=True)
            ),
            env.admin.Drain(admin_pb2.DrainRequest(group="x", member="m", dry_run=True)),
        ):
            assert (await refusal(call))[0] == grpc.StatusCode.NOT_FOUND
        assert env.node.state == before


async def test_two_operators_cannot_undo_each_others_changes(serving: Any) -> None:
    async with serving() as env:
        env.node.create("payments")
        spec = types_pb2.GroupSpec(slots=2)
        request = admin_pb2.UpdateGroupRequest(name="payments", spec=spec)
        assert (await refusal(env.admin.UpdateGroup(request)))[0] == (
            grpc.StatusCode.INVALID_ARGUMENT
        )
        request.generation = 1
        assert (await env.admin.UpdateGroup(request)).group.generation == 2
        code, message = await refusal(env.admin.UpdateGroup(request))
        assert code == grpc.StatusCode.FAILED_PRECONDITION
        assert "was changed meanwhile" in message


async def test_a_pause_ends_by_itself_or_by_an_operator(serving: Any) -> None:
    async with serving() as env:
        env.node.create("payments")
        pause = admin_pb2.PauseRequest(
            group="payments", reason="disk", duration=Duration(seconds=9)
        )
        await env.admin.Pause(pause)
        result = (await env.admin.GetGroup(admin_pb2.GetGroupRequest(name="payments"))).group
        assert result.pause.until.ToMilliseconds() - result.pause.since.ToMilliseconds() == 9000
        await env.admin.Resume(admin_pb2.ResumeRequest(group="payments"))
        assert env.node.state.groups["payments"].pause is None


async def test_a_switchover_reports_the_new_owner_and_the_delay(serving: Any) -> None:
    async with serving() as env:
        env.node.create("payments")
        members = await join(env, "payments", "gateway-1", "gateway-2")
        request = admin_pb2.SwitchoverRequest(group="payments", reason="deploy", request_id="s")
        result = (await env.admin.Switchover(request)).transition
        assert [(m.old_owner, m.new_owner) for m in result.moves] == [("gateway-1", "gateway-2")]
        assert (result.cause, result.acknowledged.ToMilliseconds()) == ("switchover", 7)
        code, _ = await refusal(
            env.admin.Switchover(admin_pb2.SwitchoverRequest(group="payments", to="nobody"))
        )
        assert code == grpc.StatusCode.FAILED_PRECONDITION
        stop_members(members)


async def test_a_manual_failover_dry_run_reports_possible_losses(serving: Any) -> None:
    async with serving() as env:
        env.node.create("payments")
        members = await join(env, "payments", "gateway-1", "gateway-2")
        request = admin_pb2.FailoverRequest(group="payments", now=True, dry_run=True)
        assert "needs a target member" in (await refusal(env.admin.Failover(request)))[1]
        request.to = "gateway-2"
        preview = await env.admin.Failover(request)
        assert any("may still act as primary" in loss for loss in preview.losses)
        assert env.node.state.owner_of("payments").member == "gateway-1"
        request.dry_run = False
        result = await env.admin.Failover(request)
        assert result.transition.cause == "asserted"
        assert env.node.state.owner_of("payments").member == "gateway-2"
        stop_members(members)


async def test_draining_a_zone_lists_the_expected_moves(serving: Any) -> None:
    async with serving() as env:
        env.node.create("payments")
        env.node.create("orders")
        members = await join(env, "payments", "p1", zone="a")
        members += await join(env, "payments", "p2", zone="b")
        members += await join(env, "orders", "o1", zone="a")
        response = await env.admin.Drain(admin_pb2.DrainRequest(zone="a", reason="power"))
        assert list(response.moving) == [
            "orders: o1 -> no eligible member: it stays until there is one",
            "payments: p1 -> p2",
        ]
        assert env.node.state.drained_places == {"zone:a": "power"}
        await env.admin.Undrain(admin_pb2.UndrainRequest(zone="a"))
        assert not env.node.state.drained_places
        stop_members(members)


@pytest.mark.parametrize(
    ("drain", "code"),
    [
        ({}, grpc.StatusCode.INVALID_ARGUMENT),
        ({"group": "payments"}, grpc.StatusCode.INVALID_ARGUMENT),
        ({"zone": "a", "region": "b"}, grpc.StatusCode.INVALID_ARGUMENT),
        ({"zone": " "}, grpc.StatusCode.INVALID_ARGUMENT),
    ],
)
async def test_a_drain_needs_exactly_one_target(
    serving: Any, drain: dict[str, str], code: grpc.StatusCode
) -> None:
    async with serving() as env:
        assert (await refusal(env.admin.Drain(admin_pb2.DrainRequest(**drain))))[0] == code


async def test_a_removed_member_is_forgotten(serving: Any) -> None:
    async with serving() as env:
        env.node.create("payments", lease_ms=1000)
        await env.connect().join("payments", "gateway-1")
        await env.admin.RemoveMember(
            admin_pb2.RemoveMemberRequest(group="payments", member="gateway-1")
        )
        env.node.pass_ms(1100)
        assert not env.node.state.members["payments"]


async def test_leadership_goes_only_to_a_node_that_can_take_it(serving: Any) -> None:
    async with serving() as env:

        def transfer(to: str) -> Any:
            return env.admin.TransferLeadership(admin_pb2.TransferLeadershipRequest(to=to))

        await transfer("")
        await transfer("n2")
        assert (await refusal(transfer("n3")))[0] == grpc.StatusCode.FAILED_PRECONDITION
        assert "nodes: n1, n2, n3" in (await refusal(transfer("n9")))[1]
        assert env.node.state.audit[0].action == "transfer leadership"


# ---- drills ----


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["switchover", "crash", "freeze"])
async def test_a_drill_fails_the_group_over_and_records_the_result(serving: Any, kind: str) -> None:
    async with serving() as env:
        env.node.create("payments", lease_ms=1000, objective_ms=2000)
        members = await join(env, "payments", "gateway-1", "gateway-2", drillable=True)
        request = admin_pb2.RunDrillRequest(group="payments", kind=kind)
        drill = (await env.admin.RunDrill(request)).drill
        assert drill.passed, drill.detail
        assert drill.detail.startswith("gateway-1 to gateway-2")
        assert drill.delay.ToMilliseconds() == 7
        [recorded] = (await env.admin.ListDrills(admin_pb2.ListDrillsRequest())).drills
        assert recorded == drill
        stop_members(members)


async def test_a_slow_node_watches_the_new_primary_for_only_one_lease(serving, monkeypatch):
    late_polls = []

    async def sleep(seconds):
        late_polls.append(seconds)
        await asyncio.sleep(5 * seconds)

    monkeypatch.setattr(drills, "asyncio", SimpleNamespace(**vars(asyncio) | {"sleep": sleep}))
    async with serving() as env:
        env.node.create("payments", lease_ms=1000)
        members = await join(env, "payments", "gateway-1", "gateway-2", drillable=True)
        request = admin_pb2.RunDrillRequest(group="payments", kind="switchover")
        assert (await env.admin.RunDrill(request)).drill.passed
        assert 1 <= len(late_polls) <= 4
        stop_members(members)


async def test_a_drill_waits_for_the_renewal_of_a_successor_with_a_longer_lease(
    serving, monkeypatch
):
    monkeypatch.setattr(drills, "MARGIN_MS", 0)
    async with serving() as env:
        env.node.create("payments", lease_ms=1000)
        members = await join(env, "payments", "gateway-1")
        group = env.node.state.groups["payments"]
        env.node.state.groups["payments"] = replace(group, spec=GroupSpec(lease_ms=30_000))
        members += await join(env, "payments", "gateway-2")
        members[1].renews = False
        running = asyncio.ensure_future(
            env.admin.RunDrill(admin_pb2.RunDrillRequest(group="payments"))
        )
        await asyncio.wait([running], timeout=2.5)  # More than two leases of the old primary.
        members[1].renews = True
        drill = (await running).drill
        assert drill.passed, drill.detail
        stop_members(members)


async def test_a_follower_waits_for_a_drill_as_long_as_the_lease_requires(serving):
    allowed_ms = []

    async def leader(*_, timeout_ms, **__):
        allowed_ms.append(timeout_ms)
        return b""

    async with serving() as env:
        env.node.create("payments", lease_ms=60_000)
        await env.connect().join("payments", "gateway-1")
        env.node.leading, env.node.call_leader = False, leader
        await env.admin.RunDrill(admin_pb2.RunDrillRequest(group="payments", kind="freeze"))
    assert allowed_ms[0] > 3 * 60_000, "one lease each for the expiry, the watch and the renewal"


@pytest.mark.parametrize("fate", ["silent", "new term"])
async def test_a_drill_fails_unless_the_successor_renews_its_term(serving, monkeypatch, fate):
    monkeypatch.setattr(drills, "MARGIN_MS", 0)
    async with serving() as env:
        env.node.create("payments", lease_ms=1000)
        members = await join(env, "payments", "gateway-1", "gateway-2")
        running = asyncio.ensure_future(
            env.admin.RunDrill(admin_pb2.RunDrillRequest(group="payments"))
        )
        await eventually(lambda: env.node.state.owner_of("payments").member == "gateway-2")
        await asyncio.sleep(0.5)  # It renews during the watch.
        if fate == "silent":
            members[1].renews = False
        else:
            group = env.node.state.groups["payments"]
            slot = replace(group.slots[0], term=group.slots[0].term + 1)
            env.node.state.groups["payments"] = replace(group, slots=(slot,))
            env.node.state.highest_term = slot.term
        drill = (await running).drill
        assert not drill.passed
        assert ("has not renewed" if fate == "silent" else "lost the role again") in drill.detail
        stop_members(members)


async def test_a_drill_that_would_be_an_outage_is_refused(serving: Any) -> None:
    async with serving() as env:
        env.node.create("payments")

        async def drill(kind: str) -> tuple[grpc.StatusCode, str]:
            request = admin_pb2.RunDrillRequest(group="payments", kind=kind, dry_run=True)
            return await refusal(env.admin.RunDrill(request))

        assert "no primary" in (await drill("crash"))[1]
        members = await join(env, "payments", "gateway-1")
        assert "an outage: If its primary crashed" in (await drill("switchover"))[1]
        members += await join(env, "payments", "gateway-2")
        assert "does not allow crash" in (await drill("crash"))[1]
        assert (await drill("earthquake"))[0] == grpc.StatusCode.INVALID_ARGUMENT
        assert [entry.action for entry in env.node.state.audit] == ["group create"]
        stop_members(members)


async def test_a_failed_drill_switches_back_to_the_old_primary(
    serving: Any,
) -> None:
    async with serving() as env:
        env.node.create("payments", lease_ms=1000)
        members = await join(env, "payments", "gateway-1", "gateway-2")
        successor = env.node.state.session_of("payments", "gateway-2").handle
        facts = env.node.facts(successor)
        env.node.member_reports[successor] = type(facts.report)(health=1, detail="cold caches")
        request = admin_pb2.RunDrillRequest(group="payments")
        drill = (await env.admin.RunDrill(request)).drill
        assert not drill.passed
        assert "gateway-2 reports itself degraded: cold caches" in drill.detail
        assert drill.detail.endswith("gateway-1 is primary again")
        assert env.node.state.owner_of("payments").member == "gateway-1"
        stop_members(members)


async def test_explain_gives_the_reason_why_a_member_is_not_primary(serving: Any) -> None:
    async with serving() as env:
        env.node.create("payments")
        members = await join(env, "payments", "gateway-1", "gateway-2")
        request = admin_pb2.ExplainRequest(group="payments", member="gateway-2")
        result = await env.admin.Explain(request)
        assert "gateway-2 is next in line (healthy)." in list(result.summary)
        stop_members(members)
