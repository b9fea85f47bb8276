"""What is to be done later stands in the log, and only one leader begins it."""

from dataclasses import replace

from coord.core.commands import (
    DeleteGroup,
    DropAppointment,
    KeepAppointment,
    Note,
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


def schedule(rules, request_id="s", **facts):
    """Asks for it; returns the outcome."""
    now_ms = rules.view.wall_ms
    given = {"group": rules.group, "due_ms": now_ms, "actor": "ann"} | facts
    command = PutAppointment(request_id=request_id, appointment=Appointment(**given), at_ms=now_ms)
    return rules.ask(command)


def keep(rules, one, request_id, **facts):
    command = KeepAppointment(request_id=request_id, id=one.id, due_ms=one.due_ms, **facts)
    return rules.ask(command)


def only(rules):
    [one] = rules.state.appointments.values()
    return one


def test_it_is_kept_once_although_two_leaders_try(pair):
    schedule(pair, act=ScheduledAction.DRILL, kind="crash", every_ms=7 * DAY_MS)
    one = only(pair)
    assert not keep(pair, one, "leader 1").error
    assert keep(pair, one, "leader 2").error == "Conflict"
    assert only(pair).begun_ms


def test_what_comes_again_is_due_again_and_remembers_how_it_went(pair):
    schedule(pair, act=ScheduledAction.DRILL, kind="crash", every_ms=DAY_MS)
    one = only(pair)
    keep(pair, one, "begin")
    keep(pair, one, "end", outcome="passed", next_ms=one.due_ms + DAY_MS)
    again = only(pair)
    assert (again.begun_ms, again.outcome) == (0, "passed")
    assert again.due_ms == one.due_ms + DAY_MS
    assert keep(pair, one, "a leader of yesterday").error == "Conflict"


def test_what_comes_once_is_gone_when_it_is_done_and_stands_in_the_audit_log(pair):
    schedule(pair)
    one = only(pair)
    keep(pair, one, "begin")
    keep(pair, one, "end", outcome="done")
    assert not pair.state.appointments
    told = [(entry.action, entry.actor, entry.outcome) for entry in pair.state.audit]
    assert told[-2:] == [
        ("schedule switchover", "ann", "done"),
        ("scheduled switchover", "ann", "done"),
    ]


def test_it_can_be_called_off_and_goes_with_its_group(pair):
    schedule(pair)
    assert not pair.ask(DropAppointment(request_id="d", id=only(pair).id)).error
    assert pair.ask(DropAppointment(request_id="e", id="9")).error == "NotFound"
    pair.create("orders")
    schedule(pair, "again", group="orders")
    pair.do(DeleteGroup(request_id="x", name="orders"))
    assert not pair.state.appointments


def test_what_makes_no_sense_is_refused_and_changes_nothing(pair):
    now_ms = pair.view.wall_ms
    wrong = {
        "no group": {"group": "nowhere"},
        "no slot 7": {"slot": 7},
        "passed already": {"due_ms": now_ms - 1},
        "are no hours": {"within": ("Someday",)},
        "never be kept": {"within": ("Sat",), "blocked": ("Sat",)},
        "come back before": {"every_ms": -1},
        "at most 32": {"blocked": ("Sat",) * 33},
    }
    for number, (why, facts) in enumerate(wrong.items()):
        outcome = schedule(pair, f"w{number}", **facts)
        assert why in outcome.message, outcome
    assert not pair.state.appointments


def test_appointments_have_a_bound(pair):
    one = Appointment(id="x", group=pair.group)
    pair.state.appointments = {str(n): replace(one, id=str(n)) for n in range(APPOINTMENTS_MAX)}
    assert schedule(pair).error == "TooMuch"


def test_a_weekly_drill_stays_in_its_window_although_each_begins_a_little_late():
    saturday_ms = 1_797_645_600_000  # 2026-12-19 02:00
    one = Appointment(
        group="g", due_ms=saturday_ms, every_ms=7 * DAY_MS, within=("Sat 02:00-04:00",)
    )
    late = replace(one, due_ms=next_due_ms(one, saturday_ms + 7_100_000))
    assert due_at_ms(late, saturday_ms + 7_100_000) == saturday_ms + 7 * DAY_MS


def test_the_record_of_drills_outlives_the_audit_log(pair):
    def note(number, action, target="payments"):
        pair.do(Note(request_id="", action=action, target=target, outcome=f"number {number}"))

    note(0, "drill")
    pair.state.audit = pair.state.audit[-1:]
    for number in range(1, DRILLS_KEPT + 1):
        note(number, "drill")
        note(number, "else")
    note(0, "drill", "a group that is gone")
    kept = [entry.outcome for entry in pair.state.drills[pair.group]]
    assert kept == [f"number {number}" for number in range(1, DRILLS_KEPT + 1)]
    assert list(pair.state.drills) == [pair.group]
