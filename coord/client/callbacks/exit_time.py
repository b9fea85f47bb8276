"""Decides, without I/O, when the process ends for code that still runs as its lease ends.

    | told to stop                     | cancelled again | exit |      |
    | <------------------------ stop margin -------------------------> | deadline

1. The exit begins a *lead* before the deadline, because it takes time itself.
2. A pause that took most of the margin from the code and ended too late for it to react is
   followed by one margin. A further pause adds nothing, until the lease is renewed.
"""

from coord.interfaces import MemberMs

LEAD_MS = 90
"""The least lead, unless that is more than half of the margin."""
REACTION_MAX_MS = 250
GAP_USUAL_MS, GAP_MAX_MS = 25, 100
"""Of the time between two checks, what lies between these counts as a delay by busy threads.
Only more can be a pause."""


def lead_ms(margin_ms: int, delay_ms: int = 0) -> int:
    """Rule 1. Threads that delay each check by `delay_ms` delay the next one and the exit too."""
    return min(margin_ms // 2, max(LEAD_MS, margin_ms // 15) + 2 * delay_ms)


def reaction_ms(margin_ms: int) -> int:
    """The time that code needs to end after a cancellation, if it has nothing to finish."""
    return min(margin_ms // 6, REACTION_MAX_MS)


class ExitTime:
    """For one member. It sees a pause as a long time between two calls of `check`."""

    def __init__(self) -> None:
        self._checked_ms: MemberMs | None = None
        """None if the code could not have run since the last check."""
        self._gap_ms = 0
        """The time between the last two checks, if both were within the margin."""
        self._grace_ends_ms = MemberMs(0)

    def check(self, now: MemberMs, ends_ms: MemberMs, margin_ms: int, grace_ms: int) -> MemberMs:
        """When to exit if the lease ends at `ends_ms`. `grace_ms` is the margin of rule 2."""
        last_ms, self._checked_ms = self._checked_ms, now
        gap_ms = 0 if last_ms is None or ends_ms - last_ms > margin_ms else now - last_ms
        # One long gap is a pause, and only two in a row are a sign of busy threads.
        delay_ms = max(0, min(gap_ms, self._gap_ms, GAP_MAX_MS) - GAP_USUAL_MS)
        self._gap_ms = gap_ms
        was_paused = last_ms is None or (
            now - last_ms > GAP_MAX_MS and ends_ms - last_ms > margin_ms * 2 // 3
        )
        if was_paused and ends_ms - now < lead_ms(margin_ms) + reaction_ms(margin_ms):
            self._grace_ends_ms = now + grace_ms
        return max(ends_ms - lead_ms(margin_ms, delay_ms), self._grace_ends_ms)

    def count_as_paused(self) -> None:
        """None of the code runs, as when it waits for an event loop that other code blocks."""
        self._checked_ms = None
