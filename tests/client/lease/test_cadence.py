"""Members send their heartbeats at the same times, and never later than the interval allows."""

import pytest

from coord.client.lease.actions import SendHeartbeat
from coord.client.lease.cadence import heartbeat_wait_ms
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
