"""Format transitions (owners, cause, delay) for history, watch, switchover and drain."""

from collections.abc import Iterable, Iterator

from coord.api.v1 import types_pb2
from coord.cli.output.render import GOOD, WARN, Cell, format_duration, table
from coord.core.evidence import name_old_owner
from coord.core.serving import SuccessorState

Transition = types_pb2.Transition


def format_movement(transition: Transition) -> str:
    """Return "gateway-1 -> gateway-2"; for several slots, their number and the first move."""
    if not transition.moves:
        return f"{transition.move_count} slots"
    first = transition.moves[0]
    text = f"{first.old_owner or 'nobody'} -> {first.new_owner or 'nobody'}"
    if transition.move_count > 1:
        return f"{transition.move_count} slots, first {text}"
    return text


def format_evidence(transition: Transition) -> str:
    return name_old_owner(transition.evidence, (move.old_owner for move in transition.moves))


def format_cause(transition: Transition) -> str:
    """Return the cause, with the evidence if that adds information."""
    if transition.evidence in ("", transition.cause):
        return transition.cause
    return f"{transition.cause}: {format_evidence(transition)}"


def format_delay(transition: Transition) -> str:
    """Return the measured delay by phase, noting if the new owner has yet to serve."""
    text = (
        f"detect {format_duration(transition.detect)}, decide {format_duration(transition.decide)}"
    )
    total = f"{'at least ' if transition.total_unknown else ''}{format_duration(transition.total)}"
    if transition.successor_state == SuccessorState.NEVER_SERVED:
        return f"{total} ({text}), and the new owner never served"
    if transition.successor_state == SuccessorState.STARTING:
        return f"{text}, the new owner does not serve yet"
    if transition.HasField("acknowledged"):
        text += f", acknowledged {format_duration(transition.acknowledged)}"
    return f"{total} ({text})"


def format_candidates(
    candidates: Iterable[types_pb2.Verdict], successor: str = ""
) -> Iterator[str]:
    """Return a table of the candidates and their eligibility, best first."""
    rows = [
        (
            Cell(verdict.member, bold=verdict.member == successor),
            Cell("yes", GOOD) if verdict.accepted else Cell("no", WARN),
            verdict.reason,
        )
        for verdict in candidates
    ]
    return table(["CANDIDATE", "ELIGIBLE", "REASON"], rows)
