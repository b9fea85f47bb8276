"""Checks the slots that a heartbeat reports as taken over, by their number first."""

from collections.abc import Sequence

from coord.core.ids import NOBODY, TERM_COUNTER_BITS, SessionId, SlotIndex, Term
from coord.core.state import Group, State
from coord.errors import CoordError, InvalidArgument, Unavailable


def check_taken(
    state: State, session: SessionId, taken: Sequence[tuple[SlotIndex, Term]], room: int
) -> list[tuple[SlotIndex, Term]]:
    """The entries to forward to the leader. Raises InvalidArgument, Unavailable.

    They only measure how long a failover took. So they are dropped unread, and the heartbeat still
    counts, if the session is unknown or there are more than `room`.
    """
    known = state.sessions.get(state.handles.get(session, NOBODY))
    if known is None:
        return []
    group = state.groups[known.group]
    if len(taken) > len(group.slots):
        raise _refusal(state, group, taken[-1][1], f"{len(taken)} entries")
    if len(taken) > room:
        return []
    entries = list(taken)
    slot, term = max(entries)
    if slot >= len(group.slots):
        raise _refusal(state, group, term, f"slot {slot}")
    return entries


def _refusal(state: State, group: Group, term: Term, found: str) -> CoordError:
    problem = f"taken: group '{group.name}' has slots 0 to {len(group.slots) - 1}; got {found}"
    if term > (state.settings.epoch << TERM_COUNTER_BITS | state.highest_term):
        # The group may have grown in an entry that this node has not applied yet.
        return Unavailable(f"{problem}; this node does not know term {term}: try another node")
    return InvalidArgument(problem, field="taken")
