"""coord.client.handoff: one process goes on with another's session, and wins nothing by it."""

import json

from coord.client.handoff import HandoffTracker, SessionHandoff
from coord.client.session import Demote, LeaseTracker, Promote, SendHeartbeat, SendReleased
from tests.client.keepers import S1, only, open_session, sequence


def primary(left: list[SessionHandoff | None], term: int = 7) -> HandoffTracker:
    """Owner of slot 0 from 0 on, its lease until 2970."""
    tracker = HandoffTracker(left.append)
    tracker.acked(0, S1, sequence(open_session(tracker, 0)))
    tracker.acked(0, S1, sequence(tracker.roles(0, S1, 10, {0: term})))
    return tracker


def heir(left: list[SessionHandoff | None], until_ms: int = 2970) -> HandoffTracker:
    assert left[-1] is not None
    legacy = SessionHandoff.from_json(json.loads(json.dumps(left[-1].told())))
    return HandoffTracker(left.append, legacy, until_ms)


def test_the_next_process_goes_on_under_the_same_term_until_the_same_end() -> None:
    left: list[SessionHandoff | None] = []
    first = primary(left)
    second = heir(left)
    actions = second.inherit(1000)
    assert only(Promote, actions) == [Promote(0, 7)]
    assert second.is_primary(0, 2969)
    assert not second.is_primary(0, 2970)
    # A heartbeat leaves at once, with a sequence that the first one never had.
    assert sequence(actions) > first._sequence + 1_000_000
    second.acked(1100, S1, sequence(actions))
    assert second.is_primary(0, 3969)


def test_an_acknowledgement_of_the_first_process_s_heartbeat_prolongs_nothing() -> None:
    left: list[SessionHandoff | None] = []
    first = primary(left)
    late = sequence(first.tick(1000))
    second = heir(left)
    second.inherit(1500)
    second.acked(1600, S1, late)
    assert not second.is_primary(0, 2970)


def test_a_session_whose_lease_ended_in_between_is_left_to_run_out() -> None:
    """Renewed, it would keep a slot that nobody serves."""
    left: list[SessionHandoff | None] = []
    primary(left)
    second = heir(left)
    assert second.inherit(2970) == []
    assert second.session is None
    assert not second.tick(5000)


def test_nobody_goes_on_with_what_is_being_given_up() -> None:
    left: list[SessionHandoff | None] = []
    first = primary(left)
    actions = first.release_requested(10, S1, 0, 7, 5000, "")
    assert only(Demote, actions)
    assert left[-1] is None  # Before the work is told to stop.
    assert only(SendReleased, first.stopped(20, 0, 7))
    assert left[-1] is None  # Until the coordinator has heard of it.
    first.roles(30, S1, 12, {})
    second = heir(left)
    assert not only(Promote, second.inherit(40))
    assert not only(Promote, second.roles(50, S1, 12, {0: 7}))  # From a node that lags.


def test_without_an_inheritance_it_is_a_lease_keeper_like_any_other() -> None:
    left: list[SessionHandoff | None] = []
    tracker: LeaseTracker = HandoffTracker(left.append)
    assert isinstance(tracker, HandoffTracker)
    assert tracker.inherit(0) == []
    assert only(SendHeartbeat, open_session(tracker, 0))
