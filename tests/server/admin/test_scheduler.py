"""What is scheduled is done by whoever leads: in its time, once, and when all is well."""

from collections.abc import Awaitable, Callable
from typing import Any

import pytest
from google.protobuf.duration_pb2 import Duration

from coord.api.v1 import admin_pb2, types_pb2
from coord.core.commands import KeepAppointment
from coord.server.admin.scheduler import INTERRUPTED_MS
from tests.server.helpers import join, part, refusal

HOUR_MS = 3_600_000
Wait = Callable[[Callable[[], Any]], Awaitable[None]]


async def schedule(world: Any, act: str, in_ms: int = 0, **said: Any) -> types_pb2.Appointment:
    wanted = types_pb2.Appointment(group="payments", act=act, **said)
    if in_ms:
        wanted.at.FromMilliseconds(world.node.clock.wall_ms() + in_ms)
    return (await world.admin.Schedule(admin_pb2.ScheduleRequest(appointment=wanted))).appointment


async def listed(world: Any) -> list[types_pb2.Appointment]:
    request = admin_pb2.ListAppointmentsRequest()
    return list((await world.admin.ListAppointments(request)).appointments)


async def test_a_scheduled_switchover_runs_when_due_and_not_before(
    serving: Any, eventually: Wait
) -> None:
    async with serving() as world:
        world.node.create("payments", lease_ms=10_000)
        members = await join(world, "payments", "gateway-1", "gateway-2")
        made = await schedule(world, "switchover", HOUR_MS, to="gateway-2", reason="disk")
        world.server.scheduler.start_due()
        assert world.node.state.owner_of("payments").member == "gateway-1"
        assert [one.id for one in await listed(world)] == [made.id]
        world.node.clock.ms += HOUR_MS
        await eventually(lambda: not world.node.state.appointments)
        assert world.node.state.owner_of("payments").member == "gateway-2"
        last = world.node.state.history["payments"][-1]
        assert (last.cause.name, last.evidence) == ("SWITCHOVER", "disk")
        part(members)


async def test_a_scheduled_operation_can_be_cancelled(serving: Any) -> None:
    async with serving() as world:
        world.node.create("payments")
        made = await schedule(world, "switchover", HOUR_MS)
        group = (await world.admin.GetGroup(admin_pb2.GetGroupRequest(name="payments"))).group
        assert [one.id for one in group.appointments] == [made.id]
        cancel = admin_pb2.CancelAppointmentRequest(id=made.id, dry_run=True)
        await world.admin.CancelAppointment(cancel)
        assert await listed(world)
        cancel.dry_run = False
        await world.admin.CancelAppointment(cancel)
        assert await listed(world) == []
        assert "ids: none" in (await refusal(world.admin.CancelAppointment(cancel)))[1]


async def test_a_drill_waits_until_every_standby_is_eligible(
    serving: Any, eventually: Wait
) -> None:
    async with serving() as world:
        world.node.create("payments", lease_ms=300)
        members = await join(world, "payments", "gateway-1", "gateway-2", "gateway-3")
        ill = world.node.state.session_of("payments", "gateway-3").handle
        world.node.said[ill] = type(world.node.facts(ill).report)(health=2, detail="no disk")
        await schedule(world, "drill", every=Duration(seconds=86_400))
        await eventually(lambda: world.server.scheduler.waiting)
        [told] = await listed(world)
        assert told.outcome.startswith("waits until every standby is eligible (gateway-3: rejected")
        assert not world.node.state.history["payments"][1:]
        del world.node.said[ill]
        await eventually(lambda: any(a.outcome for a in world.node.state.appointments.values()))
        [told] = await listed(world)
        assert told.outcome.startswith("switchover passed")
        assert told.at.ToMilliseconds() - world.node.clock.wall_ms() == 86_400_000
        [drill] = (await world.admin.ListDrills(admin_pb2.ListDrillsRequest())).drills
        assert drill.passed
        part(members)


async def test_a_drill_started_by_another_leader_is_not_repeated(
    serving: Any, eventually: Wait
) -> None:
    async with serving() as world:
        world.node.create("payments", lease_ms=10_000)
        members = await join(world, "payments", "gateway-1", "gateway-2", drillable=True)
        made = await schedule(world, "drill", HOUR_MS, kind="crash")
        known = world.node.state.appointments[made.id]
        now_ms = world.node.clock.wall_ms()
        world.node.apply(
            KeepAppointment(request_id="", id=made.id, due_ms=known.due_ms, at_ms=now_ms)
        )
        world.node.clock.ms += HOUR_MS + INTERRUPTED_MS
        await eventually(lambda: not world.node.state.appointments)
        assert world.node.state.owner_of("payments").member == "gateway-1"
        [drill] = (await world.admin.ListDrills(admin_pb2.ListDrillsRequest())).drills
        assert not drill.passed
        assert "the node that ran the drill stopped" in drill.detail
        part(members)


async def test_a_follower_runs_no_scheduled_operation(serving: Any) -> None:
    async with serving() as world:
        world.node.create("payments")
        await schedule(world, "switchover")
        world.node.leading = False
        world.server.scheduler.start_due()
        assert not world.server.scheduler._running


@pytest.mark.parametrize(
    ("said", "why"),
    [
        ({"act": "party"}, "switchover, drill"),
        ({"act": "drill", "kind": "earthquake"}, "there is no drill"),
        ({"act": "drill", "within": ["Someday"]}, "write for example"),
        ({"act": "switchover", "in_ms": -5000}, "passed already"),
        ({"act": "switchover", "slot": 4}, "no slot 4"),
    ],
)
async def test_an_invalid_schedule_request_is_refused(
    serving: Any, said: dict[str, Any], why: str
) -> None:
    async with serving() as world:
        world.node.create("payments")
        assert why in (await refusal(schedule(world, **said)))[1]
        assert not world.node.state.appointments
