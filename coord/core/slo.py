"""Failover time statistics, measured against a group's objective."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from coord.core.serving import SuccessorState, successor_state
from coord.core.state import Cause, Transition

OUTAGES = frozenset(
    {Cause.EXPIRED, Cause.WITNESSED, Cause.UNHEALTHY, Cause.RELEASED, Cause.ASSERTED, Cause.MANUAL}
)
"""The causes of unplanned failovers, for statistics, metrics, alerts and all output. RELEASED is
one because an agent releases the slot when its program crashes or cannot be promoted."""
OUTAGE_NAMES = tuple(sorted(cause.name.lower() for cause in OUTAGES))
"""The same as the API and the metrics name them."""
IN_DRILL = "in a drill"
"""In the evidence of a failover that a drill has caused."""


def has_successor(transition: Transition) -> bool:
    """False if the owner was lost and no member took over. A later takeover is a new transition."""
    return any(move.new for move in transition.moves)


def is_failover(transition: Transition) -> bool:
    return transition.cause in OUTAGES and has_successor(transition)


def is_failure(transition: Transition) -> bool:
    """Whether an owner lost a slot, with or without a successor, and no operator intended that."""
    is_drill = bool(transition.actor) and IN_DRILL in transition.evidence
    if is_drill or transition.cause in (Cause.MANUAL, Cause.ASSERTED):
        return False
    return transition.cause in OUTAGES and any(move.old for move in transition.moves)


def last_failover(history: Sequence[Transition]) -> Transition | None:
    return next(filter(is_failover, reversed(history)), None)


@dataclass(frozen=True, slots=True, kw_only=True)
class DelayStats:
    """Statistics of the failovers in a group's history. Times are in ms."""

    failovers: int = 0
    within_objective: int = 0
    median_ms: int = 0
    p90_ms: int = 0
    p99_ms: int = 0
    worst_ms: int = 0
    unknown: int = 0
    """Further failovers, whose duration is unknown."""


def summarize_delays(history: Iterable[Transition], objective_ms: int) -> DelayStats:
    """Ignores planned handovers, and failovers whose outcome is not known yet. One whose successor
    never served has missed the objective, however short it was."""
    ended = [
        one
        for one in history
        if is_failover(one) and successor_state(one) != SuccessorState.STARTING
    ]
    unknown = sum(one.partial for one in ended)
    ended = [one for one in ended if not one.partial]
    delays_ms = sorted(transition.delay_ms for transition in ended)
    if not delays_ms:
        return DelayStats(unknown=unknown)
    return DelayStats(
        failovers=len(delays_ms),
        within_objective=sum(one.delay_ms <= objective_ms and not one.unserved_ms for one in ended),
        median_ms=int(percentile(delays_ms, 50)),
        p90_ms=int(percentile(delays_ms, 90)),
        p99_ms=int(percentile(delays_ms, 99)),
        worst_ms=delays_ms[-1],
        unknown=unknown,
    )


def percentile(sorted_values: Sequence[float], percent: int) -> float:
    """The smallest value that `percent` of all values do not exceed (nearest rank)."""
    rank = -(-len(sorted_values) * percent // 100)
    return sorted_values[max(0, rank - 1)]
