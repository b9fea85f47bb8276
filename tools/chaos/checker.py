"""Evaluate a run from the members' claims and the clients' acknowledgements.

It never relies on what coord reports about itself. Times are ns of this machine's monotonic clock.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from itertools import combinations, pairwise
from typing import NamedTuple

from tools.harness.ownership import Claim

SLACK_MS = 1000
"""Added to the published bound, which does not account for other load on the machine."""
STALL_FACTOR = 10
"""A failover passes through about this many processes in turn, and a stall delays each of them."""


class Span(NamedTuple):
    from_ns: int
    to_ns: int

    @property
    def ms(self) -> float:
        return (self.to_ns - self.from_ns) / 1e6


class ProgramRun(NamedTuple):
    """One run of a program under an agent, from its first output to its last."""

    member: str
    term: int
    from_ns: int
    to_ns: int


class Overlap(NamedTuple):
    earlier: ProgramRun
    later: ProgramRun

    @property
    def span(self) -> Span:
        return Span(self.later.from_ns, min(self.earlier.to_ns, self.later.to_ns))


class Stall(NamedTuple):
    """A scheduling delay on this machine."""

    at_ns: int
    late_ms: float


@dataclass(frozen=True, slots=True)
class Outage:
    """A period without a primary although the faults allowed one."""

    span: Span
    allowed_ms: float

    @property
    def too_long(self) -> bool:
        return self.span.ms > self.allowed_ms


def find_gaps(members: Iterable[Iterable[Claim]], whole: Span) -> list[Span]:
    """Return the periods in which no member claimed to be primary."""
    found, seen_ns = [], whole.from_ns
    for claim in sorted((c for own in members for c in own), key=lambda claim: claim.from_ns):
        if seen_ns < claim.from_ns <= whole.to_ns:
            found.append(Span(seen_ns, claim.from_ns))
        seen_ns = max(seen_ns, claim.to_ns)
    if seen_ns < whole.to_ns:
        found.append(Span(seen_ns, whole.to_ns))
    return found


def outages(
    gaps: Iterable[Span],
    injected_ns: Sequence[int],
    exempt_spans: Sequence[Span],
    stalls: Sequence[Stall],
    bound_ms: float,
) -> list[Outage]:
    """Split the gaps into outages and compute the limit for each.

    Each injected fault restarts the bound. The bound does not apply during `exempt_spans`, in which
    there was no quorum or the network was worse than the bound assumes.
    """
    found = []
    for gap in gaps:
        cuts = {*gap, *injected_ns, *(moment for exempt in exempt_spans for moment in exempt)}
        moments = sorted(cut for cut in cuts if gap.from_ns <= cut <= gap.to_ns)
        for span in map(Span._make, pairwise(moments)):
            if any(one.from_ns <= span.from_ns and span.to_ns <= one.to_ns for one in exempt_spans):
                continue
            late_ms = sum(s.late_ms for s in stalls if span.from_ns <= s.at_ns <= span.to_ns)
            found.append(Outage(span, bound_ms + SLACK_MS + STALL_FACTOR * late_ms))
    return found


def longest_stall_ms(stalls: Iterable[Stall], since_ns: int) -> int:
    return round(max((stall.late_ms for stall in stalls if stall.at_ns >= since_ns), default=0))


def program_overlaps(runs: Iterable[ProgramRun]) -> list[Overlap]:
    """Return pairs of programs that ran at the same time, even on one host or under one term."""
    pairs = combinations(sorted(runs, key=lambda run: run.from_ns), 2)
    return [Overlap(earlier, later) for earlier, later in pairs if later.from_ns <= earlier.to_ns]


def count_program_term_regressions(runs: Iterable[ProgramRun]) -> int:
    """Count programs that started with an old term. Only a restart in place may keep the term."""
    return sum(
        later.term < earlier.term or (later.term == earlier.term and later.member != earlier.member)
        for earlier, later in pairwise(sorted(runs, key=lambda run: run.from_ns))
    )


def count_term_regressions(members: Iterable[Iterable[Claim]], ledger_terms: Iterable[int]) -> int:
    """Count claims whose term did not increase, and ledger entries whose term decreased."""
    claims = sorted((c for own in members for c in own), key=lambda claim: claim.from_ns)
    claimed = sum(later.term <= earlier.term for earlier, later in pairwise(claims))
    return claimed + sum(later < earlier for earlier, later in pairwise(ledger_terms))
