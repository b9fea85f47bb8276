"""A standby's lag as a time, from the positions that its agent sees."""

from coord.agent.databases.replication.replay_lag import SAMPLES_MAX, ReplayLag


def test_a_standby_that_keeps_up_with_a_steady_load_has_no_lag():
    lag = ReplayLag()
    assert [lag.measure(500 * n, 100 * n, 100 * n + 7) for n in range(5)] == [0] * 5


def test_the_lag_grows_while_replay_stands_still_even_if_nothing_more_arrives():
    lag = ReplayLag()
    assert lag.measure(0, 10, 10) == 0
    # The primary was idle, so the server's own figure is far too high.
    assert lag.measure(60_000, 10, 11, estimate_ms=60_000) == 0
    assert lag.measure(70_000, 10, 12) == 10_000
    assert lag.measure(75_000, 11, 12) == 5000
    assert lag.measure(76_000, 12, 12) == 0


def test_what_only_a_lost_primary_had_is_no_lag():
    lag = ReplayLag()
    lag.measure(0, 10, 20)
    assert lag.measure(9000, 15, 15) == 0
    assert lag.measure(9500, 15, 16) == 0


def test_a_new_agent_starts_from_the_servers_own_figure():
    lag = ReplayLag()
    assert lag.measure(0, 10, 20, estimate_ms=30_000) == 30_000
    assert lag.measure(500, 20, 21) == 0


def test_a_long_delay_is_measured_with_a_bounded_number_of_samples():
    lag, delay = ReplayLag(), 2 * SAMPLES_MAX
    for n in range(2 * delay):
        measured = lag.measure(500 * n, max(0, n - delay), n)
    assert 0.99 <= measured / (500 * delay) <= 1.01
    assert len(lag._pending) <= SAMPLES_MAX
