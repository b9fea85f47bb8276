"""How long a standby has been behind. No I/O.

The servers' own figures cannot be used. PostgreSQL's replay_lag is kept by the primary, and stands
still while replay does. Seconds_Behind_Source is absent without a primary, depends on two clocks,
and includes the time that a statement took on the primary.
"""

from collections import deque
from typing import Final

from coord.interfaces import NodeMs

SAMPLES_MAX: Final = 1000


class ReplayLag:
    """The age of the oldest position that the standby was seen to lack, and still lacks."""

    def __init__(self) -> None:
        self._pending: deque[tuple[int, NodeMs]] = deque()
        """Positions that are not applied yet, each with the time since which it is known to exist.
        The positions ascend, and there are at most SAMPLES_MAX."""
        self._first = True

    def measure(self, now: NodeMs, applied: int, target: int, *, estimate_ms: int = 0) -> int:
        """`target`: the newest position that is known to exist. `estimate_ms`: the server's own
        figure, which stands in for the time before the first measurement."""
        pending = self._pending
        if applied >= target:
            pending.clear()  # Also what only a primary had that is gone.
        while pending and pending[0][0] <= applied:
            pending.popleft()
        if target > (pending[-1][0] if pending else applied):
            pending.append((target, NodeMs(now - max(0, estimate_ms)) if self._first else now))
        if len(pending) > SAMPLES_MAX:
            # Merges the two closest samples. Taking the earlier time errs towards more lag.
            times = [at for _, at in pending]
            index = min(range(SAMPLES_MAX - 1), key=lambda i: times[i + 2] - times[i])
            pending[index] = (pending[index + 1][0], times[index])
            del pending[index + 1]
        self._first = False
        return now - pending[0][1] if pending else 0
