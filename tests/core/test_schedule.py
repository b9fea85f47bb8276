"""Scheduled operations are replicated, and only one leader starts each run."""

from dataclasses import replace

from coord.core.commands import (
    AddAuditEntry,
    DeleteGroup,
    DropAppointment,
    KeepAppointment,
    PutAppointment,
)
from coord.core.schedule import (
    APPOINTMENTS_MAX,
    Appointment,
    ScheduledAction,
    due_at_ms,
    next_due_ms,
)
from coord.core.state import DRILLS_KEPT

DAY_MS = 86_400_000


def schedule(cluster, request_id="s", **fields):
    """Schedules an operation and returns the outcome."""
    now_ms = cluster.view.wall_ms
    values = {"group": cluster.group, "due_ms": now_ms, "actor": "ann"} | fields
    command = PutAppointment(request_id=request_id, appointment=Appointment(**values), at_ms=now_ms)
    return cluster.request(command)


def advance(cluster, operation, request_id, **fields):
    command = KeepAppointment(
        request_id=request_id, id=operation.id, due_ms=operation.due_ms, **fields
    )
    return cluster.request(command)


def only_operation(cluster):
    [operation] = cluster.state.appointments.values()
    return operation


def test_only_one_of_two_leaders_starts_an_operation(pair):
    schedule(pair, act=ScheduledAction.DRILL, kind="crash", every_ms=7 * DAY_MS)
    operation = only_operation(pair)
    assert not advance(pair, operation, "leader 1").error
    assert advance(pair, operation, "leader 2").error == "Conflict"
    assert only_operation(pair).begun_ms


def test_a_recurring_operation_records_its_outcome_and_next_time(pair):
    schedule(pair, act=ScheduledAction.DRILL, kind="crash", every_ms=DAY_MS)
    operation = only_operation(pair)
    advance(pair, operation, "begin")
    advance(pair, operation, "end", outcome="passed", next_ms=operation.due_ms + DAY_MS)
    again = only_operation(pair)
    assert (again.begun_ms, again.outcome) == (0, "passed")
    assert again.due_ms == operation.due_ms + DAY_MS
    assert advance(pair, operation, "a stale leader").error == "Conflict"


def test_a_one_time_operation_is_removed_and_audited(pair):
    schedule(pair)
    operation = only_operation(pair)
    advance(pair, operation, "begin")
    advance(pair, operation, "end", outcome="done")
    assert not pair.state.appointments
    entries = [(entry.action, entry.actor, entry.outcome) for entry in pair.state.audit]
    assert entries[-2:] == [
        ("schedule switchover", "ann", "done"),
        ("scheduled switchover", "ann", "done"),
    ]


def test_an_operation_is_removed_by_cancelling_or_with_its_group(pair):
    schedule(pair)
    assert not pair.request(DropAppointment(request_id="d", id=only_operation(pair).id)).error
    assert pair.request(DropAppointment(request_id="e", id="9")).error == "NotFound"
    pair.create("orders")
    schedule(pair, "again", group="orders")
    pair.apply(DeleteGroup(request_id="x", name="orders"))
    assert not pair.state.appointments


def test_an_invalid_operation_is_rejected(pair):
    now_ms = pair.view.wall_ms
    invalid = {
        "no group": {"group": "nowhere"},
        "no slot 7": {"slot": 7},
        "passed already": {"due_ms": now_ms - 1},
        "are no hours": {"within": ("Someday",)},
        "never be kept": {"within": ("Sat",), "blocked": ("Sat",)},
        "come back before": {"every_ms": -1},
        "at most 32": {"blocked": ("Sat",) * 33},
    }
    for number, (why, fields) in enumerate(invalid.items()):
        outcome = schedule(pair, f"w{number}", **fields)
        assert why in outcome.message, outcome
    assert not pair.state.appointments


def test_the_number_of_scheduled_operations_is_limited(pair):
    operation = Appointment(id="x", group=pair.group)
    pair.state.appointments = {
        str(n): replace(operation, id=str(n)) for n in range(APPOINTMENTS_MAX)
    }
    assert schedule(pair).error == "TooMuch"


def test_a_weekly_drill_stays_in_its_window_although_each_begins_a_little_late():
    saturday_ms = 1_797_645_600_000  # 2026-12-19 02:00
    operation = Appointment(
        group="g", due_ms=saturday_ms, every_ms=7 * DAY_MS, within=("Sat 02:00-04:00",)
    )
    late = replace(operation, due_ms=next_due_ms(operation, saturday_ms + 7_100_000))
    assert due_at_ms(late, saturday_ms + 7_100_000) == saturday_ms + 7 * DAY_MS


def test_the_record_of_drills_outlives_the_audit_log(pair):
    def note(number, action, target="payments"):
        pair.apply(
            AddAuditEntry(request_id="", action=action, target=target, outcome=f"number {number}")
        )

    note(0, "drill")
    pair.state.audit = pair.state.audit[-1:]
    for number in range(1, DRILLS_KEPT + 1):
        note(number, "drill")
        note(number, "else")
    note(0, "drill", "a group that is gone")
    kept = [entry.outcome for entry in pair.state.drills[pair.group]]
    assert kept == [f"number {number}" for number in range(1, DRILLS_KEPT + 1)]
    assert list(pair.state.drills) == [pair.group]
