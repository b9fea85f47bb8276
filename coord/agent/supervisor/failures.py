"""Counts a program's crashes and failed starts, and says how long to wait after them."""

from dataclasses import dataclass
from typing import NamedTuple

from coord.agent.supervisor.settings import Rules
from coord.interfaces import MemberMs

RESTART_DELAY_MS = 100
"""The delay before the second consecutive restart. It doubles with each further one."""
RESTART_DELAY_MAX_MS = 30_000
UNHEALTHY_MS = 1000
"""The minimum time that a member reports itself unhealthy after stepping down. It doubles like the
restart delay."""
STEADY_MS = 1000
"""A program that passes its checks and runs this long has started."""
UNCHECKED_MS = 10_000
"""The same for a program without checks."""
BACKOFF_MS, BACKOFF_MAX_MS = 30_000, 120_000


class RestartBudget:
    """The count of a program's consecutive failures, and the delay that follows from it."""

    def __init__(self, rules: Rules) -> None:
        self._rules = rules
        self.failures = 0
        """Consecutive failures, which use up the restart budget (rule 4)."""
        self.restart_at_ms = MemberMs(0)
        """After such a failure, nothing is started or promoted before this time. `within_ms` counts
        from here, so that a long delay does not restore the budget."""

    def add_failure(self, now: MemberMs) -> bool:
        """Counts a failure of the program. Returns whether the budget covers its restart."""
        self._count(now)
        excess = self.failures - self._rules.restarts
        if excess > 0:
            delay_ms = _doubled(UNHEALTHY_MS, excess - 1)
        else:
            delay_ms = 0 if self.failures == 1 else _doubled(RESTART_DELAY_MS, self.failures - 2)
        self.restart_at_ms = now + delay_ms
        return excess <= 0

    def add_failed_promotion(self, now: MemberMs) -> None:
        self._count(now)
        self.restart_at_ms = now + _doubled(UNHEALTHY_MS, self.failures - 1)

    def _count(self, now: MemberMs) -> None:
        """Counts a failure, after resetting the count if `within_ms` passed without one."""
        if now - self.restart_at_ms >= self._rules.within_ms:
            self.failures = 0
        self.failures += 1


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
        return _doubled(BACKOFF_MS, self.backoffs - 1, BACKOFF_MAX_MS)


def is_failed_start(cause: ExitCause, ran_ms: int, *, ready: bool, has_checks: bool) -> bool:
    return cause.observed or not ready or ran_ms < (STEADY_MS if has_checks else UNCHECKED_MS)


def _doubled(first_ms: int, times: int, max_ms: int = RESTART_DELAY_MAX_MS) -> int:
    return min(first_ms << min(times, 16), max_ms)
