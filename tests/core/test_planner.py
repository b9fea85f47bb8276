"""When slots change hands, and when they must not: a leader's decisions over time."""

import pytest

from coord.core.commands import AskRelease, Ending, RemoveMember, SetDrain, SetPause, Transfer
from coord.core.ids import GroupName, MemberId, SlotIndex, WallMs
from coord.core.planning import requests as wishes
from coord.core.planning.explain import explain
from coord.core.planning.planner import GROUPS_AT_ONCE
from coord.core.state import Cause, Failback, FailoverMode, ZonePreference
from coord.errors import Conflict, InvalidArgument, NotFound

LEASE_MS = 1000


def last(rules):
    return rules.state.history[rules.group][-1]


def pair_with(rules, **spec):
    """Primary `a`, standby `b`, in a group with this spec."""
    rules.create(**spec)
    rules.join("a", priority=10)
    rules.act()
    rules.join("b")
    rules.act()
    return rules


# ---- automatic failover ----


def test_a_silent_primary_is_replaced_when_its_lease_has_run_out_and_not_before(pair):
    pair.beat("a", "b")
    pair.pass_ms(LEASE_MS, beating=["b"])
    assert pair.primary() == "a", "1 % of drift is waited for, too"
    pair.pass_ms(50, beating=["b"])
    assert pair.primary() == "b"


def test_the_transition_says_why_and_how_long_it_took(pair):
    pair.pass_ms(LEASE_MS + 50, beating=["b"])
    told = last(pair)
    assert told.cause == Cause.EXPIRED
    assert told.detect_ms == LEASE_MS + 50
    assert "no heartbeat" in told.evidence
    assert [(v.member, v.accepted) for v in told.verdicts] == [("b", True)]


def test_without_a_standby_the_next_member_to_come_takes_over(rules):
    rules.create()
    rules.join("a")
    rules.act()
    rules.pass_ms(1200)
    assert rules.primary() == ""
    rules.join("b")
    rules.act()
    assert rules.primary() == "b"


def test_a_standby_that_died_with_the_primary_is_not_chosen(pair):
    pair.join("c")
    pair.pass_ms(LEASE_MS + 50, beating=["c"])
    assert pair.primary() == "c", "b is older, but silent as well"


def test_a_leader_that_was_frozen_judges_nobody_by_the_time_it_slept(pair):
    pair.pass_ms(50)
    pair.beat("a", "b")
    pair.clock_ms += 60_000
    pair.leases.read(pair.clock_ms)
    pair.act()
    assert pair.primary() == "a"
    assert len(pair.leases.stalls_ms()) == 1


def test_a_goodbye_moves_the_slot_at_once(pair):
    ending = Ending(handle=pair.session("a").handle, cause=Cause.CLOSED)
    pair.do(pair.planner.complete(pair.view, Transfer(endings=(ending,))))
    assert pair.primary() == "b"
    assert last(pair).cause == Cause.CLOSED


# ---- by hand ----


def test_a_manual_group_only_proposes(rules):
    pair_with(rules, failover=FailoverMode.MANUAL)
    rules.pass_ms(1200, beating=["b"])
    assert rules.primary() == ""
    account = explain(rules.view, rules.group)
    assert "coordctl failover payments --to MEMBER" in " ".join(account.summary)
    command, _ = wishes.failover(rules.view, rules.group, SlotIndex(0), "b", now=False)
    rules.do(command)
    assert rules.primary() == "b"


def test_a_paused_group_gives_the_slot_back_to_its_last_owner_only(pair):
    pair.do(SetPause(request_id="p", group=pair.group, paused=True, reason="upgrade"))
    pair.pass_ms(1200, beating=["b"])
    assert pair.primary() == ""
    pair.join("a")
    pair.act()
    assert pair.primary() == "a"


def test_a_pause_with_an_end_ends_by_itself(pair):
    until = WallMs(pair.view.wall_ms + 3000)
    pair.do(SetPause(request_id="p", group=pair.group, paused=True, until_ms=until))
    pair.pass_ms(2000, beating=["b"])
    assert pair.primary() == ""
    pair.pass_ms(2500, beating=["b"])
    assert pair.primary() == "b"


def test_a_switchover_goes_to_the_named_member_when_the_owner_has_released(pair):
    pair.join("c")
    command = wishes.switchover(pair.view, pair.group, SlotIndex(0), "c", actor="ann", reason="why")
    pair.do(command)
    pair.act()
    assert pair.primary() == "a", "until it lets go"
    pair.pass_ms(100, beating="abc")
    pair.release("a")
    assert pair.primary() == "c"
    told = last(pair)
    assert (told.cause, told.actor, told.evidence) == (Cause.SWITCHOVER, "ann", "why")
    assert told.decide_ms == 100


def test_an_owner_that_does_not_release_loses_its_session(rules):
    pair_with(rules, release_timeout_ms=500)
    rules.do(wishes.switchover(rules.view, rules.group, SlotIndex(0), "b"))
    rules.pass_ms(600, beating=["a", "b"])
    assert rules.session("a").refused
    assert rules.primary() == "a", "its lease still runs"
    rules.pass_ms(1100, beating=["a", "b"])
    assert rules.primary() == "b"


def test_an_asserted_death_moves_the_slot_now_and_tells_the_risk(pair):
    command, losses = wishes.failover(
        pair.view, pair.group, SlotIndex(0), "b", now=True, actor="bo"
    )
    assert any("may still act as primary" in loss for loss in losses)
    pair.do(command)
    assert pair.primary() == "b"
    assert (last(pair).cause, last(pair).actor) == (Cause.ASSERTED, "bo")


def test_failover_by_hand_reaches_a_member_that_failed_its_checks(rules):
    pair_with(rules, max_lag=10)
    rules.report("a", progress=1000)
    rules.report("b", progress=5)
    with pytest.raises(Conflict, match="lag 995 > 10"):
        wishes.switchover(rules.view, rules.group, SlotIndex(0), "b")
    command, losses = wishes.failover(rules.view, rules.group, SlotIndex(0), "b", now=False)
    assert any("995 behind" in loss for loss in losses)
    rules.do(command)
    rules.release("a")
    assert rules.primary() == "b"


def test_wishes_that_cannot_be_met_say_what_stands_against_them(pair):
    here = (pair.view, pair.group, SlotIndex(0))
    with pytest.raises(Conflict, match="primary of 'payments' already"):
        wishes.switchover(*here, "a")
    with pytest.raises(Conflict, match="not live"):
        wishes.switchover(*here, "z")
    with pytest.raises(NotFound, match="payments"):
        wishes.switchover(pair.view, GroupName("nope"), SlotIndex(0), "a")
    with pytest.raises(NotFound, match="slots 0 to 0"):
        wishes.switchover(pair.view, pair.group, SlotIndex(3), "b")
    pair.report("b", health=2, detail="disk full")
    with pytest.raises(Conflict, match="disk full"):
        wishes.switchover(*here, "")


# ---- drains, health, failback, flapping ----


def test_a_drained_owner_hands_over_once_somebody_else_is_fit(rules):
    rules.create()
    rules.join("a")
    rules.act()
    rules.do(SetDrain(request_id="d", group=rules.group, member=MemberId("a"), reason="patching"))
    rules.act()
    assert rules.state.groups[rules.group].slots[0].release is None, "better drained than nobody"
    rules.join("b")
    rules.act()
    rules.release("a")
    assert rules.primary() == "b"
    assert last(rules).cause == Cause.DRAINED


def test_a_drained_zone_is_left_and_not_entered(rules):
    rules.create()
    rules.join("a", zone="z1")
    rules.act()
    rules.join("b", zone="z1")
    rules.join("c", zone="z2")
    rules.do(SetDrain(request_id="d", place="zone:z1", reason="power work"))
    rules.act()
    rules.release("a")
    assert rules.primary() == "c"
    verdicts = {v.member: v.reason for v in last(rules).verdicts}
    assert "power work" in verdicts["b"]


def test_a_failed_primary_is_moved_only_if_a_healthier_member_stands_by(pair):
    pair.report("b", health=1)
    pair.report("a", health=1, detail="slow disk")
    pair.act()
    assert pair.state.groups[pair.group].slots[0].release is None
    pair.report("b", health=0)
    pair.act()
    pair.release("a")
    assert pair.primary() == "b"
    assert "slow disk" in last(pair).evidence


def test_failback_waits_until_the_better_member_has_been_fit_for_the_hold_time(rules):
    pair_with(rules, failback=Failback.WHEN_HEALTHY, failback_hold_ms=2000)
    rules.pass_ms(1100, beating=["b"])
    assert rules.primary() == "b"
    rules.join("a", priority=10)
    rules.pass_ms(1500, beating=["a", "b"])
    assert rules.state.groups[rules.group].slots[0].release is None
    rules.pass_ms(700, beating=["a", "b"])
    rules.release("b")
    assert rules.primary() == "a"


def test_too_many_failovers_stop_and_wait_for_an_operator(rules):
    rules.create(max_failovers=2, flap_window_ms=60_000)
    rules.join("a")
    rules.act()
    for successor in ("b", "c"):
        rules.join(successor)
        rules.pass_ms(1100, beating=[successor])
        assert rules.primary() == successor
    rules.join("d")
    rules.pass_ms(1100, beating=["d"])
    assert rules.primary() == ""
    assert "bound" in " ".join(explain(rules.view, rules.group).summary)
    rules.pass_ms(60_000, beating=["d"])
    assert rules.primary() == "d", "after the window it goes on by itself"


def test_a_hold_delays_the_next_owner_after_an_expiry(rules):
    pair_with(rules, hold_ms=2000)
    rules.pass_ms(1100, beating=["b"])
    assert rules.primary() == ""
    rules.pass_ms(1900, beating=["b"])
    assert rules.primary() == ""
    rules.pass_ms(200, beating=["b"])
    assert rules.primary() == "b"


def test_a_removed_primary_hands_over_first(pair):
    pair.do(RemoveMember(request_id="r", group=pair.group, member=MemberId("a")))
    pair.act()
    pair.release("a")
    pair.act()
    assert pair.primary() == "b"
    assert pair.session("a").refused


# ---- succession ----


def test_the_furthest_member_is_chosen_where_the_group_goes_by_progress(rules):
    pair_with(rules, by_progress=True)
    rules.join("c")
    rules.report("b", progress=100)
    rules.report("c", progress=200)
    rules.pass_ms(1100, beating=["b", "c"])
    assert rules.primary() == "c"


def test_the_zone_decides_between_equals(rules):
    rules.create(zone_preference=ZonePreference.OTHER)
    rules.join("a", zone="x")
    rules.act()
    rules.join("b", zone="x")
    rules.join("c", zone="y")
    rules.pass_ms(1100, beating=["b", "c"])
    assert rules.primary() == "c"


def test_another_zone_of_the_same_region_is_nearer_than_another_region(rules):
    rules.create(zone_preference=ZonePreference.OTHER)
    rules.join("a", zone="x", region="eu")
    rules.act()
    rules.join("b", zone="far", region="us")
    rules.join("c", zone="y", region="eu")
    rules.pass_ms(1100, beating=["b", "c"])
    assert rules.primary() == "c"


def test_nothing_goes_to_a_region_that_is_closed(rules):
    rules.create()
    rules.join("a", region="eu")
    rules.act()
    rules.join("b", region="us", priority=9)
    rules.join("c", region="eu")
    rules.do(SetDrain(request_id="d", place="region:us", reason="storm"))
    rules.pass_ms(1100, beating=["b", "c"])
    assert rules.primary() == "c"


def test_a_member_in_its_starting_grace_is_taken_only_if_there_is_no_other(rules):
    rules.create(start_grace_ms=5000)
    rules.join("a")
    rules.join("b", priority=0)
    rules.act()
    rules.pass_ms(6000, beating=["a", "b"])
    rules.join("c", priority=0)
    rules.pass_ms(1100, beating=["b", "c"])
    assert rules.primary() == "b"


# ---- explaining ----


def test_explain_tells_what_would_happen_if(pair):
    account = explain(pair.view, pair.group)
    assert account.successor == "b"
    assert account.worst_delay_ms == 1010
    assert "a is primary under term" in account.summary[0]
    assert explain(pair.view, pair.group, "lose b").successor == "a", "it stays"
    with pytest.raises(InvalidArgument, match="lose MEMBER"):
        explain(pair.view, pair.group, "eat cake")


def test_a_thousand_quiet_groups_cost_nothing(rules):
    for number in range(50):
        rules.create(f"g{number}")
    rules.act()
    assert rules.planner.plan(rules.view) == []
    assert rules.planner.next_due_ms() != 0


def test_asking_for_a_release_twice_is_one_wish(pair):
    first = wishes.switchover(pair.view, pair.group, SlotIndex(0), "b", request_id="1")
    assert isinstance(first, AskRelease)
    pair.do(first)
    assert pair.do(first)[-1].outcome.error == ""


# ---- reach ----


def test_a_pass_looks_at_a_bounded_number_of_groups_and_the_next_at_the_rest(rules):
    names = [f"g{number}" for number in range(GROUPS_AT_ONCE + 1)]
    for name in names:
        rules.create(name)
        rules.ask(rules.opening("a", group=GroupName(name)))
    first = rules.planner.plan(rules.view)
    assert len(first) == GROUPS_AT_ONCE
    assert rules.planner.next_due_ms() == 0, "at once, when heartbeats have had their turn"
    assert len(rules.planner.plan(rules.view)) == 1


def test_a_group_that_nothing_happened_to_is_not_looked_at(rules, monkeypatch):
    for number in range(20):
        rules.create(f"g{number}")
        rules.ask(rules.opening("a", group=GroupName(f"g{number}")))
    rules.act()
    looked_at, look = [], rules.planner._look_at

    def noted(view, group):
        looked_at.append(group.name)
        return look(view, group)

    monkeypatch.setattr(rules.planner, "_look_at", noted)
    rules.pass_ms(500)
    looked_at.clear()
    rules.planner.touch(GroupName("g7"))
    rules.act()
    assert looked_at == ["g7"]
