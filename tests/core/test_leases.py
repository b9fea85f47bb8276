"""The arithmetic of leases, on clocks that run at different rates."""

from hypothesis import given
from hypothesis import strategies as st

from coord.core.ids import Handle, LogIndex, MonoMs
from coord.core.leases import (
    PPM,
    STALL_STEP_MAX_MS,
    STALL_STEP_MIN_MS,
    LeaseClock,
    expiry_wait_ms,
    holder_deadline_ms,
)

A, B = Handle(1), Handle(2)


@given(
    ttl_ms=st.integers(100, 60_000),
    drift_ppm=st.integers(0, 50_000),
    share=st.floats(-0.5, 0.5),
    delay_ms=st.integers(0, 1000),
)
def test_the_holder_steps_down_before_its_lease_can_expire(ttl_ms, drift_ppm, share, delay_ms):
    """In real time: the member's clock is slow and the node's fast, each by at most half the
    allowed drift. The node holds the entry no earlier than the heartbeat was sent."""
    member_rate = 1 - abs(share) * drift_ppm / PPM
    node_rate = 1 + abs(share) * drift_ppm / PPM
    holder_stops = holder_deadline_ms(0, ttl_ms, drift_ppm) / member_rate
    node_expires = delay_ms + expiry_wait_ms(ttl_ms, drift_ppm) / node_rate
    assert holder_stops <= node_expires


def test_the_arithmetic_rounds_to_the_safe_side():
    assert holder_deadline_ms(0, 999, 10_000) == 989  # 989.01
    assert expiry_wait_ms(999, 10_000) == 1009  # 1008.99
    assert expiry_wait_ms(1000, 0) == 1000


def clock() -> LeaseClock:
    leases = LeaseClock(0)
    leases.opened(A, LogIndex(1), MonoMs(0), 1000, 0)
    leases.opened(B, LogIndex(2), MonoMs(0), 1000, 0)
    return leases


def run(leases: LeaseClock, until_ms: int) -> None:
    for reading_ms in range(leases.now_ms, until_ms + 1, 50):
        leases.read(reading_ms)


def test_only_unrenewed_sessions_are_due_with_their_last_renewal():
    leases = clock()
    run(leases, 500)
    leases.renewed([B], LogIndex(9), leases.now_ms)
    run(leases, 1000)
    assert leases.due() == [(A, 1)]
    assert leases.next_due_ms(leases.now_ms) == 1500
    assert leases.left_ms(B) == 500
    assert leases.silent_ms(B) == 500


def test_time_beyond_the_step_is_dropped_and_never_caught_up():
    leases = clock()
    run(leases, 100)
    leases.read(10_000)
    assert leases.now_ms == 100 + STALL_STEP_MAX_MS
    leases.read(10_050)
    assert leases.now_ms == 150 + STALL_STEP_MAX_MS
    assert leases.stalls_ms() == [9_900]


def test_startup_time_is_not_a_stall():
    leases = clock()
    leases.read(5_000)
    assert leases.now_ms == STALL_STEP_MAX_MS
    assert leases.stalls_ms() == []


def test_a_stall_uses_up_no_more_than_a_third_of_the_shortest_lease():
    leases = clock()
    leases.opened(A, 1, MonoMs(0), 600, 0)
    leases.opened(B, 2, MonoMs(0), 3000, 0)
    leases.read(10_000)
    assert leases.now_ms == 200
    leases.opened(Handle(3), 3, MonoMs(0), 100, 0)
    leases.read(20_000)
    assert leases.now_ms == 200 + STALL_STEP_MIN_MS


def test_a_clock_that_steps_back_does_not_move():
    leases = clock()
    run(leases, 100)
    leases.read(50)
    assert leases.now_ms == 100


def test_sessions_expire_by_their_own_lease():
    leases = clock()
    leases.opened(Handle(3), LogIndex(3), MonoMs(0), 200, 0)
    run(leases, 200)
    assert leases.due() == [(3, 3)]
    leases.ended(Handle(3))
    assert leases.due() == []
    assert leases.shortest_wait_ms() == 1000
    leases.clear()
    assert leases.next_due_ms(0) is None


def test_each_session_keeps_its_wait_after_the_first_one_ends():
    leases, third = LeaseClock(0), Handle(3)
    leases.opened(A, 1, MonoMs(0), 600, 0)
    leases.opened(B, 2, MonoMs(0), 3000, 0)
    leases.ended(A)
    leases.opened(third, 3, MonoMs(0), 1000, 0)
    run(leases, 500)
    leases.renewed([A, B, third], 4, leases.now_ms)
    assert [leases.left_ms(one) for one in (A, B, third)] == [0, 3000, 1000]
    assert leases.silent_ms(A) == -1
