"""Scheduling, listing and cancelling switchovers and drills."""

import json
from datetime import UTC, datetime

import pytest

from coord.api.v1 import admin_pb2, types_pb2
from coord.errors import NotFound


def drill(**fields) -> types_pb2.Appointment:
    operation = types_pb2.Appointment(
        id="71", group="payments", act="drill", kind="crash", **fields
    )
    operation.at.FromDatetime(datetime(2027, 1, 9, 2))
    operation.every.FromSeconds(7 * 86_400)
    return operation


def test_switchover_at_is_scheduled_instead_of_run(coordctl, node) -> None:
    operation = types_pb2.Appointment(id="70", group="payments", act="switchover")
    operation.at.FromDatetime(datetime(2099, 1, 9, 2))
    node.responses["Schedule"] = admin_pb2.ScheduleResponse(appointment=operation)
    args = ["switchover", "payments", "--to", "gateway-2", "--at", "2099-01-09 02:00"]
    assert coordctl(*args).stdout == (
        "payments: switchover on 2099-01-09 02:00:00 UTC\nTo cancel: coordctl agenda cancel 70\n"
    )
    [request] = node.requests
    assert isinstance(request, admin_pb2.ScheduleRequest)
    assert (request.appointment.to, request.appointment.at.ToDatetime()) == (
        "gateway-2",
        datetime(2099, 1, 9, 2),
    )


@pytest.mark.parametrize(("text", "ahead_s"), [("+2h", 7200), ("23:59", 86_400)])
def test_relative_time_and_time_of_day_are_accepted(coordctl, node, text, ahead_s) -> None:
    coordctl("switchover", "payments", "--at", text)
    ahead = node.requests[0].appointment.at.ToDatetime(UTC) - datetime.now(UTC)
    assert 0 < ahead.total_seconds() <= ahead_s


@pytest.mark.parametrize("text", ["soon", "25:00", "2020-01-01 02:00", "+x"])
def test_invalid_or_past_time_is_a_usage_error(coordctl, node, text) -> None:
    assert coordctl("switchover", "payments", "--at", text).exit_code == 2
    assert not node.requests


def test_drill_is_scheduled_with_time_windows(coordctl, node) -> None:
    node.responses["Schedule"] = admin_pb2.ScheduleResponse(appointment=drill())
    args = "drill schedule payments --every 7d --kind crash --blocked Mon-Fri --window"
    output = coordctl(*args.split(), "Sat 02:00-04:00").stdout
    assert output.startswith("payments: crash drill on 2027-01-09 02:00:00 UTC, then every 7 d\n")
    request = node.requests[0].appointment
    assert (request.act, request.kind, request.every.seconds) == ("drill", "crash", 604_800)
    assert (list(request.within), list(request.blocked)) == (["Sat 02:00-04:00"], ["Mon-Fri"])


def test_list_shows_operations_and_their_blockers(coordctl, node, golden) -> None:
    blocker = "waits until every standby is eligible (gateway-3: rejected: drained)"
    scheduled = [drill(within=["Sat 02:00-04:00"], actor="admin", outcome=blocker)]
    node.responses["ListAppointments"] = admin_pb2.ListAppointmentsResponse(appointments=scheduled)
    golden("agenda", coordctl("agenda", "list").stdout)
    assert coordctl("drill", "schedule", "--list").stdout == coordctl("agenda", "list").stdout
    output = json.loads(coordctl("agenda", "list", "-o", "json").stdout)
    assert output["appointments"][0]["id"] == "71"


def test_scheduled_operation_can_be_cancelled(coordctl, node) -> None:
    assert coordctl("agenda", "cancel", "71").stdout == "71 is cancelled.\n"
    assert coordctl("drill", "schedule", "--cancel", "71").stdout == "71 is cancelled.\n"
    node.responses["CancelAppointment"] = NotFound("there is no appointment '72'")
    assert coordctl("agenda", "cancel", "72").exit_code == 3


def test_drill_schedule_without_a_group_is_a_usage_error(coordctl, node) -> None:
    assert coordctl("drill", "schedule").exit_code == 2
    assert not node.requests


@pytest.mark.parametrize("options", [(), ("--member", "gateway-1")])
def test_explain_concludes_nothing_false_from_an_empty_answer(coordctl, node, options) -> None:
    """Nodes of 0.5.0 give no verdicts for a primary, and no successor for a dead member."""
    node.responses["Explain"] = admin_pb2.ExplainResponse(summary=["A line."])
    assert coordctl("explain", "payments", *options).stdout == "A line.\n"


def test_explain_does_not_repeat_that_no_member_would_take_over(coordctl, node) -> None:
    node.responses["Explain"] = admin_pb2.ExplainResponse(
        summary=["If its primary crashed: no member is fit to take over."],
        verdicts=[{"member": "b", "reason": "drained"}],
    )
    output = coordctl("explain", "payments").stdout
    assert output.count("take over") == 1
    assert "drained" in output


def test_explain_passes_member_and_rejects_it_with_if(coordctl, node) -> None:
    coordctl("explain", "payments", "--member", "gateway-1")
    assert node.requests[0].member == "gateway-1"
    both = ["--member", "gateway-1", "--if", "lose zone b"]
    assert coordctl("explain", "payments", *both).exit_code == 2
