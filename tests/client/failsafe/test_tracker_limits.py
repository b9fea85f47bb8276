"""The member's rules for failsafe mode at their boundaries. The lease ends at 2970."""

from dataclasses import replace

import pytest

from coord.client.failsafe.tracker import (
    AskPromise,
    FailsafeTracker,
    LeaseFacts,
    SendFailsafeReport,
)
from coord.client.lease.actions import WarnAtRisk
from tests.support.client.failsafe import AFTER_EXPIRY, OWN, TERM, VIEW, B, C, Member
from tests.support.client.trackers import S1, S2

PRIMARY = LeaseFacts(S1, TERM, False, 2970, 3000, 1000, 10_000)
STANDBY = PRIMARY._replace(term=None)


def tracker_with(is_owner=True, **view):
    tracker = FailsafeTracker()
    tracker.node_ms = lambda: 0
    tracker.listening(OWN)
    tracker.update(S1, replace(VIEW, **view), is_owner=is_owner)
    return tracker


def rounds(tracker, until, answering):
    """The time and the requested duration of each round."""
    now, asked = 0, []
    while now < until:
        for ask in tracker.due(now, PRIMARY):
            if isinstance(ask, AskPromise) and ask.peer in answering:
                tracker.answered(now, ask.round, ask.peer)
            if isinstance(ask, AskPromise) and ask.peer == B:
                asked.append((now, ask.duration_ms))
        assert tracker.due(now, PRIMARY) == []
        now = tracker.wake_at
    return asked


@pytest.mark.parametrize(("answering", "tests"), [({B, C}, [0, 1000]), ({B}, range(0, 1470, 300))])
def test_rounds_are_frequent_while_a_link_is_unknown_or_the_lease_is_late(answering, tests):
    expected = [(now, 0) for now in tests] + [(1470, 3030), (1770, 3030)]
    assert rounds(tracker_with(), 2000, answering) == expected


@pytest.mark.parametrize(
    "change",
    [
        lambda tracker: tracker.update(S1, replace(VIEW, peers=(B,)), is_owner=True),
        lambda tracker: tracker.listening(OWN),
        FailsafeTracker.term_started,
    ],
)
def test_a_new_set_port_or_term_starts_a_round_at_once(change):
    tracker = tracker_with()
    rounds(tracker, 1, {B, C})
    tracker.update(S1, VIEW, is_owner=True)
    assert tracker.due(1, PRIMARY) == []
    change(tracker)
    assert tracker.due(1, PRIMARY)[0] == AskPromise(B, TERM, 2, 0)


def test_nothing_is_asked_for_another_session_or_with_the_mode_off():
    tracker = tracker_with()
    assert tracker.due(0, PRIMARY._replace(session=S2)) == []
    assert tracker.due(0, PRIMARY)
    tracker.update(S1, None, is_owner=True)
    assert (tracker.wake_at, tracker.due(0, PRIMARY), tracker.wake_at) == (None, [], None)


@pytest.mark.parametrize(("now", "unreachable"), [(2999, None), (3000, ("c",))])
def test_a_link_counts_as_broken_after_exactly_one_lease(now, unreachable):
    tracker, lease = tracker_with(tested=4), PRIMARY._replace(deadline_ms=9000)
    tracker.answered(10, tracker.due(0, lease)[0].round, B)
    reports = [one for one in tracker.due(now, lease) if isinstance(one, SendFailsafeReport)]
    assert reports == [SendFailsafeReport(S1, OWN, 0, 0, 5, unreachable)] * bool(unreachable)


@pytest.mark.parametrize(
    ("view", "answered_at", "why"),
    [
        ({"limit_ms": 0}, None, ""),
        ({"registered": None}, None, "this member had not registered for failsafe mode"),
        ({"registered": B.listener}, None, "this process does not listen as the incarnation"),
        ({}, None, "no promise came from b, c"),
        ({}, 1469, "no promise came from b, c"),
        ({}, 1470, "promises came too late"),
    ],
)
def test_an_expiry_says_why_promises_did_not_prevent_it(view, answered_at, why):
    tracker = tracker_with(**view)
    for ask in tracker.due(0, PRIMARY) if answered_at else ():
        tracker.answered(answered_at, ask.round, ask.peer)
    found = tracker.why_not_extended(PRIMARY)
    assert found.startswith(why) if why else found == ""


def test_a_promise_lasts_until_the_latest_end_and_a_link_test_is_none():
    tracker, now = tracker_with(is_owner=False), 0
    tracker.node_ms = lambda: now
    assert (tracker.promise_left_ms(), tracker.promised_term()) == (0, None)
    for term, duration_ms in ((TERM, 3030), (TERM + 1, 10), (TERM + 2, 0)):
        assert tracker.promise(B, term, duration_ms, working=False) == ""
    seen = []
    for now in (3029, 3030, 3031):  # noqa: B007 -- the clock reads it
        seen.append((tracker.promise_left_ms(), tracker.promised_term(), tracker.may_take_up()))
    assert seen == [(1, TERM + 1, False), (0, None, True), (0, None, True)]
    tracker.listening(None)
    assert tracker.promise(B, TERM, 1, working=False) == "b is not a successor"


@pytest.mark.parametrize(
    ("view", "lease", "reported"),
    [
        ({}, STANDBY, True),
        ({"former_term": 1, "lowest_term": 2}, STANDBY, True),
        ({}, STANDBY._replace(term=TERM + 1), True),
        ({}, PRIMARY, False),
        ({}, STANDBY._replace(stopping=True), False),
        ({}, STANDBY._replace(deadline_ms=1500), False),
        ({"lowest_term": TERM}, STANDBY, False),
        ({"confirmed": False}, STANDBY, False),
        ({"former_promise_ms": 1}, STANDBY, False),
    ],
)
def test_the_former_primary_is_reported_stopped_only_if_every_condition_holds(
    view, lease, reported
):
    view = AFTER_EXPIRY | {"former_promise_ms": 0, "limit_ms": 0} | view
    expected = SendFailsafeReport(S1, OWN, 0, view["lowest_term"], 0, ())
    assert tracker_with(**view).due(0, lease) == [expected] * reported


@pytest.mark.parametrize(
    ("is_owner", "view", "extended_ms", "acknowledged"),
    [
        (True, {}, 2970, True),
        (True, {}, 2971, False),
        (False, {}, 0, False),
        (True, {"former_term": TERM}, 0, False),
    ],
)
def test_only_an_owner_that_depends_on_no_old_promise_acknowledges_a_set(
    is_owner, view, extended_ms, acknowledged
):
    tracker = tracker_with(is_owner, version=6, **view)
    tracker.extended_ms = extended_ms
    expected = [SendFailsafeReport(S1, OWN, 6, 0, 0, ())] * acknowledged
    assert [tracker.due(now, STANDBY) for now in (100, 1099, 1100)] == [expected, [], expected]


@pytest.mark.parametrize(("answered_at", "warnings"), [(3739, 3), (3740, 2)])
def test_a_promise_ends_an_episode_of_risk_only_with_more_than_a_third_of_the_lease(
    answered_at, warnings
):
    """The rounds at 1470 and 1770 extend the lease to 4440 and 4740. Their answers are late."""
    member = Member().join({0: TERM})
    member.agreeing = set()
    member.run_until(1470)
    first = member.take(AskPromise)[-1].round
    member.run_until(1770)
    for now, round_ in ((2000, first), (answered_at, first + 1)):
        member.run_until(now)
        for peer in (B, C):
            member.handle(member.tracker.promised(now, round_, peer))
    member.run_until(4739)
    assert len(member.take(WarnAtRisk)) == warnings
