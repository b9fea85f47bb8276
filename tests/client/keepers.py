"""Lease keepers in the states that tests begin with.

A lease of 3000 ms, 1 % drift: it runs 2970 ms from when an acknowledged heartbeat was sent.
"""

from collections.abc import Sequence
from typing import TypeVar

from coord.client.session import (
    Action,
    LeaseTracker,
    SendHeartbeat,
)

S1, S2 = b"session-1", b"session-2"
Kind = TypeVar("Kind", bound=Action)


def open_session(tracker: LeaseTracker, now: int, session: bytes = S1) -> list[Action]:
    return tracker.opened(now, session, lease_ms=3000, heartbeat_ms=1000, drift_ppm=10_000)


def only(kind: type[Kind], actions: Sequence[Action]) -> list[Kind]:
    return [action for action in actions if isinstance(action, kind)]


def sequence(actions: Sequence[Action]) -> int:
    """The first heartbeat's among these actions."""
    return only(SendHeartbeat, actions)[0].sequence


def standby(now: int = 0) -> LeaseTracker:
    """With a lease that runs from `now`."""
    tracker = LeaseTracker()
    tracker.acked(now, S1, sequence(open_session(tracker, now)))
    return tracker


def primary(now: int = 0, term: int = 7) -> LeaseTracker:
    """Owner of slot 0, with a lease that runs from `now`, and its taking over acknowledged."""
    tracker = standby(now)
    tracker.acked(now, S1, sequence(tracker.roles(now, S1, 10, {0: term})))
    assert tracker.is_primary(0, now)
    return tracker
