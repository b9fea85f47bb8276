"""The member's rules for failsafe mode. See tests/support/client/trackers.py for the lease.

The member's heartbeat at time 0 is acknowledged, so its lease ends at 2970, and it asks for
promises from 1470.
"""

import json
from dataclasses import replace

import pytest

from coord.client.failsafe.tracker import AskPromise, SendFailsafeReport
from coord.client.lease.actions import Demote, Promote, SendHeartbeat
from coord.client.lease.handoff import HandoffTracker, SessionHandoff
from tests.support.client.failsafe import AFTER_EXPIRY, OWN, TERM, VIEW, B, C, Member
from tests.support.client.trackers import S1, S2, open_session, sequence


@pytest.fixture
def primary():
    return Member().join({0: TERM})


@pytest.fixture
def standby():
    """It has listened for longer than a promise lasts, and the time is 10,000."""
    member = Member().join({})
    member.connected = True
    member.run_until(10_000)
    return member


# ---- the primary ----


def test_a_primary_only_tests_its_links_while_heartbeats_are_acknowledged(primary):
    primary.connected = True
    primary.run_until(10_000)
    assert {ask.duration_ms for ask in primary.take(AskPromise)} == {0}
    assert primary.until_ms == 12_970


def test_promises_extend_the_lease_from_when_they_were_requested(primary):
    primary.agreeing = set()
    primary.run_until(1_470)
    asks = [ask for ask in primary.take(AskPromise) if ask.duration_ms]
    assert [(ask.peer, ask.term, ask.duration_ms) for ask in asks] == [(B, 7, 3030), (C, 7, 3030)]
    primary.run_until(2_900)
    for ask in asks:
        primary.tracker.promised(2_900, ask.round, ask.peer)
    assert primary.until_ms == 1_470 + 2_970
    assert [primary.tracker.in_failsafe(now) for now in (2_969, 2_970, 4_440)] == [0, 1, 0]


def test_one_missing_promise_stops_the_primary_within_its_lease(primary):
    primary.run_until(10_000)
    assert primary.is_primary
    primary.agreeing = {B}
    primary.run_until(12_970)
    (demotion,) = primary.take(Demote)
    assert demotion.why.endswith("no promise came from c")


def test_the_limit_counts_from_the_last_acknowledged_heartbeat(primary):
    primary.run_until(19_799)
    assert primary.is_primary
    primary.run_until(19_800)
    assert "limit of 20000 ms was reached" in primary.take(Demote)[0].why


def test_promises_do_not_revive_an_expired_term(primary):
    primary.agreeing = {B}
    primary.run_until(2_960)
    primary.tracker.promised(2_970, primary.take(AskPromise)[-1].round, C)
    assert not primary.tracker.is_primary(0, 2_970)


def test_a_late_acknowledgement_does_not_shorten_an_extension(primary):
    primary.run_until(5_000)
    extended_ms = primary.until_ms
    primary.tracker.acked(5_000, S1, sequence(primary.actions[-30:]))
    assert primary.until_ms == extended_ms


def test_a_new_term_does_not_inherit_promises(primary):
    primary.run_until(1_900)
    assert primary.until_ms > 2_970
    primary.handle(primary.tracker.step_down(1_900, 0))
    primary.handle(primary.tracker.stopped(1_900, 0, TERM))
    primary.agreeing = set()
    primary.roles({0: TERM + 1})
    assert (primary.is_primary, primary.until_ms) == (True, 2_970)


@pytest.mark.parametrize(
    "view",
    [{"limit_ms": 0}, {"registered": None}, {"registered": replace(OWN, incarnation="other")}],
    ids=["turned off", "not registered", "another process may have the registered incarnation"],
)
@pytest.mark.parametrize("peers", [(), (B, C)])
def test_the_lease_is_not_extended(view, peers):
    member = Member().join({0: TERM}, peers=peers, **view)
    member.run_until(2_970)
    assert not member.is_primary


def test_a_new_set_is_acknowledged_only_when_no_promise_of_the_old_set_counts():
    member = Member().join({0: TERM}, peers=(B,))
    member.run_until(1_000)
    heartbeat = member.take(SendHeartbeat)[-1]
    member.run_until(1_500)
    member.handle(member.tracker.acked(1_500, S1, heartbeat.sequence))
    member.roles({0: TERM}, version=6)
    assert not any(report.acknowledged for report in member.take(SendFailsafeReport))
    member.connected = True
    member.run_until(2_000)
    assert member.take(SendFailsafeReport)[-1].acknowledged == 6


def test_a_new_set_is_acknowledged_although_every_acknowledgement_is_late(primary):
    reports = []
    for sent_ms in range(1_000, 5_000, 1_000):
        primary.run_until(sent_ms)
        heartbeat = primary.take(SendHeartbeat)[-1]
        primary.run_until(sent_ms + 800)
        primary.handle(primary.tracker.acked(primary.now, S1, heartbeat.sequence))
        primary.roles({0: TERM}, version=6)
        reports += primary.take(SendFailsafeReport)
    assert reports[-1].acknowledged == 6


def test_a_link_is_reported_after_a_lease_without_an_answer_and_when_it_is_back(primary):
    primary.connected, primary.agreeing = True, {B}
    primary.run_until(2_999)
    assert not any(report.tested for report in primary.take(SendFailsafeReport))
    primary.run_until(3_000)
    assert primary.take(SendFailsafeReport)[-1].unreachable == ("c",)
    primary.roles({0: TERM}, unreachable=("c",))
    primary.run_until(10_000)
    assert primary.take(SendFailsafeReport) == []
    primary.agreeing = {B, C}
    primary.run_until(11_000)
    assert [(r.tested, r.unreachable) for r in primary.take(SendFailsafeReport)] == [(5, ())]


# ---- promises ----


def test_a_promise_is_refused_for_each_reason(standby, primary):
    assert standby.promise() == ""
    assert standby.promise(term=TERM - 1) == "term 6 is over"
    assert standby.promise(duration_ms=3031) == "a promise lasts at most 3030 ms"
    assert standby.promise(replace(B, listener=OWN)) == "b is not a successor"
    assert primary.promise(term=TERM + 1) == "it works as primary itself"
    primary.tracker.step_down(0, 0)
    assert primary.promise(term=TERM + 1) == "it works as primary itself"


def test_outdated_roles_do_not_lower_the_term(standby):
    standby.roles({}, lowest_term=TERM + 1)
    standby.handle(open_session(standby.tracker, standby.now, S2))
    standby.tracker.roles(standby.now, S2, 1, {}, VIEW)
    assert standby.promise() == "term 7 is over"


def test_a_grant_is_taken_up_when_the_last_promise_ends(standby):
    standby.promise()
    standby.roles({0: TERM + 1}, **AFTER_EXPIRY)
    assert standby.promise() == "term 7 is over"
    standby.run_until(13_029)
    assert not standby.is_primary
    standby.run_until(13_030)
    assert standby.is_primary


def test_a_link_test_does_not_delay_a_failover(standby):
    standby.promise(duration_ms=0)
    standby.roles({0: TERM + 1}, **AFTER_EXPIRY)
    assert standby.is_primary


@pytest.mark.parametrize("view", [replace(VIEW, cluster_id="restored", peers=()), VIEW, None])
def test_a_member_keeps_its_promise_although_the_cluster_knows_no_former_primary(standby, view):
    standby.promise()
    standby.handle(standby.tracker.roles(standby.now, S1, 11, {0: TERM + 1}, view))
    standby.run_until(13_029)
    assert not standby.is_primary
    standby.run_until(13_030)
    assert standby.is_primary


@pytest.mark.parametrize("promised", [True, False], ids=["own promise", "earlier process"])
def test_a_promise_does_not_end_early_when_the_lease_clock_gains(standby, promised):
    if promised:
        standby.promise()
    else:
        standby.handle(standby.tracker.listening(standby.now, OWN))
    standby.roles({0: TERM + 1}, **AFTER_EXPIRY)
    standby.gained_ms = 250
    standby.run_until(13_279)
    assert not standby.is_primary
    standby.run_until(13_280)
    assert standby.is_primary


def test_a_promise_holds_in_a_restored_cluster_that_does_not_know_of_the_mode(standby):
    standby.promise()
    standby.handle(standby.tracker.roles(standby.now, S1, 11, {0: 2**50}))
    standby.run_until(13_029)
    assert not standby.is_primary
    standby.run_until(14_000)
    assert standby.is_primary


def test_a_new_process_waits_for_a_promise_that_its_predecessor_may_have_made():
    member = Member().join({0: TERM + 1}, **AFTER_EXPIRY)
    member.connected = True
    member.run_until(3_029)
    assert not member.is_primary
    member.run_until(3_030)
    assert member.is_primary


def test_only_the_confirmed_incarnation_takes_over_from_a_former_primary(standby):
    """After an agent's reload, a copy may hold the session's incarnation and go on promising."""
    other = replace(OWN, incarnation="other")
    standby.handle(standby.tracker.listening(standby.now, other))
    standby.roles({0: TERM + 1}, **AFTER_EXPIRY)
    standby.run_until(20_000)
    assert not standby.is_primary
    standby.roles({0: TERM + 1}, **AFTER_EXPIRY, registered=other, confirmed=False)
    assert not standby.is_primary
    standby.roles({0: TERM + 1}, lowest_term=TERM + 1, registered=other, confirmed=False)
    assert standby.is_primary


# ---- reports ----


def test_the_former_primary_is_reported_stopped_when_the_last_promise_ends(standby):
    standby.promise()
    standby.roles({}, **AFTER_EXPIRY)
    standby.run_until(13_029)
    assert not any(report.lowest_term for report in standby.take(SendFailsafeReport))
    standby.run_until(13_030)
    assert [report.lowest_term for report in standby.take(SendFailsafeReport)] == [TERM + 1]


def test_a_member_does_not_report_its_own_work_as_stopped(primary):
    primary.connected = True
    primary.run_until(10_000)
    primary.roles({0: TERM}, **AFTER_EXPIRY)
    primary.roles({}, **AFTER_EXPIRY)
    assert not any(report.lowest_term for report in primary.take(SendFailsafeReport))
    primary.handle(primary.tracker.stopped(10_000, 0, TERM))
    assert primary.take(SendFailsafeReport)[-1].lowest_term == TERM + 1


def test_a_report_is_repeated_once_per_heartbeat_and_not_during_an_outage():
    member = Member().join({}, registered=None)
    member.connected = True
    member.run_until(5_000)
    assert len(member.take(SendFailsafeReport)) == 6
    member.connected = False
    member.run_until(60_000)
    assert len(member.take(SendFailsafeReport)) == 1


# ---- handing the session to another process ----


def hand_over(at_ms):
    states = []
    first = Member(HandoffTracker(states.append)).join({0: TERM})
    first.run_until(at_ms)
    saved = SessionHandoff.from_json(json.loads(json.dumps(states[-1].to_json())))
    second = Member(HandoffTracker(states.append, saved, first.until_ms), at_ms)
    second.agreeing = set()
    second.handle(second.tracker.resume(at_ms))
    second.agreeing = {B, C}
    assert second.take(Promote) == [Promote(0, TERM)]
    return second


def test_a_handoff_during_an_outage_keeps_the_term_and_the_limit():
    member = hand_over(10_000)
    member.handle(member.tracker.listening(10_000, OWN))
    member.run_until(19_799)
    assert member.is_primary
    member.run_until(19_800)
    assert not member.is_primary


@pytest.mark.parametrize("listener", [None, replace(OWN, incarnation="other")])
def test_a_replacement_that_lacks_the_incarnation_stops(listener):
    """Whichever process has the incarnation counts as proof that the primary has ended."""
    member = hand_over(10_000)
    if listener:
        member.handle(member.tracker.listening(10_000, listener))
    member.run_until(12_970)
    assert "incarnation" in member.take(Demote)[0].why


def test_a_primary_extends_nothing_with_a_certificate_that_it_has_not_registered(primary):
    """The registered one may have been reported as stopped."""
    primary.handle(primary.tracker.listening(0, replace(OWN, certificate=b"new")))
    primary.run_until(2970)
    assert not primary.is_primary
