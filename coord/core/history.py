"""Compact storage of each group's transition history.

Each group keeps 200 transitions, each with a verdict for every candidate. Most verdicts repeat
those of the previous transition, so equal verdicts share one object.
"""

from collections.abc import Iterable
from dataclasses import replace
from functools import lru_cache
from operator import attrgetter

from coord.core.ids import MemberId
from coord.core.state import HISTORY_PER_GROUP, Transition, Verdict

COMMON_VERDICTS = 1024
"""Cache size for verdicts that groups with the same member names share: enough for 100 hosts."""
EVIDENCE_FULL = 600
"""Evidence of this many characters takes no further reports, however many members lost slots."""


def append_transition(
    history: tuple[Transition, ...], transition: Transition
) -> tuple[Transition, ...]:
    """Returns the history with `transition` appended, keeping the newest HISTORY_PER_GROUP."""
    return (*history, *_share_verdicts(history[-1:], (transition,)))[-HISTORY_PER_GROUP:]


def with_report(evidence: str, member: MemberId, reason: str) -> str:
    """Adds a member's first report of why it lost a slot. The text is replicated state."""
    prefix = f"; {member} reports: "
    if prefix in f"; {evidence}" or reason in evidence or len(evidence) >= EVIDENCE_FULL:
        return evidence
    return f"{evidence}{prefix}{reason}".removeprefix("; ")


def load_history(transitions: Iterable[Transition]) -> tuple[Transition, ...]:
    """Builds a group's history from the transitions in a snapshot."""
    return tuple(_share_verdicts((), transitions))


def _share_verdicts(
    last: tuple[Transition, ...], transitions: Iterable[Transition]
) -> Iterable[Transition]:
    shared = {_verdict_key(verdict): verdict for previous in last for verdict in previous.verdicts}
    for transition in transitions:
        keys = list(map(_verdict_key, transition.verdicts))
        verdicts = tuple([shared.get(key) or _cached_verdict(*key) for key in keys])
        shared = dict(zip(keys, verdicts, strict=True))
        yield replace(transition, verdicts=verdicts) if verdicts else transition


_verdict_key = attrgetter("member", "accepted", "reason")


@lru_cache(maxsize=COMMON_VERDICTS)
def _cached_verdict(member: MemberId, accepted: bool, reason: str) -> Verdict:
    return Verdict(member=member, accepted=accepted, reason=reason)
