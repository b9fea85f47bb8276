"""Failover time statistics, measured against a group's objective."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from coord.core.state import Cause, Transition

OUTAGES = frozenset({Cause.EXPIRED, Cause.WITNESSED, Cause.ASSERTED})
"""Causes by which the old owner failed, so that the delay was time without a primary."""


@dataclass(frozen=True, slots=True, kw_only=True)
class DelayStats:
    """Statistics of the failovers in a group's history. Times are in ms."""

    failovers: int = 0
    within_objective: int = 0
    median_ms: int = 0
    p90_ms: int = 0
    p99_ms: int = 0
    worst_ms: int = 0


def summarize_delays(history: Iterable[Transition], objective_ms: int) -> DelayStats:
    """Ignores planned handovers, and failovers that the new owner has not confirmed."""
    delays_ms = sorted(
        transition.delay_ms
        for transition in history
        if transition.cause in OUTAGES
        and transition.acknowledged_ms
        and any(move.new for move in transition.moves)
    )
    if not delays_ms:
        return DelayStats()
    return DelayStats(
        failovers=len(delays_ms),
        within_objective=sum(delay_ms <= objective_ms for delay_ms in delays_ms),
        median_ms=int(percentile(delays_ms, 50)),
        p90_ms=int(percentile(delays_ms, 90)),
        p99_ms=int(percentile(delays_ms, 99)),
        worst_ms=delays_ms[-1],
    )


def percentile(sorted_values: Sequence[float], percent: int) -> float:
    """The smallest value that `percent` of all values do not exceed (nearest rank)."""
    rank = -(-len(sorted_values) * percent // 100)
    return sorted_values[max(0, rank - 1)]
