"""How a transition is told: who, whom, why, how long. Shared by history, watch and hand-overs."""

from collections.abc import Iterable, Iterator, Sequence

from coord.api.v1 import types_pb2
from coord.cli.output.render import GOOD, WARN, Cell, span, table

Transition = types_pb2.Transition

OUTAGES = frozenset({"expired", "witnessed", "asserted"})
"""Causes where the old owner did not stop by itself: the delay was time without a primary."""


def movement(transition: Transition) -> str:
    """ "gateway-1 -> gateway-2"; for many slots, how many and the first."""
    if not transition.moves:
        return f"{transition.move_count} slots"
    first = transition.moves[0]
    told = f"{first.old_owner or 'nobody'} -> {first.new_owner or 'nobody'}"
    if transition.move_count > 1:
        return f"{transition.move_count} slots, first {told}"
    return told


def why(transition: Transition) -> str:
    """Cause and evidence, unless the one says no more than the other."""
    if transition.evidence in ("", transition.cause):
        return transition.cause
    return f"{transition.cause}: {transition.evidence}"


def delay(transition: Transition) -> str:
    """The measured delay with its phases; what is not known yet is said to be."""
    told = f"detect {span(transition.detect)}, decide {span(transition.decide)}"
    if not transition.HasField("acknowledged"):
        return f"{told}, not acknowledged by the new owner yet"
    acknowledged = f"acknowledged {span(transition.acknowledged)}"
    return f"{span(transition.total)} ({told}, {acknowledged})"


def verdicts(found: Iterable[types_pb2.Verdict], successor: str = "") -> Iterator[str]:
    """What was thought of each candidate, the best first."""
    rows = [
        (
            Cell(verdict.member, bold=verdict.member == successor),
            Cell("fit", GOOD) if verdict.accepted else Cell("no", WARN),
            verdict.reason,
        )
        for verdict in found
    ]
    nobody = ["No candidates: no other member has joined the group."]
    return table(["CANDIDATE", "FIT", "WHY"], rows) if rows else iter(nobody)


def percentile(sorted_values: Sequence[float], percent: int) -> float:
    """The smallest value that `percent` of all values do not exceed (nearest rank)."""
    rank = -(-len(sorted_values) * percent // 100)
    return sorted_values[max(0, rank - 1)]
