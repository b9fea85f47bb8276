"""coord.client.lease.tracker: the lease rules, releases and the end of a session.

The lease is 3000 ms with 1 % drift, so it lasts 2970 ms from when an acknowledged heartbeat was
sent.
"""

from coord.client.lease.actions import (
    Demote,
    LogWarning,
    Promote,
    Reopen,
    SendClose,
    SendHeartbeat,
    SendReleased,
    WarnAtRisk,
)
from coord.client.lease.schedule import HeartbeatSchedule
from coord.client.lease.tracker import REMEMBERED_HEARTBEATS, STOP_TIMEOUT_MS, LeaseTracker
from tests.support.client.trackers import S1, S2, only, open_session, primary, sequence, standby

# ---- the lease ----


def test_opening_a_session_starts_no_lease() -> None:
    tracker = LeaseTracker()
    open_session(tracker, 0)
    assert not only(Promote, tracker.roles(1, S1, 10, {0: 7}))
    assert not tracker.is_primary(0, 1)


def test_the_first_ack_starts_the_lease_and_promotes() -> None:
    tracker = LeaseTracker()
    heartbeat = sequence(open_session(tracker, 0))
    tracker.roles(1, S1, 10, {0: 7})
    assert only(Promote, tracker.acked(2, S1, heartbeat)) == [Promote(0, 7)]
    assert tracker.is_primary(0, 2)


def test_the_lease_runs_from_when_the_heartbeat_was_sent() -> None:
    tracker = primary(0)
    heartbeat = sequence(tracker.tick(1000))
    tracker.acked(2900, S1, heartbeat)  # the ack took 1900 ms
    assert tracker.is_primary(0, 1000 + 2969)
    assert not tracker.is_primary(0, 1000 + 2970)


def test_only_a_term_that_lacked_a_renewal_is_released_as_such() -> None:
    for at_ms, margin_ms, expected_ms in [
        (2969, 0, 0),
        (2970, 0, 4000),
        (2219, 750, 0),
        (2220, 750, 4000),
    ]:
        tracker = primary(0)
        tracker.add_stop_margin(lambda margin_ms=margin_ms: margin_ms)
        (lost,) = only(Demote, tracker.step_down(at_ms, 0))
        assert (
            tracker.expiry.unrenewed_ms(4000, 0, lost.term, valid_ms=tracker.valid_ms)
            == expected_ms
        )
        assert tracker.expiry.unrenewed_ms(4000, 0, lost.term + 1, valid_ms=tracker.valid_ms) == 0


def test_an_older_heartbeats_late_ack_shortens_nothing() -> None:
    tracker = primary(0)
    first, second = sequence(tracker.tick(1000)), sequence(tracker.tick(2000))
    tracker.acked(2100, S1, second)
    tracker.acked(2200, S1, first)
    assert tracker.is_primary(0, 2000 + 2969)


def test_an_ack_for_a_heartbeat_never_sent_counts_for_nothing() -> None:
    tracker = primary(0)
    tracker.acked(2000, S1, 999)
    assert not tracker.is_primary(0, 2970)


def test_an_ack_counts_for_its_own_session_only() -> None:
    tracker = primary(0)
    tracker.acked(2000, S2, sequence(tracker.tick(1000)))
    assert not tracker.is_primary(0, 2970)


def test_sequences_never_repeat() -> None:
    tracker, seen = standby(0), []
    for now in range(1, 20_000, 250):
        seen += [heartbeat.sequence for heartbeat in only(SendHeartbeat, tracker.tick(now))]
        if now % 1000 == 1:
            seen += [
                heartbeat.sequence for heartbeat in only(SendHeartbeat, tracker.stream_lost(now))
            ]
    tracker.closed(20_000, S1, "expired", "")
    seen += [
        heartbeat.sequence for heartbeat in only(SendHeartbeat, open_session(tracker, 20_001, S2))
    ]
    assert seen == sorted(set(seen))


def test_send_times_are_remembered_for_a_bounded_number_of_heartbeats() -> None:
    tracker = standby(0)
    sequences = [sequence(tracker.stream_lost(now)) for now in range(REMEMBERED_HEARTBEATS + 1)]
    tracker.acked(100, S1, sequences[0])
    assert len(tracker._sent) == REMEMBERED_HEARTBEATS


# ---- expiry ----


def test_when_the_lease_has_run_out_work_stops_and_the_term_is_reported() -> None:
    tracker = primary(0)
    actions = tracker.tick(2970)
    assert [demoted.term for demoted in only(Demote, actions)] == [7]
    assert "lease ran out" in only(Demote, actions)[0].why
    assert only(SendReleased, tracker.stopped(2971, 0, 7)) == [SendReleased(S1, 0, 7, False)]


def test_a_term_that_ran_out_is_lost_even_if_an_ack_comes_late() -> None:
    tracker = primary(0)
    heartbeat = sequence(tracker.tick(2900))
    # There was no tick in between: the ack is the first event after the deadline.
    assert only(Demote, tracker.acked(3100, S1, heartbeat))
    tracker.stopped(3101, 0, 7)
    assert not only(Promote, tracker.roles(3102, S1, 11, {0: 7}))
    assert not tracker.is_primary(0, 3102)


def test_a_new_grant_is_accepted_after_expiry() -> None:
    tracker = primary(0)
    heartbeat = sequence(tracker.tick(2900))
    tracker.acked(3100, S1, heartbeat)
    tracker.stopped(3101, 0, 7)
    assert only(Promote, tracker.roles(3200, S1, 12, {0: 8})) == [Promote(0, 8)]


def test_is_primary_notices_expiry_without_a_tick() -> None:
    """A frozen process gets no tick, and still must not be primary."""
    tracker = primary(0)
    assert not tracker.is_primary(0, 60_000)


def test_after_a_pause_a_heartbeat_is_sent_at_once() -> None:
    tracker = primary(0)
    actions = tracker.tick(2500)
    assert only(SendHeartbeat, actions)


def test_a_warning_comes_once_when_a_third_of_the_lease_is_left() -> None:
    tracker = primary(0)
    assert not only(WarnAtRisk, tracker.tick(1969))
    assert only(WarnAtRisk, tracker.tick(1970)) == [WarnAtRisk(1000)]
    assert not only(WarnAtRisk, tracker.tick(2500))


def test_an_ack_rearms_the_at_risk_warning() -> None:
    tracker = primary(0)
    tracker.acked(2010, S1, sequence(tracker.tick(2000)))
    assert only(WarnAtRisk, tracker.tick(2000 + 1970))


def test_a_standby_is_never_at_risk() -> None:
    tracker = standby(0)
    assert not only(WarnAtRisk, tracker.tick(2500) + tracker.tick(5000))


# ---- heartbeats ----


def test_heartbeats_are_sent_at_their_interval() -> None:
    tracker = standby(0)
    assert tracker.wake_at() == 1000
    assert not only(SendHeartbeat, tracker.tick(999))
    heartbeat = only(SendHeartbeat, tracker.tick(1000))
    assert [one.hedge for one in heartbeat] == [False]


def test_a_hedge_is_a_further_heartbeat_that_leaves_the_schedule_alone() -> None:
    tracker = standby(0)
    first = sequence(tracker.tick(1000))
    [hedge] = only(SendHeartbeat, tracker.hedge(1500))
    assert (hedge.hedge, hedge.sequence, tracker.wake_at()) == (True, first + 1, 2000)
    tracker.acked(1600, S1, hedge.sequence)
    assert tracker.lease().ends_ms == 1500 + 2970


def test_no_regular_heartbeat_follows_a_hedge_within_one_batch_of_the_nodes() -> None:
    """Only the slow node, which gets the regular one, could acknowledge either."""
    tracker = standby(0)
    tracker.tick(1000)
    tracker.hedge(1970)
    assert tracker.wake_at() == 2070


def test_a_hedge_does_not_delay_a_heartbeat_with_news() -> None:
    schedule = HeartbeatSchedule()
    schedule.sent(1000, 1000, has_taken=False, hedge=False)
    schedule.send_at(1510)
    schedule.sent(1500, 1000, has_taken=False, hedge=True)
    assert schedule.next_at(None) == 1510


def test_an_accepted_term_is_confirmed_at_once_and_until_acknowledged() -> None:
    tracker = standby(0)
    first = only(SendHeartbeat, tracker.roles(10, S1, 10, {0: 7}))[0]
    second = only(SendHeartbeat, tracker.tick(1010))[0]
    assert first.taken == second.taken == ((0, 7),)
    tracker.acked(1020, S1, second.sequence)
    assert only(SendHeartbeat, tracker.tick(2010))[0].taken == ()


# ---- broken connections ----


def test_a_lost_stream_keeps_the_term_and_sends_a_heartbeat() -> None:
    tracker = primary(0)
    actions = tracker.stream_lost(100)
    assert only(SendHeartbeat, actions)
    assert not only(Demote, actions)
    assert tracker.is_primary(0, 100)


def test_the_lease_outlasts_a_short_leaderless_period() -> None:
    tracker = primary(0)
    for now in range(100, 2900, 100):
        assert not only(Demote, tracker.tick(now) + tracker.stream_lost(now))
    heartbeat = sequence(tracker.stream_lost(2900))
    tracker.acked(2960, S1, heartbeat)
    assert tracker.is_primary(0, 2970)


# ---- roles ----


def test_an_older_state_of_the_coordinator_is_ignored() -> None:
    tracker = standby(0)
    tracker.roles(1, S1, 20, {})
    assert not only(Promote, tracker.roles(2, S1, 19, {0: 7}))
    tracker = primary(0)  # as of index 10
    assert not only(Demote, tracker.roles(2, S1, 9, {}))


def test_roles_of_another_session_are_ignored() -> None:
    assert not only(Promote, standby(0).roles(1, S2, 10, {0: 7}))


def test_a_term_below_the_highest_seen_is_ignored_and_logged() -> None:
    tracker = primary(0, term=7)
    actions = tracker.roles(1, S1, 11, {0: 6})
    assert not only(Promote, actions)
    assert "term 7 was seen before" in only(LogWarning, actions)[0].text
    assert tracker.authority.term(0, 1) == 7


def test_a_slot_that_is_no_longer_listed_is_given_up() -> None:
    tracker = primary(0)
    assert [lost.slot for lost in only(Demote, tracker.roles(1, S1, 11, {}))] == [0]
    assert not only(SendReleased, tracker.stopped(2, 0, 7))  # the coordinator knows


def test_a_slots_next_term_waits_until_the_work_of_the_last_has_stopped() -> None:
    tracker = primary(0, term=7)
    actions = tracker.roles(1, S1, 11, {0: 8})
    assert only(Demote, actions)
    assert not only(Promote, actions)
    assert not tracker.is_primary(0, 1)
    assert only(Promote, tracker.stopped(2, 0, 7)) == [Promote(0, 8)]


def test_many_slots_come_and_go_one_by_one() -> None:
    tracker = standby(0)
    assert len(only(Promote, tracker.roles(1, S1, 10, {0: 7, 3: 8}))) == 2
    actions = tracker.roles(2, S1, 11, {3: 8, 4: 9})
    assert [lost.slot for lost in only(Demote, actions)] == [0]
    assert only(Promote, actions) == [Promote(4, 9)]
    assert tracker.authority.terms == {3: 8, 4: 9}


# ---- giving up ----


def test_a_requested_slot_is_released_after_the_work_has_stopped() -> None:
    tracker = primary(0)
    actions = tracker.release_requested(10, S1, 0, 7, 5000, "switchover to b")
    assert only(Demote, actions) == [Demote(0, 7, "switchover to b")]
    assert not only(SendReleased, actions)
    assert not tracker.is_primary(0, 10)
    assert only(SendReleased, tracker.stopped(20, 0, 7)) == [SendReleased(S1, 0, 7, False)]


def test_a_released_term_is_never_accepted_again() -> None:
    tracker = primary(0)
    tracker.release_requested(10, S1, 0, 7, 5000, "")
    tracker.stopped(20, 0, 7)
    assert not only(Promote, tracker.roles(30, S1, 15, {0: 7}))
    assert not tracker.is_primary(0, 30)


def test_a_release_is_resent_until_the_roles_confirm_it() -> None:
    tracker = primary(0)
    tracker.release_requested(10, S1, 0, 7, 5000, "")
    tracker.stopped(20, 0, 7)
    assert only(SendReleased, tracker.stream_lost(30)) == [SendReleased(S1, 0, 7, False)]
    tracker.roles(40, S1, 15, {})
    assert not only(SendReleased, tracker.stream_lost(50))


def test_an_outdated_request_does_not_replace_a_later_release() -> None:
    """Otherwise the coordinator waits forever, and the slot has no primary."""
    tracker = primary(0, term=7)
    tracker.tick(2970)  # The lease has run out.
    tracker.stopped(2980, 0, 7)
    assert not tracker.release_requested(2990, S1, 0, 3, 5000, "")
    tracker.roles(3000, S1, 20, {0: 7})
    assert only(SendReleased, tracker.stream_lost(3010)) == [SendReleased(S1, 0, 7, False)]


def test_a_term_that_was_never_accepted_is_released_at_once() -> None:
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


def test_stepping_down_is_flagged_in_the_release() -> None:
    tracker = primary(0)
    assert only(Demote, tracker.step_down(10, 0))
    assert only(SendReleased, tracker.stopped(20, 0, 7)) == [SendReleased(S1, 0, 7, True)]


def test_stepping_down_before_the_lease_runs_gives_the_grant_back() -> None:
    tracker = LeaseTracker()
    heartbeat = sequence(open_session(tracker, 0))
    tracker.roles(1, S1, 10, {0: 7})
    assert only(SendReleased, tracker.step_down(2, 0)) == [SendReleased(S1, 0, 7, True)]
    assert not only(Promote, tracker.acked(3, S1, heartbeat))


def test_heartbeats_cease_while_work_is_overdue_to_stop() -> None:
    """Otherwise a stuck member would keep the slot."""
    tracker = primary(0)
    tracker.release_requested(10, S1, 0, 7, 5000, "")
    assert only(SendHeartbeat, tracker.tick(5009))
    assert not only(SendHeartbeat, tracker.tick(5010) + tracker.tick(9000))
    assert tracker.wake_at() is None
    assert only(SendHeartbeat, tracker.stopped(9100, 0, 7))


# ---- the end of a session, and the next one ----


def test_an_ended_session_is_reopened_after_the_work_has_stopped() -> None:
    tracker = primary(0)
    actions = tracker.closed(10, S1, "expired", "")
    assert only(Demote, actions) == [Demote(0, 7, "the session ended: expired")]
    assert not only(Reopen, actions)
    actions = tracker.stopped(20, 0, 7)
    assert only(Reopen, actions)
    assert not only(SendReleased, actions)


def test_a_standby_asks_for_a_new_session_at_once() -> None:
    assert only(Reopen, standby(0).closed(10, S1, "expired", ""))


def test_a_refused_session_is_closed_so_that_a_standby_need_not_wait() -> None:
    tracker = primary(0)
    tracker.closed(10, S1, "refused", "removed by an operator")
    assert only(SendClose, tracker.stopped(20, 0, 7)) == [SendClose(S1)]


def test_late_messages_of_an_ended_session_are_ignored() -> None:
    tracker = standby(0)
    heartbeat = sequence(tracker.tick(1000))
    tracker.closed(1010, S1, "expired", "")
    open_session(tracker, 1020, S2)
    assert not open_session(tracker, 1021, S1)
    tracker.acked(1030, S1, heartbeat)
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
    heartbeat = sequence(open_session(tracker, 20, S2))
    assert not only(Promote, tracker.roles(21, S2, 30, {0: 8}))
    assert only(Promote, tracker.acked(22, S2, heartbeat)) == [Promote(0, 8)]


# ---- leaving ----


def test_leaving_stops_the_work_then_closes_the_session() -> None:
    tracker = primary(0)
    actions = tracker.leave(10)
    assert only(Demote, actions)
    assert not only(SendClose, actions)
    actions = tracker.stopped(20, 0, 7)
    assert only(SendClose, actions) == [SendClose(S1)]
    assert not only(SendReleased, actions)  # Close releases all slots


def test_nothing_is_sent_or_accepted_after_close() -> None:
    tracker = standby(0)
    heartbeat = sequence(tracker.tick(1000))
    assert only(SendClose, tracker.leave(1010))
    tracker.acked(1020, S1, heartbeat)
    assert not tracker.roles(1030, S1, 99, {0: 8})
    assert not tracker.tick(60_000)
    assert not tracker.closed(60_001, S1, "closed", "")
    assert tracker.wake_at() is None


def test_a_session_that_opens_while_leaving_is_closed() -> None:
    tracker = LeaseTracker()
    tracker.leave(0)
    assert only(SendClose, open_session(tracker, 10)) == [SendClose(S1)]


def test_work_has_the_stop_timeout_to_stop() -> None:
    tracker = primary(0)
    tracker.step_down(0, 0)
    assert only(SendHeartbeat, tracker.tick(STOP_TIMEOUT_MS - 1))
    assert not only(SendHeartbeat, tracker.tick(STOP_TIMEOUT_MS + 1000))
