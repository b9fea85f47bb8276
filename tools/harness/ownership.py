"""Read the periods in which members considered themselves primary, and check them for overlaps.

A claims file has one line for each term held: term, start, end. The member rewrites the end in
place every few milliseconds, so the record stays accurate if it is killed. Times are ns of the
monotonic clock, which all processes on a machine share. The writer is in
examples/payments/gateway.py.
"""

from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple


class Claim(NamedTuple):
    """A period in which the member considered itself primary.

    It is a lower bound: the role may have started a little earlier and ended a little later.
    """

    term: int
    from_ns: int
    to_ns: int


def read_claims(path: Path) -> list[Claim]:
    return [Claim(*map(int, line.split())) for line in path.read_text().splitlines()]


def overlaps(members: Iterable[Iterable[Claim]]) -> int:
    """Count the pairs of claims by different members that overlap."""
    claims = [(claim, owner) for owner, own in enumerate(members) for claim in own]
    claims.sort()
    return sum(
        1
        for number, (one, owner) in enumerate(claims)
        for other, other_owner in claims[number + 1 :]
        if owner != other_owner and one.from_ns <= other.to_ns and other.from_ns <= one.to_ns
    )


def vacancy_ms(claims: Iterable[Claim], from_ns: int, to_ns: int) -> float:
    """Return how long there was no primary between these times."""
    vacant_ns, seen_ns = 0, from_ns
    for claim in sorted(claims, key=lambda claim: claim.from_ns):
        vacant_ns += max(0, min(claim.from_ns, to_ns) - seen_ns)
        seen_ns = max(seen_ns, claim.to_ns)
    return (vacant_ns + max(0, to_ns - seen_ns)) / 1e6
