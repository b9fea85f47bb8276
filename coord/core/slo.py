"""How long failovers took, and how much of the promised objective was kept."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from coord.core.state import Cause, Transition

OUTAGES = frozenset({Cause.EXPIRED, Cause.WITNESSED, Cause.ASSERTED})
"""Causes where the old owner did not stop by itself: the delay was time without a primary."""


@dataclass(frozen=True, slots=True, kw_only=True)
class DelayStats:
    """Of all failovers that the history knows. Times in ms."""

    failovers: int = 0
    within_objective: int = 0
    median_ms: int = 0
    p90_ms: int = 0
    p99_ms: int = 0
    worst_ms: int = 0


def summarize_delays(history: Iterable[Transition], objective_ms: int) -> DelayStats:
    """Planned hand-overs do not count, nor what no new owner has acknowledged."""
    found = sorted(
        transition.delay_ms
        for transition in history
        if transition.cause in OUTAGES
        and transition.acknowledged_ms
        and any(move.new for move in transition.moves)
    )
    if not found:
        return DelayStats()
    return DelayStats(
        failovers=len(found),
        within_objective=sum(delay_ms <= objective_ms for delay_ms in found),
        median_ms=int(percentile(found, 50)),
        p90_ms=int(percentile(found, 90)),
        p99_ms=int(percentile(found, 99)),
        worst_ms=found[-1],
    )


def percentile(sorted_values: Sequence[float], percent: int) -> float:
    """The smallest value that `percent` of all values do not exceed (nearest rank)."""
    rank = -(-len(sorted_values) * percent // 100)
    return sorted_values[max(0, rank - 1)]
