"""When a program is asked to stop, and when it is killed, before its lease ends."""

import pytest

from coord.agent.supervisor.deadlines import Deadlines
from coord.core.pauses import Interruption

END_MS = 1_000_000


def deadlines_for(lease_ms, stop_timeout_ms=5000, interruption=None):
    deadlines = Deadlines(stop_timeout_ms, lambda: interruption)
    deadlines.until_ms, deadlines.lease_ms = END_MS, lease_ms
    return deadlines


@pytest.mark.parametrize(
    ("lease_ms", "stop_timeout_ms", "stop_before_ms", "kill_before_ms"),
    [(3000, 5000, 750, 300), (3000, 100, 400, 300), (400, 5000, 100, 50), (100, 5000, 50, 50)],
    ids=["a quarter of the lease", "a short stop timeout", "the least margin", "no grace period"],
)
def test_the_stop_margin_is_the_time_from_the_stop_request_to_the_end_of_the_lease(
    lease_ms, stop_timeout_ms, stop_before_ms, kill_before_ms
):
    """Failsafe mode must get its promises before this margin begins, or the program is stopped."""
    deadlines = deadlines_for(lease_ms, stop_timeout_ms)
    assert deadlines.kill_at_ms() == END_MS - kill_before_ms
    assert deadlines.stop_at_ms() == END_MS - stop_before_ms
    assert deadlines.stop_margin_ms() == stop_before_ms


@pytest.mark.parametrize(
    ("began_before_ms", "ended_before_ms", "stop_before_ms"),
    [(2000, 1500, 750), (2000, 1000, 700), (2000, 700, 500), (2000, 300, 750), (700, 600, 750)],
    ids=["early", "a tenth of the lease", "half of the rest", "too late", "after the stop"],
)
def test_an_interruption_delays_the_stop_request_but_never_the_kill(
    began_before_ms, ended_before_ms, stop_before_ms
):
    pause = Interruption(END_MS - began_before_ms, END_MS - ended_before_ms, is_pause=True)
    deadlines = deadlines_for(3000, interruption=pause)
    assert deadlines.stop_at_ms() == END_MS - stop_before_ms
    assert deadlines.kill_at_ms() == END_MS - 300
