"""Aligns the heartbeats of different members. Does no I/O.

Most of what a heartbeat costs the nodes is waking up and writing a log entry for it. So members
send theirs early, at round times of the wall clock, and those of different hosts arrive together. A
wrong wall clock only loses that saving.

The distance between those times is a *step*. The nodes of a small cluster ask for few steps in each
interval, and each member keeps to one of them. Otherwise a step is at most a tenth of the interval.
"""

STEPS_MIN = 10
STEP_MAX_MS = 100
"""With a longer step, too many heartbeats of a large cluster would arrive at once."""
OVERLOAD_STEPS, OVERLOAD_STEP_MAX_MS = 15, 200
"""In overload, a lease has this many steps. Longer intervals alone would save no wake-up."""
ROUNDING_MS = 2
"""Two clocks that are read in whole ms may disagree by this much about a round time."""


def heartbeat_wait_ms(sent_wall_ms: int, interval_ms: int, steps: int = 0, turn: int = 0) -> int:
    """The time from one heartbeat to the next: at most `interval_ms`.

    `steps` is `Acks.heartbeat_steps`. `turn` is any number that stays the same for this member,
    and chooses its step.
    """
    if not (step_ms := requested_step_ms(interval_ms, steps)):
        step_ms = max(1, min(interval_ms // STEPS_MIN, STEP_MAX_MS))
        return _align(sent_wall_ms, interval_ms, step_ms)
    wait_ms = _align(sent_wall_ms - turn % steps * step_ms, steps * step_ms, steps * step_ms)
    return max(wait_ms, interval_ms // 3)  # A node would count an earlier one as excess.


def requested_step_ms(interval_ms: int, steps: int) -> int:
    """0 if the nodes have asked for none."""
    return interval_ms // steps if 0 < steps < STEPS_MIN else 0


def overload_wait_ms(sent_wall_ms: int, interval_ms: int, lease_ms: int, step_ms: int = 0) -> int:
    """`step_ms` is the requested step."""
    step_ms = max(1, step_ms, min(lease_ms // OVERLOAD_STEPS, OVERLOAD_STEP_MAX_MS))
    return _align(sent_wall_ms, interval_ms, step_ms)


def _align(sent_wall_ms: int, interval_ms: int, step_ms: int) -> int:
    early_ms = (sent_wall_ms + interval_ms + ROUNDING_MS) % step_ms - ROUNDING_MS
    return interval_ms - max(0, early_ms)
