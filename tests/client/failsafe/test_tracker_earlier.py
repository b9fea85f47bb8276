"""What a member reports while it waits for its earlier processes."""

from dataclasses import replace

import pytest

from coord.client.failsafe.tracker import FailsafeTracker, LeaseFacts
from tests.support.client.failsafe import AFTER_EXPIRY, OWN, VIEW
from tests.support.client.trackers import S1

STANDBY = LeaseFacts(S1, None, False, 2970, 3000, 1000, 10_000)
LISTENER = replace(OWN, incarnation="x+y")
WAITING = replace(VIEW, **AFTER_EXPIRY, registered=LISTENER, confirmed=False)


@pytest.mark.parametrize(
    ("view", "reports"),
    [
        ({}, False),
        ({"earlier_names": ("x", "y")}, True),
        ({"earlier_names": ("x", "z")}, False),
        ({"stopped_certificates": ("known",)}, True),
        ({"earlier_names": ("x",), "stopped_certificates": ("known", "new")}, False),
        ({"earlier_names": ("x",), "confirmed": True}, False),
        ({"earlier_names": ("x",), "former_term": 0}, False),
    ],
)
def test_it_reports_once_it_holds_every_name_and_knows_every_stop(view, reports):
    tracker = FailsafeTracker()
    tracker.stopped_certificates = ("known",)
    tracker.listening(LISTENER)
    tracker.update(S1, replace(WAITING, **view), is_owner=False)
    assert bool(tracker.due(0, STANDBY)) == reports


def test_a_process_that_does_not_listen_holds_no_name():
    assert not FailsafeTracker().follows_earlier(replace(WAITING, earlier_names=("x",)))


def test_the_wait_for_earlier_promises_starts_again_with_each_new_name():
    tracker = FailsafeTracker()
    tracker.listening(OWN)
    tracker.node_ms = lambda: 10_000
    tracker.listening(LISTENER)
    tracker.update(S1, replace(WAITING, confirmed=True), is_owner=True)
    assert (tracker.may_take_up(), tracker.promise_left_ms()) == (False, 3030)
