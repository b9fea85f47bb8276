"""A node's lease clock at its boundaries: stalls, outages and the next expiry."""

import pytest

from coord.core.leases import OUTAGES_KEPT, STALL_WINDOW_MS, STALLS_KEPT, LeaseClock


def running(*waits_ms):
    clock = LeaseClock(0)
    assert clock.read(1) == 1
    for handle, wait_ms in enumerate(waits_ms, 1):
        clock.opened(handle, handle, 1, wait_ms, 0)
    return clock


@pytest.mark.parametrize(
    ("waits_ms", "step_ms", "tick_ms"), [((), 250, 100), ((9000, 454), 151, 75), ((90,), 50, 25)]
)
def test_only_a_gap_above_the_step_is_a_stall(waits_ms, step_ms, tick_ms):
    clock = running(*waits_ms)
    assert (clock.read(1 + step_ms), clock.stalls_ms()) == (1 + step_ms, [])
    assert (clock.read(2 + 2 * step_ms), clock.stalls_ms()) == (1 + 2 * step_ms, [step_ms + 1])
    assert clock.tick_ms() == tick_ms


@pytest.mark.parametrize("end", [lambda clock: clock.ended(1), LeaseClock.clear])
def test_a_short_lease_that_has_ended_no_longer_makes_short_gaps_stalls(end):
    clock = running(90, 9000)
    end(clock)
    assert (clock.read(201), clock.stalls_ms()) == (201, [])


def test_stalls_are_reported_for_a_limited_time_and_number():
    clock = running()
    for number in range(1, STALLS_KEPT + 2):
        last_ms = clock.now_ms
        clock.read(1 + 1000 * number)
    assert len(clock.stalls_ms()) == STALLS_KEPT
    clock.now_ms = last_ms + STALL_WINDOW_MS - 1
    assert clock.stalls_ms() == [1000]
    clock.now_ms += 1
    assert clock.stalls_ms() == []


def test_grace_follows_the_last_outage_or_stall_of_more_than_a_third_of_the_lease():
    clock = running()
    clock.outage_ended(1000)
    assert clock.grace_until_ms(3000, 10_000) == 0
    clock.outage_ended(1001)
    assert clock.grace_until_ms(3000, 10_000) == 1 + 3030
    clock.read(1002)
    assert clock.grace_until_ms(3000, 10_000) == 251 + 3030
    for _ in range(OUTAGES_KEPT):
        clock.outage_ended(1)
    assert clock.grace_until_ms(3000, 10_000) == 0


def test_the_next_expiry_is_the_earliest_of_any_lease_after_the_given_time():
    clock = running(500, 300, 300)
    clock.renewed([2, 9], 7, 100)
    assert [clock.next_due_ms(ms) for ms in (0, 301, 400, 501)] == [301, 400, 501, None]
    clock.now_ms = 400
    assert clock.due() == [(3, 3), (2, 7)]
    clock.now_ms = 450
    assert [clock.left_ms(handle) for handle in (1, 2, 9)] == [51, 0, 0]
    assert [clock.silent_ms(handle) for handle in (1, 2, 9)] == [449, 350, -1]
    for handle in (2, 2, 3):
        clock.ended(handle)
    assert (clock.shortest_wait_ms(), clock.silent_ms(2)) == (500, -1)
    clock.ended(1)
    clock.renewed([1], 8, 450)
    assert (clock.shortest_wait_ms(), clock.due()) == (None, [])
