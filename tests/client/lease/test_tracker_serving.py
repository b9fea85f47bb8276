"""When the lease tracker reports a term as taken, and how it gives back grants that it refuses."""

from coord.client.lease.actions import (
    Demote,
    Promote,
    RefuseGrant,
    Reopen,
    SendClose,
    SendHeartbeat,
    SendReleased,
)
from coord.client.lease.handoff import HandoffTracker
from coord.client.lease.schedule import URGENT_MS
from coord.client.lease.tracker import LeaseTracker
from tests.support.client.trackers import S1, S2, only, open_session, primary, sequence, standby


def taken(actions):
    return [heartbeat.taken for heartbeat in only(SendHeartbeat, actions)]


def rejoined(*, stopped=True):
    """A member that held term 7 in an earlier session."""
    tracker = primary()
    tracker.closed(10, S1, "unknown", "")
    if stopped:
        tracker.stopped(10, 0, 7)
    tracker.acked(20, S2, sequence(open_session(tracker, 20, S2)))
    return tracker


def test_a_term_is_taken_at_once_when_the_work_has_started_and_not_before():
    tracker = standby()
    tracker.serving.awaits_start = True
    assert tracker.roles(0, S1, 10, {0: 7}) == [Promote(0, 7)]
    assert taken(tracker.tick(1000)) == [()]
    assert not tracker.started(1001, [(0, 6)])
    assert taken(tracker.started(1001, [(0, 7)])) == [((0, 7),)]


def test_a_term_is_held_back_while_the_member_cannot_serve():
    tracker = standby()
    tracker.serving.report_not_serving("starting")
    assert tracker.roles(0, S1, 10, {0: 7}) == [Promote(0, 7)]
    assert taken(tracker.tick(1000)) == [()]
    tracker.serving.report_not_serving("")
    assert taken(tracker.tick(1001)) == [((0, 7),)]


def test_slots_that_do_not_start_hold_up_no_others_and_are_reported_in_batches():
    tracker = LeaseTracker(unconfirmed_max=2)
    tracker.serving.awaits_start = True
    tracker.acked(0, S1, sequence(open_session(tracker, 0)))
    owned = {slot: slot + 1 for slot in range(6)}

    def acknowledge_all(now, actions):
        seen = []
        while heartbeats := only(SendHeartbeat, actions):
            seen += taken(actions)
            now += URGENT_MS
            actions = tracker.acked(now, S1, heartbeats[-1].sequence)
        return seen

    assert not any(acknowledge_all(0, tracker.roles(0, S1, 10, owned)))
    assert tracker.authority.terms == owned
    batches = acknowledge_all(500, tracker.started(500, owned.items()))
    assert batches == [((0, 1), (1, 2)), ((2, 3), (3, 4)), ((4, 5), (5, 6))]


def test_the_next_agent_reports_an_inherited_term_only_when_the_program_serves():
    published = []
    first = HandoffTracker(published.append)
    first.serving.awaits_start = True
    first.acked(0, S1, sequence(open_session(first, 0)))
    first.roles(0, S1, 10, {0: 7})
    assert published[-1].unconfirmed == ((0, 7),)
    second = HandoffTracker(published.append, published[-1], 2970)
    second.serving.awaits_start = True
    assert taken(second.resume(100)) == [()]
    assert taken(second.started(110, [(0, 7)])) == [((0, 7),)]


def test_a_low_term_is_released_once():
    tracker = rejoined()
    released, refusal = tracker.roles(30, S2, 1, {0: 2})
    assert released == SendReleased(S2, 0, 2, stepping_down=True)
    assert "term 2 of slot 0, because it has seen term 7" in refusal.why
    assert not tracker.roles(40, S2, 2, {0: 2})


def test_a_term_that_was_given_up_in_an_earlier_session_is_released():
    tracker = rejoined()
    assert tracker.roles(30, S2, 1, {0: 7}) == [SendReleased(S2, 0, 7, stepping_down=True)]


def test_a_refused_grant_is_released_only_when_the_earlier_work_has_stopped():
    tracker = rejoined(stopped=False)
    assert not tracker.roles(30, S2, 1, {0: 2})
    assert not tracker.release_requested(30, S2, 0, 2, 10_000, "")
    assert "has not stopped" in tracker.why_waiting()
    assert only(SendReleased, tracker.stopped(40, 0, 7)) == [SendReleased(S2, 0, 2, True)]


def test_a_refused_grant_is_not_released_while_a_promise_runs(monkeypatch):
    tracker = rejoined()
    with monkeypatch.context() as patch:
        patch.setattr(type(tracker.failsafe), "may_take_up", lambda _: False)
        assert not tracker.roles(30, S2, 1, {0: 2})
        assert "failsafe" in tracker.why_waiting()
    assert only(RefuseGrant, tracker.tick(40))


def test_a_refused_grant_is_released_on_request_during_the_backoff():
    tracker = rejoined()
    tracker.defer(0)
    assert not tracker.roles(30, S2, 1, {0: 2})
    assert only(SendReleased, tracker.release_requested(40, S2, 0, 2, 10_000, ""))


def test_a_session_is_closed_if_the_nodes_have_gone_back_in_their_log():
    tracker = primary()
    number = sequence(tracker.tick(1000))
    tracker.roles(1001, S1, 20, {0: 7})
    assert not tracker.check_log(1002, S1, number, 11)  # The roles are newer than the heartbeat.
    assert not tracker.check_log(1002, S1, number, 0)
    assert [type(action) for action in tracker.check_log(1002, S1, number, 9)] == [Demote]
    assert [type(action) for action in tracker.stopped(1003, 0, 7)] == [SendClose, Reopen]


def test_a_term_is_repeated_until_a_heartbeat_with_it_is_committed():
    tracker = standby()
    first = tracker.roles(0, S1, 10, {0: 7})
    assert not tracker.acked(10, S1, sequence(first), vouched=True)
    second = tracker.tick(1000)
    assert taken(second) == [((0, 7),)]
    tracker.acked(1010, S1, sequence(second))
    assert taken(tracker.tick(2000)) == [()]
