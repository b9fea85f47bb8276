"""Tells a program that cannot start from one that has crashed, and says how long to back off."""

from dataclasses import dataclass
from typing import NamedTuple

STEADY_MS = 1000
"""A program that passes its checks and runs this long has started."""
UNCHECKED_MS = 10_000
"""The same for a program without checks."""
BACKOFF_MS, BACKOFF_MAX_MS = 30_000, 120_000


class ExitCause(NamedTuple):
    """What may have made a program exit by itself, and the remedy."""

    text: str
    observed: bool = False
    """The fault was seen on this host. Checks that passed prove nothing then: another process may
    have answered them."""


@dataclass(slots=True)
class FailedStarts:
    """Consecutive starts after which the program exited or timed out without having worked."""

    count: int = 0
    reason: str = ""
    """Why the last one failed. The same reason is not logged twice in a row."""
    observed: bool = False
    """`ExitCause.observed` of the last one."""
    steady_ms: int = STEADY_MS
    """How long the next start must last to show that the fault is gone."""
    backoffs: int = 0
    """How often the member has lost its slot during these starts. Each doubles the backoff."""

    @property
    def repeated(self) -> bool:
        return self.count > 1

    def add(self, reason: str, seemed_ready_ms: int, *, observed: bool) -> None:
        """`seemed_ready_ms` is how long the program ran, or 0 if it never became ready."""
        self.count += 1
        self.reason, self.observed = reason, observed
        self.steady_ms = STEADY_MS + (seemed_ready_ms * 3 // 2 if self.repeated else 0)

    def next_backoff_ms(self) -> int:
        """How long a member that has just lost its slot leaves the attempts to the new owner."""
        self.backoffs += 1
        return min(BACKOFF_MS << min(self.backoffs - 1, 16), BACKOFF_MAX_MS)


def is_failed_start(cause: ExitCause, ran_ms: int, *, ready: bool, has_checks: bool) -> bool:
    return cause.observed or not ready or ran_ms < (STEADY_MS if has_checks else UNCHECKED_MS)
