"""Lock sessions: who gets a slot and when, what a use leaves behind, and the group's condition."""

from dataclasses import replace

import pytest

from coord.core.availability import count_without_primary
from coord.core.commands import Ending, RaiseLevel, RemoveMember, SetDrain, SetPause, Transfer
from coord.core.fsm.restore import restore_state
from coord.core.ids import MemberId, SlotIndex
from coord.core.levels import LOCK_LEVEL
from coord.core.planning.assignment import ended_holds
from coord.core.planning.explain import explain
from coord.core.planning.requests import failover, switchover
from coord.core.slo import is_failover
from coord.core.state import Cause, Failback, FailoverMode, LockMode
from coord.server.admin.queries import members_to_proto
from coord.server.admin.warnings import group_warnings
from coord.wire.api import group_to_proto, transition_to_proto
from coord.wire.conditions import assess_group
from coord.wire.states import decode_state, encode_state
from coord.wire.warnings import add_warnings
from tests.support.core.harness import Harness

OLD_USE = {"incarnation": "web.example pid 71", "capacity": 1}
"""What the released `coordctl lock` sends."""
OLD_NAME = "lock-web.example-71-0a1b2c3d"


class Locks(Harness):
    def __init__(self, level=LOCK_LEVEL, **spec):
        super().__init__()
        self.apply(RaiseLevel(level=level))
        assert not self.create(**spec).error

    def wait(self, *members, **fields):
        for member in members:
            self.join(member, lock=LockMode.WAIT, **fields)

    def attempt(self, member, **fields):
        """Returns the refusal, or "" if the member holds the lock."""
        outcome = self.request(self.opening(member, lock=LockMode.NO_WAIT, **fields))
        assert (member in self.owners()) == (not outcome.error)
        assert (member in self.state.members[self.group]) == (not outcome.error)
        return outcome.message

    def close(self, member):
        ending = Ending(handle=self.session(member).handle, cause=Cause.CLOSED)
        self.apply(self.planner.complete(self.view, Transfer(endings=(ending,))))

    def condition(self, state=None):
        state = state or self.state
        group = state.groups[self.group]
        message = group_to_proto(state, group)
        message.members.extend(members_to_proto(state, group, lambda _: None))
        add_warnings(message, group_warnings(state, group, message.members, self.view.wall_ms))
        condition, summary = assess_group(message, None)
        alerts = count_without_primary(state, group, self.view.age_ms) > 0
        assert alerts == (condition == "no_primary")
        return summary if condition == "ok" else condition

    @property
    def history(self):
        return self.state.history.get(self.group, ())


def test_of_callers_that_do_not_wait_one_wins_and_the_others_never_get_the_lock():
    cluster = Locks()
    assert cluster.attempt("a") == ""
    refused = cluster.opening("b", lock=LockMode.NO_WAIT)
    assert "held by a" in cluster.request(refused).message
    cluster.close("a")
    assert cluster.request(refused).error == "Conflict"
    cluster.run_planner()
    assert (cluster.primary(), cluster.condition()) == ("", "free")


@pytest.mark.parametrize("slots", [1, 2])
def test_waiters_get_the_lock_in_arrival_order_in_the_entry_that_frees_it(slots):
    cluster = Locks(slots=slots, failback=Failback.WHEN_HEALTHY, failback_hold_ms=1)
    names = ["e", "d", "c", "b", "a"]
    for priority, name in enumerate(names):
        cluster.wait(name, priority=priority, weight=100 * (priority + 1))
    cluster.apply(SetDrain(request_id="drain", group=cluster.group, member=MemberId("e")))
    cluster.advance_ms(600, alive=names)
    assert cluster.messages == []
    assert "waiting" in cluster.condition()
    for number, name in enumerate(names):
        assert set(cluster.owners()) - {""} == set(names[number : number + slots])
        cluster.close(name)


def test_the_first_waiter_keeps_its_turn_after_a_hold_although_its_heartbeat_is_late():
    cluster = Locks(hold_ms=600)
    cluster.wait("a", "b", "c")
    cluster.advance_ms(900, alive="bc")
    cluster.advance_ms(900, alive="c")
    assert cluster.primary() == "b"


def test_a_waiter_that_arrives_while_a_release_is_proposed_gets_the_lock_with_it():
    cluster = Locks()
    cluster.wait("a")
    ending = Ending(handle=cluster.session("a").handle, cause=Cause.CLOSED)
    release = cluster.planner.complete(cluster.view, Transfer(endings=(ending,)))
    cluster.wait("b")
    cluster.apply(release)
    assert cluster.primary() == "b"


def test_uses_leave_nothing_behind():
    cluster = Locks(failover=FailoverMode.MANUAL, max_failovers=1, start_grace_ms=60_000)
    audit = cluster.state.audit
    for number in range(20):
        assert cluster.attempt(f"use-{number}") == ""
        assert cluster.condition() == "held"
        (cluster.close if number % 2 else cluster.release)(f"use-{number}")
        cluster.run_planner()
    state = cluster.state
    assert (state.members[cluster.group], state.sessions, state.audit) == ({}, {}, audit)
    assert (cluster.history, cluster.messages, cluster.condition()) == ((), [], "free")
    assert explain(cluster.view, cluster.group).summary == ("payments: nobody holds the lock.",)


def test_crashes_are_recorded_but_are_no_failovers():
    cluster = Locks(max_failovers=1, objective_ms=1000)
    cluster.wait("a", "b", "c", "d")
    for holder, alive in ("b", "bcd"), ("c", "cd"), ("c", "c"), ("", ""):
        cluster.advance_ms(1200, alive=alive)
        assert cluster.primary() == holder
    assert [(one.cause, one.moves[0].old) for one in cluster.history] == [
        (Cause.EXPIRED, name) for name in "abc"
    ]
    assert not any(map(is_failover, cluster.history))
    assert (cluster.state.members[cluster.group], cluster.condition()) == ({}, "free")


@pytest.mark.parametrize("waiter", [False, True])
def test_a_hold_delays_the_next_use_after_a_crash(waiter):
    cluster = Locks(hold_ms=2000)

    def attempt():
        ended = ended_holds(cluster.view, cluster.state.groups[cluster.group])
        command = replace(cluster.opening("late", lock=LockMode.NO_WAIT), holds_ended=ended)
        return cluster.request(command).message

    cluster.wait("a", *["b", "c"] * waiter)
    cluster.advance_ms(2500, alive="bc")
    assert "hold of 2000 ms" in attempt()
    assert cluster.primary() == ""
    cluster.advance_ms(1000, alive="bc")
    attempt()
    assert cluster.primary() == ("b" if waiter else "late")
    assert not any(map(is_failover, cluster.history))


def test_in_manual_mode_a_crashed_holder_needs_an_operator():
    cluster = Locks(failover=FailoverMode.MANUAL)
    cluster.wait("a", "b")
    cluster.advance_ms(1500, alive="b")
    assert "manual mode" in cluster.attempt("c")
    assert (cluster.primary(), cluster.condition()) == ("", "no_primary")
    cluster.apply(failover(cluster.view, cluster.group, SlotIndex(0), "b", now=False)[0])
    cluster.close("b")
    assert cluster.attempt("c") == ""


def test_a_switchover_passes_the_lock_to_its_target_and_is_recorded():
    cluster = Locks()
    cluster.wait("a", "b", "c")
    cluster.apply(switchover(cluster.view, cluster.group, SlotIndex(0), "c"))
    cluster.release("a")
    [transition] = cluster.history
    assert (transition.cause, transition.moves[0].new) == (Cause.SWITCHOVER, "c")
    assert transition_to_proto(transition).successor_state == "served"
    assert list(cluster.state.members[cluster.group]) == ["b", "c"]


def test_a_pause_or_a_drained_zone_keeps_callers_out():
    cluster = Locks()
    cluster.apply(SetDrain(request_id="drain", place="zone:east"))
    cluster.apply(SetPause(request_id="pause", group=cluster.group, paused=True))
    cluster.wait("drained", zone="east")
    cluster.wait("a")
    cluster.run_planner()
    assert "paused" in cluster.attempt("b")
    cluster.apply(SetPause(request_id="resume", group=cluster.group, paused=False))
    assert cluster.primary() == "a"
    cluster.close("a")
    assert "zone east is drained" in cluster.attempt("b", zone="east")
    assert cluster.attempt("b") == ""


@pytest.mark.parametrize(("max_lag", "progress"), [(0, 7), (100, 0), (100, 7)])
def test_max_lag_keeps_callers_out_only_once_an_owner_has_reported_progress(max_lag, progress):
    cluster = Locks(max_lag=max_lag)
    groups = cluster.state.groups
    groups[cluster.group] = replace(groups[cluster.group], progress=progress)
    assert ("max_lag" in cluster.attempt("a")) == bool(max_lag and progress)


def test_the_id_of_the_last_holder_gives_no_precedence():
    cluster = Locks()
    cluster.wait("a", "b")
    cluster.apply(SetPause(request_id="pause", group=cluster.group, paused=True))
    cluster.close("a")
    cluster.wait("a")
    cluster.run_planner()
    assert cluster.primary() == ""


def test_a_lock_takes_no_part_in_failsafe_mode():
    cluster = Locks(failsafe_ms=60_000)
    cluster.wait("a", "b")
    cluster.advance_ms(1500, alive="b")
    record = cluster.state.groups[cluster.group].failsafe
    assert (cluster.primary(), record.armed, record.former_term) == ("b", False, 0)
    assert cluster.condition() == "held"


@pytest.mark.parametrize("name", ["use", "web-1"])
@pytest.mark.parametrize("crashes", [False, True])
def test_a_stopped_service_has_no_primary_whatever_locks_do(crashes, name):
    cluster = Locks()
    cluster.wait("first")
    cluster.join("web-1")
    cluster.close("first")
    cluster.run_planner()
    assert cluster.primary() == "web-1"
    if crashes:
        cluster.advance_ms(1500)
    else:
        cluster.close("web-1")
    history = cluster.history
    for _ in range(2):
        cluster.wait(name)
        assert (cluster.primary(), cluster.condition()) == (name, "no_primary")
        cluster.close(name)
        assert cluster.condition() == "no_primary"
    assert cluster.history == history
    cluster.apply(RemoveMember(request_id="remove", group=cluster.group, member=MemberId("web-1")))
    assert cluster.condition() == "no_primary"
    assert cluster.attempt("next") == ""
    assert cluster.condition() == "held"


@pytest.mark.parametrize("slots", [1, 2])
def test_a_service_does_not_take_a_slot_from_a_lock(slots):
    cluster = Locks(slots=slots, failback=Failback.WHEN_HEALTHY, failback_hold_ms=1)
    cluster.wait("use")
    cluster.join("web-1", priority=5, weight=10_000)
    cluster.apply(SetDrain(request_id="drain", group=cluster.group, member=MemberId("use")))
    cluster.advance_ms(1500, alive=["use", "web-1"])
    slot = cluster.state.groups[cluster.group].slots[0]
    assert (cluster.primary(), slot.release) == ("use", None)


def test_a_free_lock_survives_a_snapshot_and_a_restore():
    cluster = Locks()
    cluster.wait("a", "b")
    loaded = decode_state(encode_state(cluster.state))
    assert loaded == cluster.state
    restored = restore_state(loaded, "new", 1)
    assert (restored.members[cluster.group], cluster.condition(restored)) == ({}, "warning")
    assert cluster.condition(replace(restored, quiet_ms=0)) == "free"


@pytest.mark.parametrize(
    ("name", "fields", "is_lock"),
    [
        (OLD_NAME, OLD_USE, True),
        (OLD_NAME, OLD_USE | {"capacity": 0}, False),
        (OLD_NAME, OLD_USE | {"incarnation": "web.example pid 72"}, False),
        (OLD_NAME, OLD_USE | {"address": "web.example:80"}, False),
        (OLD_NAME, OLD_USE | {"labels": (("key", "value"),)}, False),
        (OLD_NAME, OLD_USE | {"witness": "digest"}, False),
        ("lock-manager-1", OLD_USE, False),
    ],
)
def test_the_released_command_is_recognized(name, fields, is_lock):
    cluster = Locks()
    assert cluster.join(name, **fields).lock == is_lock
    cluster.run_planner()
    cluster.close(name)
    assert cluster.condition() == ("free" if is_lock else "no_primary")


@pytest.mark.parametrize("running", [False, True])
@pytest.mark.parametrize("service", [False, True])
def test_an_upgrade_recognizes_earlier_uses(service, running):
    cluster = Locks(level=LOCK_LEVEL - 1)
    for name in ["web-1"] * service + ["lock-db-5-00000000"]:
        cluster.join(name)
        cluster.run_planner()
        cluster.close(name)
    if running:
        assert not cluster.join(OLD_NAME, lock=LockMode.NO_WAIT, **OLD_USE).lock
        cluster.run_planner()
    cluster.apply(RaiseLevel(level=LOCK_LEVEL))
    if running:
        cluster.close(OLD_NAME)
    assert list(cluster.state.members[cluster.group]) == ["web-1"] * service
    assert cluster.condition() == ("no_primary" if service else "free")
