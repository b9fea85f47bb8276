"""The planner's decisions over time: when slots change owner, and when they must not."""

from dataclasses import replace

import pytest

from coord.core.commands import (
    AskRelease,
    DeleteGroup,
    Ending,
    RemoveMember,
    SetDrain,
    SetPause,
    Transfer,
)
from coord.core.ids import GroupName, MemberId, SlotIndex, WallMs
from coord.core.planning import requests
from coord.core.planning.assignment import choose
from coord.core.planning.explain import explain
from coord.core.planning.planner import GROUPS_PER_PASS
from coord.core.restarts import Restart
from coord.core.state import Cause, Failback, FailoverMode, ZonePreference
from coord.errors import Conflict, InvalidArgument, NotFound

LEASE_MS = 1000


def last(cluster):
    return cluster.state.history[cluster.group][-1]


def pair_with(cluster, **spec):
    """Primary `a`, standby `b`, in a group with this spec."""
    cluster.create(**spec)
    cluster.join("a", priority=10)
    cluster.run_planner()
    cluster.join("b")
    cluster.run_planner()
    return cluster


# ---- automatic failover ----


def test_a_silent_primary_is_replaced_when_its_lease_has_run_out_and_not_before(pair):
    pair.heartbeat("a", "b")
    pair.advance_ms(LEASE_MS, alive=["b"])
    assert pair.primary() == "a", "1 % of drift is waited for, too"
    pair.advance_ms(50, alive=["b"])
    assert pair.primary() == "b"


def test_the_transition_records_its_cause_and_timing(pair):
    pair.advance_ms(LEASE_MS + 50, alive=["b"])
    transition = last(pair)
    assert transition.cause == Cause.EXPIRED
    assert transition.detect_ms == LEASE_MS + 50
    assert "no heartbeat" in transition.evidence
    assert [(v.member, v.accepted) for v in transition.verdicts] == [("b", True)]


def test_without_a_standby_the_next_member_to_come_takes_over(cluster):
    cluster.create()
    cluster.join("a")
    cluster.run_planner()
    cluster.advance_ms(1200)
    assert cluster.primary() == ""
    cluster.join("b")
    cluster.run_planner()
    assert cluster.primary() == "b"


def test_a_standby_that_died_with_the_primary_is_not_chosen(pair):
    pair.join("c")
    pair.advance_ms(LEASE_MS + 50, alive=["c"])
    assert pair.primary() == "c", "b is older, but silent as well"


def test_a_leaders_stall_does_not_expire_leases(pair):
    pair.advance_ms(50)
    pair.heartbeat("a", "b")
    pair.clock_ms += 60_000
    pair.leases.read(pair.clock_ms)
    pair.run_planner()
    assert pair.primary() == "a"
    assert len(pair.leases.stalls_ms()) == 1


def test_closing_a_session_moves_its_slot_immediately(pair):
    ending = Ending(handle=pair.session("a").handle, cause=Cause.CLOSED)
    pair.apply(pair.planner.complete(pair.view, Transfer(endings=(ending,))))
    assert pair.primary() == "b"
    assert last(pair).cause == Cause.CLOSED


# ---- operator requests ----


def test_a_manual_group_only_proposes(cluster):
    pair_with(cluster, failover=FailoverMode.MANUAL)
    cluster.advance_ms(1200, alive=["b"])
    assert cluster.primary() == ""
    explanation = explain(cluster.view, cluster.group)
    assert "coordctl failover payments --to MEMBER" in " ".join(explanation.summary)
    command, _ = requests.failover(cluster.view, cluster.group, SlotIndex(0), "b", now=False)
    cluster.apply(command)
    assert cluster.primary() == "b"


def test_a_paused_group_gives_the_slot_back_to_its_last_owner_only(pair):
    pair.apply(SetPause(request_id="p", group=pair.group, paused=True, reason="upgrade"))
    pair.advance_ms(1200, alive=["b"])
    assert pair.primary() == ""
    pair.join("a")
    pair.run_planner()
    assert pair.primary() == "a"


def test_a_pause_with_an_end_ends_by_itself(pair):
    until = WallMs(pair.view.wall_ms + 3000)
    pair.apply(SetPause(request_id="p", group=pair.group, paused=True, until_ms=until))
    pair.advance_ms(2000, alive=["b"])
    assert pair.primary() == ""
    pair.advance_ms(2500, alive=["b"])
    assert pair.primary() == "b"


def test_a_switchover_of_a_vacant_slot_names_the_command_that_grants_it(cluster):
    cluster.create(failover=FailoverMode.MANUAL)
    with pytest.raises(Conflict, match="coordctl failover payments --to MEMBER"):
        requests.switchover(cluster.view, cluster.group, SlotIndex(0), "")


def test_the_planner_keeps_nothing_of_a_deleted_group(pair):
    def mentions():
        kept = {name: one for name, one in vars(pair.planner).items() if isinstance(one, dict)}
        return [name for name, one in kept.items() if pair.group in repr(one)]

    assert mentions()
    pair.apply(DeleteGroup(request_id="d", name=pair.group))
    pair.run_planner()
    pair.release("a")
    pair.advance_ms(10 * LEASE_MS)
    assert not mentions()


def test_a_switchover_goes_to_the_named_member_when_the_owner_has_released(pair):
    pair.join("c")
    command = requests.switchover(
        pair.view, pair.group, SlotIndex(0), "c", actor="ann", reason="why"
    )
    pair.apply(command)
    pair.run_planner()
    assert pair.primary() == "a", "until it releases"
    pair.advance_ms(100, alive="abc")
    pair.release("a")
    assert pair.primary() == "c"
    transition = last(pair)
    assert (transition.cause, transition.actor, transition.evidence) == (
        Cause.SWITCHOVER,
        "ann",
        "why",
    )
    assert transition.decide_ms == 100


def test_an_owner_that_does_not_release_loses_its_session(cluster):
    pair_with(cluster, release_timeout_ms=500)
    cluster.apply(requests.switchover(cluster.view, cluster.group, SlotIndex(0), "b"))
    cluster.advance_ms(600, alive=["a", "b"])
    assert cluster.session("a").refused
    assert cluster.primary() == "a", "its lease still runs"
    cluster.advance_ms(1100, alive=["a", "b"])
    assert cluster.primary() == "b"


def test_failover_now_moves_the_slot_immediately_and_reports_the_risk(pair):
    command, losses = requests.failover(
        pair.view, pair.group, SlotIndex(0), "b", now=True, actor="bo"
    )
    assert any("may still act as primary" in loss for loss in losses)
    pair.apply(command)
    assert pair.primary() == "b"
    assert (last(pair).cause, last(pair).actor) == (Cause.ASSERTED, "bo")


def test_a_manual_failover_can_target_an_ineligible_member(cluster):
    pair_with(cluster, max_lag=10)
    cluster.report("a", progress=1000)
    cluster.report("b", progress=5)
    with pytest.raises(Conflict, match="lag 995 > 10"):
        requests.switchover(cluster.view, cluster.group, SlotIndex(0), "b")
    command, losses = requests.failover(cluster.view, cluster.group, SlotIndex(0), "b", now=False)
    assert any("995 behind" in loss for loss in losses)
    cluster.apply(command)
    cluster.release("a")
    assert cluster.primary() == "b"


def test_impossible_requests_are_rejected_with_the_reason(pair):
    here = (pair.view, pair.group, SlotIndex(0))
    with pytest.raises(Conflict, match="already the primary of 'payments'"):
        requests.switchover(*here, "a")
    with pytest.raises(Conflict, match="not live"):
        requests.switchover(*here, "z")
    with pytest.raises(NotFound, match="payments"):
        requests.switchover(pair.view, GroupName("nope"), SlotIndex(0), "a")
    with pytest.raises(NotFound, match="slots 0 to 0"):
        requests.switchover(pair.view, pair.group, SlotIndex(3), "b")
    pair.report("b", health=2, detail="disk full")
    with pytest.raises(Conflict, match="disk full"):
        requests.switchover(*here, "")


# ---- drains, health, failback, flapping ----


def test_a_drained_owner_hands_over_once_another_member_is_eligible(cluster):
    cluster.create()
    cluster.join("a")
    cluster.run_planner()
    cluster.apply(
        SetDrain(request_id="d", group=cluster.group, member=MemberId("a"), reason="patching")
    )
    cluster.run_planner()
    assert cluster.state.groups[cluster.group].slots[0].release is None, (
        "a drained owner is better than none"
    )
    cluster.join("b")
    cluster.run_planner()
    cluster.release("a")
    assert cluster.primary() == "b"
    assert last(cluster).cause == Cause.DRAINED


def test_a_drained_zone_is_left_and_not_entered(cluster):
    cluster.create()
    cluster.join("a", zone="z1")
    cluster.run_planner()
    cluster.join("b", zone="z1")
    cluster.join("c", zone="z2")
    cluster.apply(SetDrain(request_id="d", place="zone:z1", reason="power work"))
    cluster.run_planner()
    cluster.release("a")
    assert cluster.primary() == "c"
    verdicts = {v.member: v.reason for v in last(cluster).verdicts}
    assert "power work" in verdicts["b"]


def test_a_failed_primary_is_moved_only_if_a_healthier_member_stands_by(pair):
    pair.report("b", health=1)
    pair.report("a", health=1, detail="slow disk")
    pair.run_planner()
    assert pair.state.groups[pair.group].slots[0].release is None
    pair.report("b", health=0)
    pair.run_planner()
    pair.release("a")
    assert pair.primary() == "b"
    assert "slow disk" in last(pair).evidence


def test_failback_waits_until_the_better_member_has_been_fit_for_the_hold_time(cluster):
    pair_with(cluster, failback=Failback.WHEN_HEALTHY, failback_hold_ms=2000)
    cluster.advance_ms(1100, alive=["b"])
    assert cluster.primary() == "b"
    cluster.join("a", priority=10)
    cluster.advance_ms(1500, alive=["a", "b"])
    assert cluster.state.groups[cluster.group].slots[0].release is None
    cluster.advance_ms(700, alive=["a", "b"])
    cluster.release("b")
    assert cluster.primary() == "a"


def test_there_is_no_failback_during_a_rolling_restart(cluster):
    pair_with(cluster, failback=Failback.WHEN_HEALTHY, failback_hold_ms=200)
    cluster.advance_ms(1100, alive=["b"])
    cluster.join("a", priority=10)
    groups = cluster.state.groups
    groups[cluster.group] = replace(groups[cluster.group], restarts=(Restart(id="r"),))
    cluster.advance_ms(900, alive=["a", "b"])
    assert groups[cluster.group].slots[0].release is None


def test_too_many_failovers_stop_and_wait_for_an_operator(cluster):
    cluster.create(max_failovers=2, flap_window_ms=60_000)
    cluster.join("a")
    cluster.run_planner()
    for successor in ("b", "c"):
        cluster.join(successor)
        cluster.advance_ms(1100, alive=[successor])
        assert cluster.primary() == successor
    cluster.join("d")
    cluster.advance_ms(1100, alive=["d"])
    assert cluster.primary() == ""
    assert "max_failovers" in " ".join(explain(cluster.view, cluster.group).summary)
    cluster.advance_ms(60_000, alive=["d"])
    assert cluster.primary() == "d", "after the window it goes on by itself"


def test_a_hold_delays_the_next_owner_after_an_expiry(cluster):
    pair_with(cluster, hold_ms=2000)
    cluster.advance_ms(1100, alive=["b"])
    assert cluster.primary() == ""
    cluster.advance_ms(1900, alive=["b"])
    assert cluster.primary() == ""
    cluster.advance_ms(200, alive=["b"])
    assert cluster.primary() == "b"


def test_a_removed_primary_hands_over_first(pair):
    pair.apply(RemoveMember(request_id="r", group=pair.group, member=MemberId("a")))
    pair.run_planner()
    pair.release("a")
    pair.run_planner()
    assert pair.primary() == "b"
    assert pair.session("a").refused


# ---- ranking ----


def test_by_progress_a_new_leader_chooses_only_when_every_standby_has_reported(cluster):
    pair_with(cluster, by_progress=True)
    a, b, c = cluster.session("a").handle, cluster.session("b").handle, cluster.join("c").handle
    cluster.report("b", progress=5)

    def successors(*reported):
        view = replace(cluster.view, reported=set(reported), noop_index=cluster.index + 1)
        group = cluster.state.groups[cluster.group]
        return [one.to for one in choose(view, group, {0: Cause.EXPIRED}, ended={a}).grants]

    assert successors(b) == []
    cluster.report("c", progress=9)
    assert successors(b, c) == [c]


@pytest.mark.parametrize("zones", ["xy", "yx"])
def test_without_a_zone_preference_zones_do_not_choose_the_successor(cluster, zones):
    cluster.create()
    cluster.join("a", zone="x")
    cluster.run_planner()
    cluster.join("b", zone=zones[0])
    cluster.join("c", zone=zones[1])
    cluster.advance_ms(LEASE_MS + 200, alive="bc")
    assert cluster.primary() == "b"


def test_by_progress_chooses_the_member_with_the_highest_progress(cluster):
    pair_with(cluster, by_progress=True)
    cluster.join("c")
    cluster.report("b", progress=100)
    cluster.report("c", progress=200)
    cluster.advance_ms(1100, alive=["b", "c"])
    assert cluster.primary() == "c"


def test_the_zone_decides_between_equals(cluster):
    cluster.create(zone_preference=ZonePreference.OTHER)
    cluster.join("a", zone="x")
    cluster.run_planner()
    cluster.join("b", zone="x")
    cluster.join("c", zone="y")
    cluster.advance_ms(1100, alive=["b", "c"])
    assert cluster.primary() == "c"


def test_another_zone_of_the_same_region_is_nearer_than_another_region(cluster):
    cluster.create(zone_preference=ZonePreference.OTHER)
    cluster.join("a", zone="x", region="eu")
    cluster.run_planner()
    cluster.join("b", zone="far", region="us")
    cluster.join("c", zone="y", region="eu")
    cluster.advance_ms(1100, alive=["b", "c"])
    assert cluster.primary() == "c"


def test_a_drained_region_gets_no_slots(cluster):
    cluster.create()
    cluster.join("a", region="eu")
    cluster.run_planner()
    cluster.join("b", region="us", priority=9)
    cluster.join("c", region="eu")
    cluster.apply(SetDrain(request_id="d", place="region:us", reason="storm"))
    cluster.advance_ms(1100, alive=["b", "c"])
    assert cluster.primary() == "c"


def test_a_member_in_its_starting_grace_is_taken_only_if_there_is_no_other(cluster):
    cluster.create(start_grace_ms=5000)
    cluster.join("a")
    cluster.join("b", priority=0)
    cluster.run_planner()
    cluster.advance_ms(6000, alive=["a", "b"])
    cluster.join("c", priority=0)
    cluster.advance_ms(1100, alive=["b", "c"])
    assert cluster.primary() == "b"


def test_a_new_leader_takes_the_starting_grace_from_the_time_in_the_log(cluster):
    cluster.create(start_grace_ms=5000)
    for member, age_ms in (("a", 5000), ("b", 4999)):
        at_ms = cluster.view.wall_ms - age_ms
        cluster.apply(replace(cluster.opening(member), at_ms=at_ms))
    cluster.opened_ms.clear()
    candidates = cluster.view.candidates(cluster.state.groups[cluster.group])
    assert [one.in_start_grace for one in candidates] == [False, True]


def test_nobody_is_chosen_during_the_quiet_period_after_a_restore(pair):
    pair.state.quiet_ms = 700
    group, ended = pair.state.groups[pair.group], {pair.session("a").handle}
    choice = choose(pair.view, group, {0: Cause.CLOSED}, ended=ended)
    assert not choice.grants
    assert "leases must expire first" in choice.waiting


# ---- explaining ----


def test_explain_answers_what_if_questions(pair):
    explanation = explain(pair.view, pair.group)
    assert explanation.successor == "b"
    assert explanation.worst_delay_ms == 1010
    assert "a is primary under term" in explanation.summary[0]
    assert explain(pair.view, pair.group, "lose b").successor == "a", "it stays"
    with pytest.raises(InvalidArgument, match="lose MEMBER"):
        explain(pair.view, pair.group, "eat cake")


def test_idle_groups_cause_no_work(cluster):
    for number in range(50):
        cluster.create(f"g{number}")
    cluster.run_planner()
    assert cluster.planner.plan(cluster.view) == []
    assert cluster.planner.next_due_ms() != 0


def test_a_repeated_release_request_is_idempotent(pair):
    first = requests.switchover(pair.view, pair.group, SlotIndex(0), "b", request_id="1")
    assert isinstance(first, AskRelease)
    pair.apply(first)
    assert pair.apply(first)[-1].outcome.error == ""


# ---- cost of a pass ----


def test_a_pass_checks_a_bounded_number_of_groups(cluster):
    names = [f"g{number}" for number in range(GROUPS_PER_PASS + 1)]
    for name in names:
        cluster.create(name)
        cluster.request(cluster.opening("a", group=GroupName(name)))
    first = cluster.planner.plan(cluster.view)
    assert len(first) == GROUPS_PER_PASS
    assert cluster.planner.next_due_ms() == 0, "the next pass is due immediately"
    assert len(cluster.planner.plan(cluster.view)) == 1


def test_an_unchanged_group_is_not_checked(cluster, monkeypatch):
    for number in range(20):
        cluster.create(f"g{number}")
        cluster.request(cluster.opening("a", group=GroupName(f"g{number}")))
    cluster.run_planner()
    planned, original = [], cluster.planner._plan_group

    def record(view, group):
        planned.append(group.name)
        return original(view, group)

    monkeypatch.setattr(cluster.planner, "_plan_group", record)
    cluster.advance_ms(500)
    planned.clear()
    cluster.planner.touch(GroupName("g7"))
    cluster.run_planner()
    assert planned == ["g7"]
