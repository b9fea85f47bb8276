"""coord.client.session: how a lease runs, and what a member takes up under it.

A lease of 3000 ms, 1 % drift: it runs 2970 ms from when an acknowledged heartbeat was sent.
"""

from coord.client.session import (
    REMEMBERED_HEARTBEATS,
    Demote,
    LeaseTracker,
    LogWarning,
    Promote,
    SendHeartbeat,
    SendReleased,
    WarnAtRisk,
)
from tests.client.keepers import S1, S2, only, open_session, primary, sequence, standby

# ---- the lease ----


def test_opening_a_session_starts_no_lease() -> None:
    tracker = LeaseTracker()
    open_session(tracker, 0)
    assert not only(Promote, tracker.roles(1, S1, 10, {0: 7}))
    assert not tracker.is_primary(0, 1)


def test_the_first_acknowledged_heartbeat_starts_it_and_the_slot_is_taken_up() -> None:
    tracker = LeaseTracker()
    beat = sequence(open_session(tracker, 0))
    tracker.roles(1, S1, 10, {0: 7})
    assert only(Promote, tracker.acked(2, S1, beat)) == [Promote(0, 7)]
    assert tracker.is_primary(0, 2)


def test_the_lease_runs_from_when_the_heartbeat_was_sent() -> None:
    tracker = primary(0)
    beat = sequence(tracker.tick(1000))
    tracker.acked(2900, S1, beat)  # the ack took 1900 ms
    assert tracker.is_primary(0, 1000 + 2969)
    assert not tracker.is_primary(0, 1000 + 2970)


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
        seen += [beat.sequence for beat in only(SendHeartbeat, tracker.tick(now))]
        if now % 1000 == 1:
            seen += [beat.sequence for beat in only(SendHeartbeat, tracker.stream_lost(now))]
    tracker.closed(20_000, S1, "expired", "")
    seen += [beat.sequence for beat in only(SendHeartbeat, open_session(tracker, 20_001, S2))]
    assert seen == sorted(set(seen))


def test_send_times_are_remembered_for_a_bounded_number_of_heartbeats() -> None:
    tracker = standby(0)
    beats = [sequence(tracker.stream_lost(now)) for now in range(REMEMBERED_HEARTBEATS + 1)]
    tracker.acked(100, S1, beats[0])
    assert len(tracker._sent) == REMEMBERED_HEARTBEATS


# ---- running out ----


def test_when_the_lease_has_run_out_work_stops_and_the_term_is_reported() -> None:
    tracker = primary(0)
    actions = tracker.tick(2970)
    assert [demoted.term for demoted in only(Demote, actions)] == [7]
    assert "lease ran out" in only(Demote, actions)[0].why
    assert only(SendReleased, tracker.stopped(2971, 0, 7)) == [SendReleased(S1, 0, 7, False)]


def test_a_term_that_ran_out_is_lost_even_if_an_ack_comes_late() -> None:
    tracker = primary(0)
    beat = sequence(tracker.tick(2900))
    # Nobody looked at the clock between: the ack is the first to be handled after the deadline.
    assert only(Demote, tracker.acked(3100, S1, beat))
    tracker.stopped(3101, 0, 7)
    assert not only(Promote, tracker.roles(3102, S1, 11, {0: 7}))
    assert not tracker.is_primary(0, 3102)


def test_after_that_a_new_grant_is_taken_up() -> None:
    tracker = primary(0)
    beat = sequence(tracker.tick(2900))
    tracker.acked(3100, S1, beat)
    tracker.stopped(3101, 0, 7)
    assert only(Promote, tracker.roles(3200, S1, 12, {0: 8})) == [Promote(0, 8)]


def test_being_asked_is_enough_to_notice_the_deadline() -> None:
    """The process may have been frozen: no tick came, and still the answer is no."""
    tracker = primary(0)
    assert not tracker.is_primary(0, 60_000)


def test_standing_still_is_remarked_and_a_heartbeat_leaves_at_once() -> None:
    tracker = primary(0)
    actions = tracker.tick(2500)
    assert "was paused" in only(LogWarning, actions)[0].text
    assert only(SendHeartbeat, actions)


def test_a_warning_comes_once_when_a_third_of_the_lease_is_left() -> None:
    tracker = primary(0)
    assert not only(WarnAtRisk, tracker.tick(1969))
    assert only(WarnAtRisk, tracker.tick(1970)) == [WarnAtRisk(1000)]
    assert not only(WarnAtRisk, tracker.tick(2500))


def test_after_an_ack_the_next_danger_is_warned_of_again() -> None:
    tracker = primary(0)
    tracker.acked(2010, S1, sequence(tracker.tick(2000)))
    assert only(WarnAtRisk, tracker.tick(2000 + 1970))


def test_a_standby_is_never_at_risk() -> None:
    tracker = standby(0)
    assert not only(WarnAtRisk, tracker.tick(2500) + tracker.tick(5000))


# ---- heartbeats ----


def test_heartbeats_leave_at_their_interval() -> None:
    tracker = standby(0)
    assert tracker.wake_at() == 1000
    assert not only(SendHeartbeat, tracker.tick(999))
    beat = only(SendHeartbeat, tracker.tick(1000))
    assert [one.hedge for one in beat] == [False]


def test_a_heartbeat_without_an_ack_after_half_an_interval_is_hedged() -> None:
    tracker = standby(0)
    tracker.tick(1000)
    assert tracker.wake_at() == 1500
    hedge = only(SendHeartbeat, tracker.tick(1500))
    assert [one.hedge for one in hedge] == [True]
    assert only(SendHeartbeat, tracker.tick(2000))[0].hedge is False
    assert only(SendHeartbeat, tracker.tick(2500))[0].hedge is True


def test_an_acknowledged_heartbeat_is_not_hedged() -> None:
    tracker = standby(0)
    tracker.acked(1010, S1, sequence(tracker.tick(1000)))
    assert tracker.wake_at() == 2000


def test_a_taken_term_is_told_at_once_and_until_it_is_acknowledged() -> None:
    tracker = standby(0)
    first = only(SendHeartbeat, tracker.roles(10, S1, 10, {0: 7}))[0]
    second = only(SendHeartbeat, tracker.tick(1010))[0]
    assert first.taken == second.taken == ((0, 7),)
    tracker.acked(1020, S1, second.sequence)
    assert only(SendHeartbeat, tracker.tick(2010))[0].taken == ()


# ---- what a broken connection means ----


def test_a_lost_stream_takes_nothing_away_and_a_heartbeat_leaves_at_once() -> None:
    tracker = primary(0)
    actions = tracker.stream_lost(100)
    assert only(SendHeartbeat, actions)
    assert not only(Demote, actions)
    assert tracker.is_primary(0, 100)


def test_a_coordinator_without_a_leader_is_ridden_out() -> None:
    tracker = primary(0)
    for now in range(100, 2900, 100):
        assert not only(Demote, tracker.tick(now) + tracker.stream_lost(now))
    beat = sequence(tracker.stream_lost(2900))
    tracker.acked(2960, S1, beat)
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


def test_a_term_below_the_highest_seen_is_ignored_and_remarked() -> None:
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
