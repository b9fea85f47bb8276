"""The chain that holds the audit log together: each entry names the digest of the one before.

Who changes an entry, or leaves one out, has to change all later ones on every node, and still does
not have the digest that somebody wrote down. The log keeps its newest entries only, so the chain
begins at the oldest of them.
"""

from collections.abc import Sequence
from dataclasses import replace
from hashlib import sha256
from itertools import pairwise

from coord.core.state import AUDIT_KEPT, Audit


def digest_of(entry: Audit) -> bytes:
    """32 bytes that differ if anything in the entry, or in one before it, differs."""
    told = (entry.actor, entry.action, entry.target, entry.outcome)
    parts = [str(entry.index).encode(), str(entry.at_ms).encode(), *(t.encode() for t in told)]
    found = sha256(entry.previous)
    for part in parts:
        # With its length: two texts cannot change places, or letters move between them.
        found.update(len(part).to_bytes(8, "big") + part)
    return found.digest()


def append_entry(log: tuple[Audit, ...], entry: Audit) -> tuple[Audit, ...]:
    """The log with one more entry, chained to the last."""
    chained = replace(entry, previous=digest_of(log[-1]) if log else b"")
    return log[1 - AUDIT_KEPT :] + (chained,)  # noqa: RUF005 -- unpacking would copy it once more


def find_broken_link(log: Sequence[Audit]) -> Audit | None:
    """The first entry that does not follow the one before it; None: the chain is whole."""
    for before, entry in pairwise(log):
        if entry.previous != digest_of(before):
            return entry
    return None
