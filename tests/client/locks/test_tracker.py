"""When the release timeout of a lock's block begins. Its lease has run out at 2970."""

import pytest

from coord.client.lease.tracker import LeaseTracker
from coord.client.locks.tracker import LockTracker
from tests.support.client.trackers import S1, S2, open_session, sequence


def holder(kind=LockTracker, slot=0, term=7):
    tracker = kind()
    tracker.acked(0, S1, sequence(open_session(tracker, 0)))
    tracker.roles(0, S1, 10, {slot: term})
    return tracker


def renew(tracker, *times):
    for now in times:
        tracker.acked(now, S1, sequence(tracker.tick(now)))


def test_renewals_keep_the_slot_but_not_the_term():
    tracker = holder()
    renew(tracker, *range(5000, 61_000, 1000))
    assert not tracker.is_primary(0, 60_000)
    assert (tracker.is_overdue(72_969), tracker.is_overdue(72_970)) == (False, True)


@pytest.mark.parametrize(
    ("event", "revokes"),
    [
        (lambda tracker: tracker.release_requested(6000, S1, 0, 7, 10_000, ""), True),
        (lambda tracker: tracker.release_requested(6000, S1, 0, 6, 10_000, ""), False),
        (lambda tracker: tracker.roles(6000, S1, 11, {}), True),
        (lambda tracker: tracker.roles(6000, S1, 9, {}), False),
        (lambda tracker: tracker.roles(6000, S1, 11, {0: 7}), False),
        (lambda tracker: tracker.closed(6000, S2, "asserted", ""), False),
    ],
)
def test_renewals_give_no_time_once_the_nodes_want_the_slot(event, revokes):
    tracker = holder()
    renew(tracker, 5000)
    event(tracker)
    renew(tracker, 8000, 15_000)
    assert (tracker.is_overdue(15_999), tracker.is_overdue(16_000)) == (False, revokes)


@pytest.mark.parametrize(
    ("now", "cause", "may_retake"),
    [
        (4000, "expired", True),
        (4000, "unknown", True),
        (2970, "unknown", True),
        (2969, "unknown", False),
        (4000, "asserted", False),
        (4000, "removed", False),
        (4000, "refused", False),
    ],
)
def test_only_an_expired_session_is_replaced(now, cause, may_retake):
    tracker = holder()
    tracker.closed(now, S1, cause, "")
    assert tracker.may_keep_slot == may_retake
    assert tracker.is_overdue(now + 10_000)


@pytest.mark.parametrize(("owned", "keeps"), [({1: 1}, True), ({}, False)])
def test_only_its_own_slot_counts(owned, keeps):
    tracker = holder(slot=1, term=1)
    tracker.roles(100, S1, 10, owned)
    assert tracker.may_keep_slot == keeps


@pytest.mark.parametrize(
    "event",
    [
        lambda tracker: tracker.release_requested(100, S1, 0, 7, 10_000, "drained"),
        lambda tracker: tracker.closed(100, S1, "removed", "by ann"),
        lambda tracker: tracker.closed(100, S1, "refused", ""),
    ],
)
def test_it_loses_its_term_like_any_member(event):
    assert event(holder()) == event(holder(LeaseTracker)) != []


def test_a_session_that_expires_early_is_replaced_too():
    """The member's clock may have stood still."""
    tracker = holder()
    tracker.closed(2000, S1, "expired", "")
    assert (tracker.may_keep_slot, tracker.is_overdue(12_970)) == (True, True)


def test_it_takes_note_of_all_that_comes_with_the_roles():
    tracker = holder()
    tracker.roles(100, S1, 11, {0: 7}, None, True, restart=(notice := object()))
    assert (tracker.notices.paused, tracker.notices.restart_notice) == (True, notice)


def test_only_a_lock_may_keep_its_slot():
    assert (holder().may_keep_slot, holder(LeaseTracker).may_keep_slot) == (True, False)
