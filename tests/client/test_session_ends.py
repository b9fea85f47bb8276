"""coord.client.session: how authority ends, and sessions with it."""

from coord.client.session import (
    STOP_TIMEOUT_MS,
    Demote,
    LeaseTracker,
    Promote,
    Reopen,
    SendClose,
    SendHeartbeat,
    SendReleased,
)
from tests.client.keepers import S1, S2, only, open_session, primary, sequence, standby

# ---- giving up ----


def test_a_requested_slot_is_released_after_the_work_has_stopped() -> None:
    tracker = primary(0)
    actions = tracker.release_requested(10, S1, 0, 7, 5000, "switchover to b")
    assert only(Demote, actions) == [Demote(0, 7, "switchover to b")]
    assert not only(SendReleased, actions)
    assert not tracker.is_primary(0, 10)
    assert only(SendReleased, tracker.stopped(20, 0, 7)) == [SendReleased(S1, 0, 7, False)]


def test_a_released_term_is_never_taken_up_again() -> None:
    tracker = primary(0)
    tracker.release_requested(10, S1, 0, 7, 5000, "")
    tracker.stopped(20, 0, 7)
    assert not only(Promote, tracker.roles(30, S1, 15, {0: 7}))
    assert not tracker.is_primary(0, 30)


def test_a_release_is_said_again_until_the_roles_show_that_it_was_heard() -> None:
    tracker = primary(0)
    tracker.release_requested(10, S1, 0, 7, 5000, "")
    tracker.stopped(20, 0, 7)
    assert only(SendReleased, tracker.stream_lost(30)) == [SendReleased(S1, 0, 7, False)]
    tracker.roles(40, S1, 15, {})
    assert not only(SendReleased, tracker.stream_lost(50))


def test_a_request_of_long_ago_does_not_silence_a_later_release() -> None:
    """Else the coordinator waits for ever, and the slot has no primary."""
    tracker = primary(0, term=7)
    tracker.tick(2970)  # The lease has run out.
    tracker.stopped(2980, 0, 7)
    assert not tracker.release_requested(2990, S1, 0, 3, 5000, "")
    tracker.roles(3000, S1, 20, {0: 7})
    assert only(SendReleased, tracker.stream_lost(3010)) == [SendReleased(S1, 0, 7, False)]


def test_a_request_for_a_term_that_was_never_taken_up_is_answered_at_once() -> None:
    tracker = standby(0)
    assert only(SendReleased, tracker.release_requested(1, S1, 0, 7, 5000, ""))
    assert not only(Promote, tracker.roles(2, S1, 10, {0: 7}))


def test_a_second_request_while_the_work_is_stopping_changes_nothing() -> None:
    tracker = primary(0)
    tracker.release_requested(10, S1, 0, 7, 5000, "")
    assert not tracker.release_requested(11, S1, 0, 7, 5000, "")


def test_a_request_to_another_session_is_ignored() -> None:
    tracker = primary(0)
    tracker.release_requested(10, S2, 0, 7, 5000, "")
    assert tracker.is_primary(0, 10)


def test_stepping_down_says_so() -> None:
    tracker = primary(0)
    assert only(Demote, tracker.step_down(10, 0))
    assert only(SendReleased, tracker.stopped(20, 0, 7)) == [SendReleased(S1, 0, 7, True)]


def test_stepping_down_before_the_lease_runs_gives_the_grant_back() -> None:
    tracker = LeaseTracker()
    beat = sequence(open_session(tracker, 0))
    tracker.roles(1, S1, 10, {0: 7})
    assert only(SendReleased, tracker.step_down(2, 0)) == [SendReleased(S1, 0, 7, True)]
    assert not only(Promote, tracker.acked(3, S1, beat))


def test_work_that_does_not_stop_costs_the_session() -> None:
    """Else the slot would stay with somebody who neither works nor lets go."""
    tracker = primary(0)
    tracker.release_requested(10, S1, 0, 7, 5000, "")
    assert only(SendHeartbeat, tracker.tick(5009))
    assert not only(SendHeartbeat, tracker.tick(5010) + tracker.tick(9000))
    assert tracker.wake_at() is None
    assert only(SendHeartbeat, tracker.stopped(9100, 0, 7))


# ---- the end of a session, and the next one ----


def test_the_end_of_the_session_ends_all_work_and_then_a_new_one_is_asked_for() -> None:
    tracker = primary(0)
    actions = tracker.closed(10, S1, "expired", "")
    assert only(Demote, actions) == [Demote(0, 7, "the session ended: expired")]
    assert not only(Reopen, actions)
    actions = tracker.stopped(20, 0, 7)
    assert only(Reopen, actions)
    assert not only(SendReleased, actions)


def test_a_standby_asks_for_a_new_session_at_once() -> None:
    assert only(Reopen, standby(0).closed(10, S1, "expired", ""))


def test_a_refused_session_says_goodbye_to_spare_the_others_its_lease() -> None:
    tracker = primary(0)
    tracker.closed(10, S1, "refused", "removed by an operator")
    assert only(SendClose, tracker.stopped(20, 0, 7)) == [SendClose(S1)]


def test_late_messages_of_an_ended_session_are_ignored() -> None:
    tracker = standby(0)
    beat = sequence(tracker.tick(1000))
    tracker.closed(1010, S1, "expired", "")
    open_session(tracker, 1020, S2)
    assert not open_session(tracker, 1021, S1)
    tracker.acked(1030, S1, beat)
    assert not only(Promote, tracker.roles(1040, S1, 99, {0: 7}))
    assert not only(Promote, tracker.roles(1040, S2, 50, {0: 8}))  # no lease runs yet
    assert not tracker.closed(1050, S1, "expired", "")


def test_a_new_session_takes_the_old_ones_place() -> None:
    tracker = primary(0)
    assert only(Demote, open_session(tracker, 10, S2))
    assert tracker.session == S2
    assert not only(Reopen, tracker.stopped(11, 0, 7))


def test_a_new_sessions_lease_does_not_start_with_the_old_ones() -> None:
    tracker = primary(0)
    tracker.closed(10, S1, "closed", "")
    tracker.stopped(10, 0, 7)
    beat = sequence(open_session(tracker, 20, S2))
    assert not only(Promote, tracker.roles(21, S2, 30, {0: 8}))
    assert only(Promote, tracker.acked(22, S2, beat)) == [Promote(0, 8)]


# ---- leaving ----


def test_leaving_stops_the_work_then_says_goodbye() -> None:
    tracker = primary(0)
    actions = tracker.leave(10)
    assert only(Demote, actions)
    assert not only(SendClose, actions)
    actions = tracker.stopped(20, 0, 7)
    assert only(SendClose, actions) == [SendClose(S1)]
    assert not only(SendReleased, actions)  # the goodbye says it


def test_after_the_goodbye_nothing_is_sent_or_taken_up() -> None:
    tracker = standby(0)
    beat = sequence(tracker.tick(1000))
    assert only(SendClose, tracker.leave(1010))
    tracker.acked(1020, S1, beat)
    assert not tracker.roles(1030, S1, 99, {0: 8})
    assert not tracker.tick(60_000)
    assert not tracker.closed(60_001, S1, "closed", "")
    assert tracker.wake_at() is None


def test_a_session_that_opens_while_leaving_is_closed() -> None:
    tracker = LeaseTracker()
    tracker.leave(0)
    assert only(SendClose, open_session(tracker, 10)) == [SendClose(S1)]


def test_work_may_take_as_long_to_stop_as_releases_may() -> None:
    tracker = primary(0)
    tracker.step_down(0, 0)
    assert only(SendHeartbeat, tracker.tick(STOP_TIMEOUT_MS - 1))
    assert not only(SendHeartbeat, tracker.tick(STOP_TIMEOUT_MS + 1000))
