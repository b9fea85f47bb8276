"""What a member sends in overload, at a lease of 3 s."""

import pytest

from coord.client.lease.actions import Demote, SendHeartbeat, SendReleased
from coord.client.lease.tracker import LeaseTracker
from tests.support.client.trackers import S1, only, primary, sequence, standby

RESERVE_MS = 1150


def next_heartbeat(tracker):
    for _ in range(100):
        if sent := only(SendHeartbeat, tracker.tick(now := tracker.wake_at())):
            return now, sent[0].sequence
    raise AssertionError("no heartbeat is sent")


def overloaded(tracker):
    """Its last heartbeat was sent at 1000 ms, and answered at once."""
    tracker.acked(1000, S1, sequence(tracker.tick(1000)))
    tracker.set_overloaded(True, RESERVE_MS)
    return tracker


@pytest.mark.parametrize(
    ("member", "least", "most"), [(primary, 1450, 1500), (standby, 2000, 2000)]
)
def test_a_member_renews_less_often_only_while_the_overload_lasts(member, least, most):
    tracker = overloaded(member(0))
    now, sent = next_heartbeat(tracker)
    assert least <= now - 1000 <= most
    tracker.set_overloaded(False)
    tracker.acked(now, S1, sent)
    assert next_heartbeat(tracker)[0] == now + 1000


@pytest.mark.parametrize("event", ["expedite_heartbeat", "stream_lost", "hedge"])
def test_an_urgent_heartbeat_does_not_wait(event):
    assert only(SendHeartbeat, getattr(overloaded(primary(0)), event)(2200))


def test_a_member_that_loses_its_lease_all_the_same_releases_its_slot_at_once():
    tracker = overloaded(primary(0))
    next_heartbeat(tracker)
    [lost] = actions = tracker.tick(3970)
    assert only(Demote, actions)
    assert only(SendReleased, tracker.stopped(3970, lost.slot, lost.term))


@pytest.mark.parametrize(("margin", "delay"), [(0, 600), (0, 1400), (750, 500), (750, 1000)])
def test_answers_that_are_late_but_steady_cost_no_primary_its_work(margin, delay):
    tracker, session = LeaseTracker(), b"\xff"
    tracker.add_stop_margin(lambda: margin)
    opened = tracker.opened(0, session, lease_ms=3000, heartbeat_ms=1000, drift_ppm=10_000)
    tracker.acked(0, session, sequence(opened))
    tracker.set_overloaded(True, RESERVE_MS)
    now, sent = 0, sequence(tracker.roles(0, session, 1, {0: 1}))
    for _ in range(10):
        now += delay
        assert tracker.is_primary(0, now + margin)
        at_once = only(SendHeartbeat, tracker.acked(now, session, sent))
        now, sent = (now, at_once[0].sequence) if at_once else next_heartbeat(tracker)


@pytest.mark.parametrize(
    ("reserve", "margin", "answer", "interval"),
    [(1150, 0, 500, 1320), (1150, 750, 0, 1070), (1150, 750, 500, 1000), (None, 0, 0, 1000)],
)
def test_a_primary_leaves_time_for_an_election(reserve, margin, answer, interval):
    tracker = primary(0)
    tracker.add_stop_margin(lambda: margin)
    tracker.acked(1000 + answer, S1, sequence(tracker.tick(1000)))
    tracker.set_overloaded(True, reserve)
    assert next_heartbeat(tracker)[0] == 1000 + interval


def test_a_heartbeat_that_went_to_a_failed_node_does_not_hold_back_the_next():
    tracker = overloaded(primary(0))
    now, answered = next_heartbeat(tracker)
    tracker.hedge(now + 500)
    tracker.acked(now + 600, S1, answered)
    assert next_heartbeat(tracker)[0] <= now + 1750


def test_work_that_stops_is_renewed_at_the_usual_interval():
    tracker = overloaded(primary(0))
    tracker.step_down(1100, 0)
    assert next_heartbeat(tracker)[0] == 2000


def test_a_new_term_is_confirmed_at_once():
    assert only(SendHeartbeat, overloaded(standby(0)).roles(1100, S1, 10, {0: 7}))


def test_a_later_heartbeat_is_aligned_to_the_wall_clock_too():
    tracker = overloaded(standby(0))
    tracker.tick(1000, wall_ms=1010)
    assert next_heartbeat(tracker)[0] == 2990


def test_nothing_is_queued_behind_an_unanswered_heartbeat():
    tracker = overloaded(standby(0))
    now, _ = next_heartbeat(tracker)
    assert next_heartbeat(tracker)[0] == now + 3000
