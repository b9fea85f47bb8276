"""When the release timeout of a lock's block begins. Its lease has run out at 2970."""

import pytest

from coord.client.locks.tracker import LockTracker
from tests.support.client.trackers import S1, S2, open_session, sequence


def holder():
    tracker = LockTracker()
    tracker.acked(0, S1, sequence(open_session(tracker, 0)))
    tracker.roles(0, S1, 10, {0: 7})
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
        (2000, "unknown", False),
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
