"""When the planner acts, to the millisecond, and what it records as the reason."""

from dataclasses import replace

import pytest

from coord.core import commands as c
from coord.core.levels import MIN_LEVEL
from coord.core.planning import planner as module
from coord.core.planning.planner import REPORT_DELAY_MS, RETRY_MS
from coord.core.planning.ranking import ProbeResult
from coord.core.state import Cause

WALL_MS = 1_700_000_000_000
LONG = {"lease_ms": 60_000}


def plan(cluster, at_ms=None):
    """The commands at this time, which are not applied."""
    if at_ms is not None:
        cluster.clock_ms = cluster.leases.now_ms = at_ms
    decisions = cluster.planner.plan(cluster.view)
    cluster.messages = [decision.message for decision in decisions]
    return [decision.command for decision in decisions]


def plan_exactly_at(cluster, at_ms):
    """The planner asks to be woken at this time, and decides nothing earlier."""
    assert plan(cluster) == []
    while (due_ms := cluster.planner.next_due_ms()) < at_ms:
        assert plan(cluster, due_ms) == []
    assert (due_ms, plan(cluster, at_ms - 1)) == (at_ms, [])
    return plan(cluster, at_ms)


def start(cluster, members="ab", **spec):
    cluster.create(**spec)
    for member in members:
        cluster.join(member)
    cluster.run_planner()
    return cluster


def ask(cluster, slot=0, to="", **fields):
    asked = c.AskedRelease(group="payments", slot=slot, term=cluster.term(slot), to=to)
    cluster.apply(c.AskRelease(asked=(asked,), **fields))


def end(cluster, member, cause):
    return c.Transfer(endings=(c.Ending(handle=cluster.session(member).handle, cause=cause),))


def last(cluster):
    return cluster.state.history["payments"][-1]


# ---- expiries ----


def test_an_expiry_records_its_evidence_and_is_repeated_until_it_is_applied(pair):
    pair.probes[pair.session("a").handle] = ProbeResult(False, "tcp refused")
    plan(pair, 1000)
    pair.heartbeat("b")
    assert plan(pair, 1009) == []
    [transfer] = plan(pair, 1010)
    assert pair.messages == ["payments/a sent no heartbeat for 1010 ms: slot 0 to b"]
    [reason] = transfer.reasons
    assert (reason.cause, reason.detect_ms, reason.decide_ms) == (Cause.EXPIRED, 1010, 0)
    assert (reason.evidence, reason.actor) == ("no heartbeat for 1010 ms; tcp refused", "")
    assert (transfer.at_ms, reason.verdicts[0].member) == (WALL_MS + 1010, "b")
    assert plan_exactly_at(pair, 1010 + RETRY_MS)[0].grants == transfer.grants


def test_standbys_expire_in_bounded_entries(cluster, monkeypatch):
    monkeypatch.setattr(module, "EXPIRIES_PER_ENTRY", 2)
    plan(start(cluster, "abcd"), 1000)
    cluster.heartbeat("a")
    [transfer] = plan(cluster, 1010)
    assert [ending.handle for ending in transfer.endings] == [2, 3]
    assert (transfer.at_ms, cluster.messages) == (WALL_MS + 1010, ["2 standby sessions expired"])
    cluster.apply(transfer)
    assert [ending.handle for ending in plan_exactly_at(cluster, 1010 + RETRY_MS)[0].endings] == [4]


def test_a_pass_sees_few_of_many_expired_sessions_and_the_others_follow_at_once(
    cluster, monkeypatch
):
    monkeypatch.setattr("coord.core.leases.DUE_MAX", 2)
    monkeypatch.setattr(module, "DUE_MAX", 2)
    plan(start(cluster, "abcde"), 1)
    cluster.heartbeat("a")
    ended = []
    for _ in range(3):
        [transfer] = plan(cluster, 1011)
        assert plan(cluster) == []
        ended.append([cluster.state.sessions[one.handle].member for one in transfer.endings])
        cluster.apply(transfer)
    assert ended == [["b", "c"], ["d", "e"], ["a"]]


def test_many_groups_are_handled_in_consecutive_passes(cluster, monkeypatch):
    monkeypatch.setattr(module, "GROUPS_PER_PASS", 2)
    for name in "xyz":
        cluster.create(name)
        cluster.join("a", group=name)
    for at_ms in (0, 1010):
        first = plan(cluster, at_ms)
        assert cluster.planner.next_due_ms() == 0
        second = plan(cluster)
        assert (len(first), len(second), plan(cluster)) == (2, 1, [])
        assert cluster.planner.next_due_ms() == at_ms + RETRY_MS
        for command in first + second:
            cluster.apply(command)
        cluster.run_planner()
    assert cluster.state.sessions == {}


@pytest.mark.parametrize(
    ("cause", "evidence"),
    [
        (Cause.CLOSED, "the member left"),
        (Cause.WITNESSED, "the witness on its host saw its processes end"),
        (Cause.ASSERTED, "an operator asserted that the owner is dead"),
        (Cause.DRILL, "drill"),
    ],
)
def test_the_end_of_an_owner_is_completed_with_a_grant_and_its_cause(pair, cause, evidence):
    transfer = pair.planner.complete(pair.view, end(pair, "a", cause))
    [reason] = transfer.reasons
    assert (reason.cause, reason.evidence, reason.actor) == (cause, evidence, "")
    assert (reason.detect_ms, [grant.to for grant in transfer.grants]) == (0, [2])


def test_only_releases_of_present_terms_are_completed(pair):
    stale = [(9, 0, 1), (1, 1, 1), (1, -1, 1), (1, 0, 2), (2, 0, 1)]
    for extra, evidence in (([], []), ([(1, 0, 1)], ["the owner released the slot"])):
        releases = tuple(
            c.Release(handle=h, slot=slot, term=term) for h, slot, term in stale + extra
        )
        transfer = pair.planner.complete(pair.view, c.Transfer(releases=releases))
        assert [reason.evidence for reason in transfer.reasons] == evidence


def test_the_log_names_the_first_grants_or_why_there_is_none(cluster):
    cluster.create(slots=9)
    cluster.join("a")
    [transfer] = plan(cluster)
    listed = ", ".join(f"slot {slot} to a" for slot in range(8))
    assert cluster.messages == [f"payments: {listed} and 1 more"]
    cluster.apply(transfer)
    cluster.apply(c.DeleteGroup(request_id="", name="payments"))
    plan(cluster, 1010)
    assert cluster.messages[0].endswith("(no heartbeat for 1010 ms; the slot is being removed)")


# ---- handovers ----


def test_a_handover_records_who_asked_and_how_long_the_owner_took(cluster):
    plan(start(cluster, **LONG), 100)
    ask(cluster, to="b", reason="upgrade", actor="ann")
    plan(cluster, 350)
    cluster.release("a")
    moved = last(cluster)
    assert (moved.cause, moved.evidence, moved.actor) == (Cause.SWITCHOVER, "upgrade", "ann")
    assert (moved.decide_ms, cluster.primary()) == (250, "b")


def test_the_loss_of_a_slot_that_was_not_asked_for_makes_it_a_failover(cluster):
    start(cluster, "a", slots=2)
    ask(cluster)
    transfer = cluster.planner.complete(cluster.view, end(cluster, "a", Cause.WITNESSED))
    assert transfer.reasons[0].cause is Cause.WITNESSED


@pytest.mark.parametrize("prunes", [False, True])
def test_each_owner_is_refused_once_when_its_own_time_to_release_is_over(
    cluster, monkeypatch, prunes
):
    if prunes:
        monkeypatch.setattr(module, "PRUNE_ABOVE", -9)
        cluster.restart_planner()
    start(cluster, slots=4, release_timeout_ms=700, **LONG)
    first, second = ([n for n in range(4) if cluster.primary(n) == member] for member in "ab")
    for at_ms, slots in ((100, first), (200, second[1:])):
        plan(cluster, at_ms)
        for slot in slots:
            ask(cluster, slot)
    for at_ms, member, slot in ((800, "a", first[0]), (900, "b", second[1])):
        reason = f"did not release slot {slot} of 'payments' within 700 ms of being asked"
        refuse = c.Refuse(
            handle=cluster.session(member).handle, reason=reason, at_ms=WALL_MS + at_ms
        )
        assert plan_exactly_at(cluster, at_ms) == [refuse]
        assert cluster.messages == [f"payments/{member} {reason}: refused"]
        cluster.apply(refuse)


def test_a_new_leader_gives_an_owner_the_whole_time_again(cluster):
    ask(start(cluster, release_timeout_ms=700, **LONG))
    plan(cluster, 600)
    cluster.restart_planner()
    assert isinstance(plan_exactly_at(cluster, 1300)[0], c.Refuse)


# ---- vacant slots ----


def test_a_vacant_slot_records_how_long_it_waited_and_for_whom(cluster):
    cluster.apply(c.RaiseLevel(level=MIN_LEVEL))
    start(cluster, "")
    for at_ms, member, evidence, cause, waited_ms in (
        (100, "a", "the first owner", Cause.VACANT, 100),
        (300, "a", "the last owner came back", Cause.VACANT, 200),
        (600, "b", "a member became eligible for the vacant slot", Cause.CLOSED, 300),
    ):
        plan(cluster, at_ms)
        cluster.join(member)
        cluster.run_planner()
        moved = last(cluster)
        assert (moved.evidence, moved.cause, moved.decide_ms) == (evidence, cause, waited_ms)
        assert (moved.actor, moved.at_ms, moved.verdicts[0].member) == ("", WALL_MS + at_ms, member)
        cluster.apply(replace(end(cluster, member, Cause.CLOSED), at_ms=WALL_MS + at_ms))


def test_a_grant_that_was_lost_is_repeated_after_the_retry_interval_or_a_change(cluster):
    cluster.create(**LONG)
    cluster.join("a")
    [grant] = plan(cluster)
    cluster.planner.on_progress("payments", 0)
    assert cluster.planner.next_due_ms() == REPORT_DELAY_MS
    assert plan_exactly_at(cluster, RETRY_MS)[0].grants == grant.grants
    cluster.planner.touch("payments")
    assert plan(cluster)[0].grants == grant.grants


def test_a_hold_counts_from_the_expiry_and_keeps_its_time_of_detection(cluster):
    plan(start(cluster, "a", hold_ms=400), 1000)
    cluster.join("b")
    [expiry] = plan(cluster, 1010)
    assert expiry.reasons[0].evidence.endswith("waiting for the group's hold of 400 ms")
    cluster.apply(expiry)
    [reason] = plan_exactly_at(cluster, 1410)[0].reasons
    assert (reason.cause, reason.detect_ms, reason.decide_ms) == (Cause.EXPIRED, 1010, 400)
    assert reason.evidence == "the lease was not renewed in time; the hold of 400 ms has passed"


def test_a_delayed_handover_keeps_the_operators_reason(cluster):
    cluster.apply(c.RaiseLevel(level=MIN_LEVEL))
    ask(start(cluster), to="b", reason="upgrade", actor="ann")
    cluster.apply(c.Transfer(releases=(c.Release(handle=1, slot=0, term=1),), at_ms=WALL_MS))
    [reason] = plan(cluster)[0].reasons
    assert (reason.cause, reason.evidence, reason.actor) == (Cause.SWITCHOVER, "upgrade", "ann")


def test_a_pause_ends_after_its_own_duration(cluster):
    start(cluster, **LONG)
    for at_ms in (100, 600):
        plan(cluster, at_ms)
        times = {"at_ms": WALL_MS + at_ms, "until_ms": WALL_MS + at_ms + 1500}
        cluster.apply(c.SetPause(request_id="", group="payments", paused=True, **times))
        assert plan(cluster) == []
    times = {"at_ms": WALL_MS + 2100, "until_ms": WALL_MS + 2100}
    resume = c.SetPause(request_id="", group="payments", paused=False, **times)
    assert plan_exactly_at(cluster, 2100) == [resume]
    assert cluster.messages == ["payments: the pause is over"]


# ---- waits for earlier primaries ----


def test_the_quiet_period_is_ended_on_time_and_again_if_that_was_lost(cluster):
    start(cluster, "", **LONG)
    cluster.state.quiet_ms = 700
    cluster.join("a")
    plan(cluster, 100)
    for at_ms in (800, 800 + RETRY_MS):
        assert plan_exactly_at(cluster, at_ms) == [c.EndQuiet(at_ms=WALL_MS + at_ms)]
        assert "granted again" in cluster.messages[0]


def failsafe_primary(cluster, **spec):
    cluster.apply(c.RaiseLevel(level=5))
    start(cluster, "a", failsafe_ms=5000, **spec)
    cluster.apply(c.ReportFailsafe(request_id="", handle=1, incarnation="boot"))
    cluster.run_planner()
    assert cluster.primary() == "a"


def test_a_failsafe_session_gets_a_whole_lease_after_an_outage(cluster):
    failsafe_primary(cluster)
    cluster.create("plain")
    cluster.join("x", group="plain", nofailover=True)
    plan(cluster, 900)
    cluster.leases.outage_ended(900)
    [plain] = plan(cluster, 1010)
    cluster.apply(plain)
    assert plan_exactly_at(cluster, 1910)[0].endings[0].handle == 1


def test_the_hold_starts_when_the_limit_of_a_former_primary_has_passed(cluster):
    failsafe_primary(cluster, hold_ms=400)
    cluster.apply(*plan(cluster, 1010))
    [ended] = plan_exactly_at(cluster, 1010 + 5050)
    assert ended == c.EndFailsafeWait(group="payments", term=1)
    assert "failsafe limit" in cluster.messages[0]
    cluster.apply(ended)
    handle = cluster.join("b").handle
    cluster.apply(c.ReportFailsafe(request_id="", handle=handle, incarnation="other"))
    assert plan_exactly_at(cluster, 1010 + 5050 + 400)[0].grants[0].to == handle


def test_a_new_leader_counts_a_wait_that_a_snapshot_has_changed_from_its_election(cluster):
    failsafe_primary(cluster)
    cluster.apply(*plan(cluster, 1010))
    assert plan(cluster, 2000) == []
    group = cluster.state.groups["payments"]
    changed = replace(group.failsafe, former_wait_ms=3000)
    cluster.state.groups["payments"] = replace(group, failsafe=changed)
    cluster.restart_planner()
    assert plan_exactly_at(cluster, 2000 + 3000) == [c.EndFailsafeWait(group="payments", term=1)]


def test_the_record_of_several_grants_describes_the_slot_that_changed_its_owner(cluster):
    cluster.create(slots=2)
    group = cluster.state.groups["payments"]
    slots = [
        replace(slot, term=term, last_member=member, vacant_detect_ms=detect_ms)
        for slot, term, member, detect_ms in zip(group.slots, (1, 2), "ab", (111, 222), strict=True)
    ]
    cluster.state.groups["payments"] = replace(group, slots=tuple(slots))
    cluster.state.highest_term = 2
    cluster.join("a")
    cluster.advance_ms(3000, alive="a")
    (grants,) = [one for one in cluster.log if isinstance(one, c.Transfer) and one.grants]
    assert [reason.detect_ms for reason in grants.reasons] == [222]
