"""What a member sends in overload, at a lease of 3 s."""

import heapq
import random

import pytest

from coord.client.session import Demote, LeaseTracker, SendHeartbeat, SendReleased
from tests.support.client.trackers import S1, only, primary, sequence, standby


def next_heartbeat(tracker):
    while not (sent := only(SendHeartbeat, tracker.tick(now := tracker.wake_at()))):
        pass
    return now, sent[0].sequence


def overloaded(tracker):
    """Its last heartbeat was sent at 1000 ms, and answered at once."""
    tracker.acked(1000, S1, sequence(tracker.tick(1000)))
    tracker.set_overloaded(True)
    return tracker


@pytest.mark.parametrize(
    ("member", "least", "most"), [(primary, 1250, 1750), (standby, 2000, 2000)]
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


def test_a_member_that_loses_its_lease_all_the_same_is_silent_until_its_session_ends():
    tracker = overloaded(primary(0))
    next_heartbeat(tracker)
    [lost] = actions = tracker.tick(3970)
    assert only(Demote, actions)
    assert not only(SendReleased, tracker.stopped(3970, lost.slot, lost.term))
    assert next_heartbeat(tracker)[0] == 9970


@pytest.mark.parametrize(("margin", "delay"), [(0, 600), (0, 1400), (750, 500), (750, 1000)])
def test_answers_that_are_late_but_steady_cost_no_primary_its_work(margin, delay):
    tracker, session = LeaseTracker(), b"\xff"
    tracker.add_stop_margin(lambda: margin)
    opened = tracker.opened(0, session, lease_ms=3000, heartbeat_ms=1000, drift_ppm=10_000)
    tracker.acked(0, session, sequence(opened))
    tracker.set_overloaded(True)
    now, sent = 0, sequence(tracker.roles(0, session, 1, {0: 1}))
    for _ in range(10):
        now += delay
        assert tracker.is_primary(0, now + margin)
        at_once = only(SendHeartbeat, tracker.acked(now, session, sent))
        now, sent = (now, at_once[0].sequence) if at_once else next_heartbeat(tracker)


def test_a_lease_that_an_outage_has_ended_causes_no_silence():
    tracker = primary(0)
    tracker.tick(1000)
    tracker.set_overloaded(True)
    [lost] = only(Demote, tracker.tick(3000))
    assert only(SendReleased, tracker.stopped(3000, lost.slot, lost.term))


def keep_their_role(members, per_second, *, told):
    """A minute of primaries whose node answers this many heartbeats a second, in order. Those that
    lose their role are not admitted again."""
    rng, events, free_at, trackers = random.Random(1), [], 0, []
    for number in range(members):
        tracker, session, now = LeaseTracker(), rng.randbytes(16), rng.randrange(1000)
        opened = tracker.opened(now, session, lease_ms=3000, heartbeat_ms=1000, drift_ppm=0)
        tracker.acked(now, session, sequence(opened))
        tracker.acked(now, session, sequence(tracker.roles(now, session, 1, {0: 1})))
        trackers.append(tracker)
        heapq.heappush(events, (tracker.wake_at(), number, 0))
    while events and events[0][0] < 60_000:
        now, number, answer = heapq.heappop(events)
        tracker = trackers[number]
        if tracker.is_primary(0, now) and (answer or now == tracker.wake_at()):
            tracker.set_overloaded(told and free_at > now + 200)
            actions = tracker.acked(now, tracker.session, answer) if answer else tracker.tick(now)
            for heartbeat in only(SendHeartbeat, actions):
                free_at = max(free_at, now) + 1000 // per_second
                heapq.heappush(events, (free_at, number, heartbeat.sequence))
            if (wake_at := tracker.wake_at()) is not None:
                heapq.heappush(events, (wake_at, number, 0))
    return sum(tracker.is_primary(0, 60_000) for tracker in trackers)


def test_primaries_keep_their_roles_as_far_as_the_capacity_allows():
    assert keep_their_role(75, 50, told=False) == 0
    assert keep_their_role(75, 50, told=True) == 75
    assert keep_their_role(100, 50, told=True) >= 33


def test_a_heartbeat_that_went_to_a_failed_node_does_not_hold_back_the_next():
    tracker = overloaded(primary(0))
    now, answered = next_heartbeat(tracker)
    tracker.hedge(now + 500)
    tracker.acked(now + 600, S1, answered)
    assert next_heartbeat(tracker)[0] <= now + 1750
