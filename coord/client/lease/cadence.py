"""Aligns the heartbeats of different members. Does no I/O.

Most of what a heartbeat costs a node is waking up for it. So members send theirs up to a tenth of
the interval early, at round times of the wall clock, and those of different hosts arrive together.
A wrong wall clock only loses that saving.
"""

STEPS_MIN = 10
STEP_MAX_MS = 100
"""With a longer step, too many heartbeats would arrive at once."""
OVERLOAD_STEPS, OVERLOAD_STEP_MAX_MS = 15, 200
"""In overload, a lease has this many steps. Longer intervals alone would save no wake-up."""
ROUNDING_MS = 2
"""Two clocks that are read in whole ms may disagree by this much about a round time."""


def heartbeat_wait_ms(sent_wall_ms: int, interval_ms: int) -> int:
    """The time from one heartbeat to the next: at most `interval_ms`."""
    step_ms = max(1, min(interval_ms // STEPS_MIN, STEP_MAX_MS))
    return _align(sent_wall_ms, interval_ms, step_ms)


def overload_wait_ms(sent_wall_ms: int, interval_ms: int, lease_ms: int) -> int:
    step_ms = max(1, min(lease_ms // OVERLOAD_STEPS, OVERLOAD_STEP_MAX_MS))
    return _align(sent_wall_ms, interval_ms, step_ms)


def _align(sent_wall_ms: int, interval_ms: int, step_ms: int) -> int:
    early_ms = (sent_wall_ms + interval_ms + ROUNDING_MS) % step_ms - ROUNDING_MS
    return interval_ms - max(0, early_ms)
