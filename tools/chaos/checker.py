"""Judges what was written down while things broke: by what members claimed and what customers were
told, never by what coord says of itself. All times are ns of this machine's steady clock."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from itertools import combinations, pairwise
from typing import NamedTuple

from tools.harness.ownership import Claim

SLACK_MS = 1000
"""On top of the published bound: it knows nothing of other programs on this machine."""
STALLS_COUNT = 10
"""A failover passes through about so many processes, one after the other. Where one waits for a
processor for a moment, all do."""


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
    """This machine woke somebody up too late."""

    at_ns: int
    late_ms: float


@dataclass(frozen=True, slots=True)
class Outage:
    """Nobody was primary, although enough was whole."""

    span: Span
    allowed_ms: float

    @property
    def too_long(self) -> bool:
        return self.span.ms > self.allowed_ms


def vacancies(members: Iterable[Iterable[Claim]], whole: Span) -> list[Span]:
    """When nobody claimed to be primary."""
    found, seen_ns = [], whole.from_ns
    for claim in sorted((c for own in members for c in own), key=lambda claim: claim.from_ns):
        if seen_ns < claim.from_ns <= whole.to_ns:
            found.append(Span(seen_ns, claim.from_ns))
        seen_ns = max(seen_ns, claim.to_ns)
    if seen_ns < whole.to_ns:
        found.append(Span(seen_ns, whole.to_ns))
    return found


def outages(
    vacancies: Iterable[Span],
    blows: Sequence[int],
    excuses: Sequence[Span],
    stalls: Sequence[Stall],
    bound_ms: float,
) -> list[Outage]:
    """Each blow starts the bound anew. It does not run while there is an excuse: too little was
    left for anybody to be primary, or the network was worse than the bound presumes."""
    found = []
    for vacancy in vacancies:
        cuts = {*vacancy, *blows, *(moment for excuse in excuses for moment in excuse)}
        moments = sorted(cut for cut in cuts if vacancy.from_ns <= cut <= vacancy.to_ns)
        for span in map(Span._make, pairwise(moments)):
            if any(one.from_ns <= span.from_ns and span.to_ns <= one.to_ns for one in excuses):
                continue
            late_ms = sum(s.late_ms for s in stalls if span.from_ns <= s.at_ns <= span.to_ns)
            found.append(Outage(span, bound_ms + SLACK_MS + STALLS_COUNT * late_ms))
    return found


def program_overlaps(runs: Iterable[ProgramRun]) -> list[Overlap]:
    """Pairs of programs that ran at the same time, even on one host or under one term."""
    pairs = combinations(sorted(runs, key=lambda run: run.from_ns), 2)
    return [Overlap(earlier, later) for earlier, later in pairs if later.from_ns <= earlier.to_ns]


def program_steps_back(runs: Iterable[ProgramRun]) -> int:
    """How often a program started with an old term. Only a restart in place may keep the term."""
    return sum(
        later.term < earlier.term or (later.term == earlier.term and later.member != earlier.member)
        for earlier, later in pairwise(sorted(runs, key=lambda run: run.from_ns))
    )


def steps_back(members: Iterable[Iterable[Claim]], booked: Iterable[int]) -> int:
    """How often a term was followed by one that is not greater: in what members claimed, and in the
    ledger, whose terms are given in the order of its entries."""
    claims = sorted((c for own in members for c in own), key=lambda claim: claim.from_ns)
    claimed = sum(later.term <= earlier.term for earlier, later in pairwise(claims))
    return claimed + sum(later < earlier for earlier, later in pairwise(booked))
