"""coord.client.lease.handoff: a process continues another's session without extending its lease."""

import json

from coord.client.lease.actions import Demote, Promote, SendHeartbeat, SendReleased
from coord.client.lease.handoff import HandoffTracker, SessionHandoff
from coord.client.lease.tracker import LeaseTracker
from tests.support.client.trackers import S1, only, open_session, sequence


def primary(published: list[SessionHandoff | None], term: int = 7) -> HandoffTracker:
    """Owner of slot 0 from 0 on, its lease until 2970."""
    tracker = HandoffTracker(published.append)
    tracker.acked(0, S1, sequence(open_session(tracker, 0)))
    tracker.acked(0, S1, sequence(tracker.roles(0, S1, 10, {0: term})))
    return tracker


def successor(published: list[SessionHandoff | None], until_ms: int = 2970) -> HandoffTracker:
    assert published[-1] is not None
    handoff = SessionHandoff.from_json(json.loads(json.dumps(published[-1].to_json())))
    return HandoffTracker(published.append, handoff, until_ms)


def test_the_successor_keeps_the_term_and_the_deadline() -> None:
    published: list[SessionHandoff | None] = []
    first = primary(published)
    second = successor(published)
    actions = second.resume(1000)
    assert only(Promote, actions) == [Promote(0, 7)]
    assert second.is_primary(0, 2969)
    assert not second.is_primary(0, 2970)
    # A heartbeat is sent at once, with a sequence number that the first process never used.
    assert sequence(actions) > next(first._sequences) + 1_000_000
    second.acked(1100, S1, sequence(actions))
    assert second.is_primary(0, 3969)


def test_an_ack_for_the_predecessors_heartbeat_does_not_extend_the_lease() -> None:
    published: list[SessionHandoff | None] = []
    first = primary(published)
    late = sequence(first.tick(1000))
    second = successor(published)
    second.resume(1500)
    second.acked(1600, S1, late)
    assert not second.is_primary(0, 2970)


def test_a_session_whose_lease_ended_during_the_handoff_is_dropped() -> None:
    """If it were renewed, it would keep a slot that no process serves."""
    published: list[SessionHandoff | None] = []
    primary(published)
    second = successor(published)
    assert second.resume(2970) == []
    assert second.session is None
    assert not second.tick(5000)


def test_there_is_no_handoff_while_a_slot_is_being_released() -> None:
    published: list[SessionHandoff | None] = []
    first = primary(published)
    actions = first.release_requested(10, S1, 0, 7, 5000, "")
    assert only(Demote, actions)
    assert published[-1] is None  # Before the work is asked to stop.
    assert only(SendReleased, first.stopped(20, 0, 7))
    assert published[-1] is None  # Until the coordinator confirms the release.
    first.roles(30, S1, 12, {})
    second = successor(published)
    assert not only(Promote, second.resume(40))
    assert not only(Promote, second.roles(50, S1, 12, {0: 7}))  # From a node that lags.


def test_without_a_predecessor_it_starts_like_a_plain_tracker() -> None:
    published: list[SessionHandoff | None] = []
    tracker: LeaseTracker = HandoffTracker(published.append)
    assert isinstance(tracker, HandoffTracker)
    assert tracker.resume(0) == []
    assert only(SendHeartbeat, open_session(tracker, 0))
