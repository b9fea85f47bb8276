"""The leader runs each scheduled operation once, when it is due and safe."""

from typing import Any

import pytest
from google.protobuf.duration_pb2 import Duration

from coord.api.v1 import admin_pb2, types_pb2
from coord.core.commands import KeepAppointment
from coord.server.admin.scheduler import INTERRUPTED_MS
from tests.support.server.members import join, refusal, stop_members
from tests.support.waiting import until

HOUR_MS = 3_600_000


async def schedule(env: Any, act: str, in_ms: int = 0, **fields: Any) -> types_pb2.Appointment:
    requested = types_pb2.Appointment(group="payments", act=act, **fields)
    if in_ms:
        requested.at.FromMilliseconds(env.node.clock.wall_ms() + in_ms)
    return (await env.admin.Schedule(admin_pb2.ScheduleRequest(appointment=requested))).appointment


async def listed(env: Any) -> list[types_pb2.Appointment]:
    request = admin_pb2.ListAppointmentsRequest()
    return list((await env.admin.ListAppointments(request)).appointments)


@pytest.mark.slow
async def test_a_scheduled_switchover_runs_when_due_and_not_before(serving: Any) -> None:
    async with serving() as env:
        env.node.create("payments", lease_ms=10_000)
        members = await join(env, "payments", "gateway-1", "gateway-2")
        created = await schedule(env, "switchover", HOUR_MS, to="gateway-2", reason="disk")
        env.server.scheduler.start_due()
        assert env.node.state.owner_of("payments").member == "gateway-1"
        assert [one.id for one in await listed(env)] == [created.id]
        env.node.clock.ms += HOUR_MS
        await until(lambda: not env.node.state.appointments)
        assert env.node.state.owner_of("payments").member == "gateway-2"
        last = env.node.state.history["payments"][-1]
        assert (last.cause.name, last.evidence) == ("SWITCHOVER", "disk")
        stop_members(members)


@pytest.mark.slow
async def test_a_due_operation_waits_while_the_wall_clocks_have_jumped(serving: Any) -> None:
    async with serving() as env:
        node = env.node
        node.create("payments", lease_ms=10_000)
        members = await join(env, "payments", "gateway-1", "gateway-2")
        await schedule(env, "switchover", 1000, to="gateway-2")
        node.clock.wall_ms = lambda: 0
        node.clock.ms += 1000
        node.cluster_clock.update([node.name])
        env.server.scheduler.start_due()
        [waiting] = await listed(env)
        assert waiting.outcome == "waits: the wall clocks of most nodes have just jumped"
        del node.clock.wall_ms
        node.cluster_clock.update([node.name])
        await until(lambda: not node.state.appointments)
        assert node.state.owner_of("payments").member == "gateway-2"
        stop_members(members)


async def test_a_retry_with_a_delay_returns_the_first_operation(serving: Any) -> None:
    async with serving() as env:
        env.node.create("payments")
        request = admin_pb2.ScheduleRequest(
            appointment={"group": "payments", "act": "switchover", "at": {"seconds": 1}},
            delay={"seconds": 60},
            request_id="once",
        )
        first = (await env.admin.Schedule(request)).appointment
        assert first.at.ToMilliseconds() == env.node.clock.wall_ms() + 60_000
        env.node.clock.ms += 1000
        assert (await env.admin.Schedule(request)).appointment == first


async def test_a_scheduled_operation_can_be_cancelled(serving: Any) -> None:
    async with serving() as env:
        env.node.create("payments")
        created = await schedule(env, "switchover", HOUR_MS)
        group = (await env.admin.GetGroup(admin_pb2.GetGroupRequest(name="payments"))).group
        assert [one.id for one in group.appointments] == [created.id]
        cancel = admin_pb2.CancelAppointmentRequest(id=created.id, dry_run=True)
        await env.admin.CancelAppointment(cancel)
        assert await listed(env)
        cancel.dry_run = False
        await env.admin.CancelAppointment(cancel)
        assert await listed(env) == []
        assert "ids: none" in (await refusal(env.admin.CancelAppointment(cancel)))[1]


@pytest.mark.slow
async def test_a_drill_waits_until_every_standby_is_eligible(serving: Any) -> None:
    async with serving() as env:
        env.node.create("payments", lease_ms=300)
        members = await join(env, "payments", "gateway-1", "gateway-2", "gateway-3")
        failed = env.node.state.session_of("payments", "gateway-3").handle
        env.node.member_reports[failed] = type(env.node.facts(failed).report)(
            health=2, detail="no disk"
        )
        await schedule(env, "drill", every=Duration(seconds=86_400))
        await until(lambda: env.server.scheduler.waiting)
        [entry] = await listed(env)
        assert entry.outcome.startswith(
            "waits until every standby is eligible (gateway-3: rejected"
        )
        assert not env.node.state.history["payments"][1:]
        del env.node.member_reports[failed]
        await until(lambda: any(a.outcome for a in env.node.state.appointments.values()))
        [entry] = await listed(env)
        assert entry.outcome.startswith("switchover passed")
        assert entry.at.ToMilliseconds() - env.node.clock.wall_ms() == 86_400_000
        [drill] = (await env.admin.ListDrills(admin_pb2.ListDrillsRequest())).drills
        assert drill.passed
        stop_members(members)


@pytest.mark.slow
async def test_a_drill_started_by_another_leader_is_not_repeated(serving: Any) -> None:
    async with serving() as env:
        env.node.create("payments", lease_ms=10_000)
        members = await join(env, "payments", "gateway-1", "gateway-2", drillable=True)
        created = await schedule(env, "drill", HOUR_MS, kind="crash")
        stored = env.node.state.appointments[created.id]
        now_ms = env.node.clock.wall_ms()
        env.node.apply(
            KeepAppointment(request_id="", id=created.id, due_ms=stored.due_ms, at_ms=now_ms)
        )
        env.node.clock.ms += HOUR_MS + INTERRUPTED_MS
        await until(lambda: not env.node.state.appointments)
        assert env.node.state.owner_of("payments").member == "gateway-1"
        [drill] = (await env.admin.ListDrills(admin_pb2.ListDrillsRequest())).drills
        assert not drill.passed
        assert "the node that ran the drill stopped" in drill.detail
        stop_members(members)


async def test_a_follower_runs_no_scheduled_operation(serving: Any) -> None:
    async with serving() as env:
        env.node.create("payments")
        await schedule(env, "switchover")
        env.node.leading = False
        env.server.scheduler.start_due()
        assert not env.server.scheduler._running


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({"act": "party"}, "switchover, drill"),
        ({"act": "drill", "kind": "earthquake"}, "there is no drill"),
        ({"act": "drill", "within": ["Someday"]}, "write for example"),
        ({"act": "switchover", "in_ms": -5000}, "passed already"),
        ({"act": "switchover", "slot": 4}, "no slot 4"),
    ],
)
async def test_an_invalid_schedule_request_is_refused(
    serving: Any, fields: dict[str, Any], message: str
) -> None:
    async with serving() as env:
        env.node.create("payments")
        assert message in (await refusal(schedule(env, **fields)))[1]
        assert not env.node.state.appointments
