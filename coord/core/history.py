"""A group's past owners, in little memory.

Two hundred transitions are kept for each group, each with a verdict on every candidate. Mostly the
same members are judged in the same way as the time before: those verdicts are kept once.
"""

from collections.abc import Iterable
from dataclasses import replace
from functools import lru_cache
from operator import attrgetter

from coord.core.ids import MemberId
from coord.core.state import HISTORY_PER_GROUP, Transition, Verdict

COMMON_VERDICTS = 1024
"""Groups share verdicts, too, where their members have the same names: a hundred hosts' worth."""


def append_transition(
    history: tuple[Transition, ...], transition: Transition
) -> tuple[Transition, ...]:
    """With one more at the end, and without the oldest if there are too many."""
    return (*history, *_sharing(history[-1:], (transition,)))[-HISTORY_PER_GROUP:]


def load_history(transitions: Iterable[Transition]) -> tuple[Transition, ...]:
    """A group's transitions as they were read from a snapshot."""
    return tuple(_sharing((), transitions))


def _sharing(
    last: tuple[Transition, ...], transitions: Iterable[Transition]
) -> Iterable[Transition]:
    known = {_said(verdict): verdict for one in last for verdict in one.verdicts}
    for transition in transitions:
        said = list(map(_said, transition.verdicts))
        verdicts = tuple([known.get(words) or _verdict(*words) for words in said])
        known = dict(zip(said, verdicts, strict=True))
        yield replace(transition, verdicts=verdicts) if verdicts else transition


_said = attrgetter("member", "accepted", "reason")


@lru_cache(maxsize=COMMON_VERDICTS)
def _verdict(member: MemberId, accepted: bool, reason: str) -> Verdict:
    return Verdict(member=member, accepted=accepted, reason=reason)
