"""Writes down when a member believed itself primary, so that others can see whether two ever did.

One line a tenure: term, from, to. `to` is brought up to date every few milliseconds, in place, so
that a process which is killed leaves a true record. Times are ns of this machine's steady clock,
which all its processes share.
"""

from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple


class Claim(NamedTuple):
    """Between these two instants the member said "I am primary". It may have begun, and ended, a
    moment outside them: nothing is claimed here that was not asked."""

    term: int
    from_ns: int
    to_ns: int


def read_claims(path: Path) -> list[Claim]:
    return [Claim(*map(int, line.split())) for line in path.read_text().splitlines()]


def overlaps(members: Iterable[Iterable[Claim]]) -> int:
    """How many pairs of claims of different members share an instant."""
    claims = [(claim, owner) for owner, own in enumerate(members) for claim in own]
    claims.sort()
    return sum(
        1
        for number, (one, owner) in enumerate(claims)
        for other, rival in claims[number + 1 :]
        if owner != rival and one.from_ns <= other.to_ns and other.from_ns <= one.to_ns
    )


def vacancy_ms(claims: Iterable[Claim], from_ns: int, to_ns: int) -> float:
    """How long, between these instants, nobody was primary."""
    vacant_ns, seen_ns = 0, from_ns
    for claim in sorted(claims, key=lambda claim: claim.from_ns):
        vacant_ns += max(0, min(claim.from_ns, to_ns) - seen_ns)
        seen_ns = max(seen_ns, claim.to_ns)
    return (vacant_ns + max(0, to_ns - seen_ns)) / 1e6
