"""Check that a healthy primary keeps its term while a majority of nodes is healthy.

The bystanders are the healthy primaries. A node is troubled from the start of a fault until it
follows the leader again. The check applies at an instant if, for the whole lease before it, one
and the same majority was not troubled and the machine was not starved.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from tools.chaos.checker import Span, Stall
from tools.harness.ownership import Claim

STARVED_SHARE = 0.2
"""The machine is starved if a process that mostly sleeps is late for this share of a lease."""
SAMPLE_NS = 100_000_000


class Trouble(NamedTuple):
    nodes: tuple[str, ...]
    fault: str
    span: Span
    excuses: bool = True
    """Whether a term may be lost if a majority has it."""


class LostTerm(NamedTuple):
    member: str
    term: int
    at_ns: int
    faults: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class TermCheck:
    nodes: int
    lease_ms: int
    troubles: Sequence[Trouble]
    stalls: Sequence[Sequence[Stall]]
    """The stalls that each of several processes has measured. Without any, none is an excuse."""

    def lost_terms(self, claims: Mapping[str, Iterable[Claim]], end_ns: int) -> list[LostTerm]:
        """Return the terms that ended before `end_ns`, at an instant at which the check applies."""
        return [
            LostTerm(member, claim.term, claim.to_ns, self._describe(claim.to_ns))
            for member, own in claims.items()
            for claim in own
            if claim.to_ns < end_ns and self.applies(claim.to_ns)
        ]

    def checked_s(self, claims: Mapping[str, Iterable[Claim]], whole: Span) -> float:
        """Return the primary-seconds in which the check applied and some node was troubled."""
        terms = [claim for own in claims.values() for claim in own]
        samples = sum(
            sum(claim.from_ns <= at_ns <= claim.to_ns for claim in terms)
            for at_ns in range(*whole, SAMPLE_NS)
            if self._recent(at_ns) and self.applies(at_ns)
        )
        return samples * SAMPLE_NS / 1e9

    def applies(self, at_ns: int) -> bool:
        troubled = {node for one in self._recent(at_ns) if one.excuses for node in one.nodes}
        return 2 * len(troubled) < self.nodes and not self._is_starved(at_ns)

    def _lease_before(self, at_ns: int) -> Span:
        return Span(at_ns - self.lease_ms * 1_000_000, at_ns)

    def _recent(self, at_ns: int) -> list[Trouble]:
        lease = self._lease_before(at_ns)
        return [trouble for trouble in self.troubles if _intersect(trouble.span, lease)]

    def _is_starved(self, at_ns: int) -> bool:
        """A stall is recorded at its end, which may be after the last claim that it interrupted."""
        lease = self._lease_before(at_ns + SAMPLE_NS)
        return any(
            sum(stall.late_ms for stall in stalls if _intersect(_span_of(stall), lease))
            > STARVED_SHARE * self.lease_ms
            for stalls in self.stalls
        )

    def _describe(self, at_ns: int) -> tuple[str, ...]:
        return tuple(f"{' and '.join(one.nodes)}: {one.fault}" for one in self._recent(at_ns))


def _span_of(stall: Stall) -> Span:
    return Span(stall.at_ns - int(stall.late_ms * 1e6), stall.at_ns)


def _intersect(one: Span, other: Span) -> bool:
    return one.from_ns <= other.to_ns and other.from_ns <= one.to_ns
