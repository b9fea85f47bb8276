"""Lease trackers in the states that tests start from.

The lease is 3000 ms with 1 % drift, so it lasts 2970 ms from when an acknowledged heartbeat was
sent.
"""

from collections.abc import Sequence
from typing import TypeVar

from coord.client.lease.actions import Action, SendHeartbeat
from coord.client.lease.tracker import LeaseTracker

S1, S2 = b"session-1", b"session-2"
Kind = TypeVar("Kind", bound=Action)


def open_session(tracker: LeaseTracker, now: int, session: bytes = S1) -> list[Action]:
    return tracker.opened(now, session, lease_ms=3000, heartbeat_ms=1000, drift_ppm=10_000)


def only(kind: type[Kind], actions: Sequence[Action]) -> list[Kind]:
    return [action for action in actions if isinstance(action, kind)]


def sequence(actions: Sequence[Action]) -> int:
    """The sequence number of the first heartbeat in `actions`."""
    return only(SendHeartbeat, actions)[0].sequence


def standby(now: int = 0) -> LeaseTracker:
    """A standby whose lease starts at `now`."""
    tracker = LeaseTracker()
    tracker.acked(now, S1, sequence(open_session(tracker, now)))
    return tracker


def primary(now: int = 0, term: int = 7) -> LeaseTracker:
    """The confirmed owner of slot 0, with a lease that starts at `now`."""
    tracker = standby(now)
    tracker.acked(now, S1, sequence(tracker.roles(now, S1, 10, {0: term})))
    assert tracker.is_primary(0, now)
    return tracker
