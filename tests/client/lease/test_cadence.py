"""Members send their heartbeats at the same times, and never later than the interval allows."""

from collections import Counter
from itertools import pairwise

import pytest

from coord.client.lease.actions import SendHeartbeat
from coord.client.lease.cadence import ROUNDING_MS, heartbeat_wait_ms
from coord.client.lease.tracker import LeaseTracker


@pytest.mark.parametrize("interval_ms", [1, 25, 333, 1000, 3333, 20_000])
def test_a_heartbeat_is_never_late_and_at_most_a_tenth_early(interval_ms):
    for offset_ms in (-(10**12), 0, 1_800_000_000_037):
        for sent_ms in range(500):
            wait_ms = heartbeat_wait_ms(sent_ms + offset_ms, interval_ms)
            assert max(0.9 * interval_ms, interval_ms - 100) <= wait_ms <= interval_ms


def test_late_timers_and_rounding_do_not_raise_the_rate():
    sent_ms = 0
    for number in range(1, 100):
        late_ms, offset_ms = number % 7, -(number % 2)
        sent_ms += heartbeat_wait_ms(sent_ms + offset_ms, 1000) + late_ms
        assert abs(sent_ms - 1000 * number) < 10


def test_members_on_hosts_with_different_uptimes_send_together():
    due_by_wall_ms = set()
    for uptime_ms, wall_ms in ((5, 7_010), (123_456, 7_042), (99, 7_097)):
        tracker = LeaseTracker()
        tracker.tick(uptime_ms, wall_ms)
        tracker.opened(uptime_ms, b"s", lease_ms=3000, heartbeat_ms=1000, drift_ppm=0)
        due_ms = tracker.wake_at()
        assert [type(action) for action in tracker.tick(due_ms)] == [SendHeartbeat]
        due_by_wall_ms.add(due_ms + wall_ms - uptime_ms)
    assert due_by_wall_ms == {8_000}


def send_times(session, start_ms, steps, count=8, overloaded=False):
    """The wall clock's times of a standby's heartbeats, each of which is answered at once."""
    tracker, offset_ms, times = LeaseTracker(), 1_800_000_000_000 + start_ms, []
    tracker.tick(0, offset_ms)
    tracker.opened(0, session, lease_ms=3000, heartbeat_ms=1000, drift_ppm=0)
    tracker.acked(0, session, 1)
    tracker.set_heartbeat_steps(steps)
    tracker.set_overloaded(overloaded)
    while len(times) < count:
        now = tracker.wake_at()
        for action in tracker.tick(now):
            if isinstance(action, SendHeartbeat):
                tracker.acked(now, session, action.sequence)
                times.append(now + offset_ms)
    return times


@pytest.mark.parametrize("steps", [1, 2, 3, 9])
def test_members_spread_over_the_requested_steps_and_keep_their_rate(steps):
    period_ms, used = 1000 // steps * steps, Counter()
    for number in range(100 * steps):
        times = send_times(b"%d" % number, number * 37, steps)
        waits = [later - earlier for earlier, later in pairwise(times)]
        assert all(333 <= wait_ms <= 1000 for wait_ms in waits)
        assert set(waits[2:]) == {period_ms}
        assert (times[-1] + ROUNDING_MS) % (period_ms // steps) <= ROUNDING_MS
        used[(times[-1] + ROUNDING_MS) % period_ms // (period_ms // steps)] += 1
    assert len(used) == steps
    assert max(used.values()) < 140


def test_a_large_cluster_keeps_the_short_steps():
    assert send_times(b"s", 437, steps=10) == send_times(b"s", 437, steps=0)


def test_overload_keeps_to_the_requested_steps():
    times = send_times(b"s", 437, steps=3, overloaded=True)[2:]
    assert {at_ms % 333 for at_ms in times} == {0}
    assert all(later - earlier > 1600 for earlier, later in pairwise(times))
