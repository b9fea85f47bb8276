"""Validates a heartbeat's `taken` field: the slots whose takeover the member confirms."""

from collections.abc import Sequence

from coord.core.ids import NO_SESSION, TERM_COUNTER_BITS, SessionId, SlotIndex, Term
from coord.core.state import Group, State
from coord.errors import CoordError, InvalidArgument, Unavailable


def check_taken(
    state: State, session: SessionId, taken: Sequence[tuple[SlotIndex, Term]], capacity: int
) -> list[tuple[SlotIndex, Term]]:
    """Returns the entries to forward to the leader. Raises InvalidArgument, Unavailable.

    The entries only measure how long a failover took. So if the session is unknown or there are
    more than `capacity`, they are dropped unchecked and the heartbeat still counts.
    """
    live = state.sessions.get(state.handles.get(session, NO_SESSION))
    if live is None:
        return []
    group = state.groups[live.group]
    if len(taken) > len(group.slots):
        raise _out_of_range(state, group, taken[-1][1], f"{len(taken)} entries")
    if len(taken) > capacity:
        return []
    entries = list(taken)
    slot, term = max(entries)
    if slot >= len(group.slots):
        raise _out_of_range(state, group, term, f"slot {slot}")
    return entries


def _out_of_range(state: State, group: Group, term: Term, got: str) -> CoordError:
    problem = f"taken: group '{group.name}' has slots 0 to {len(group.slots) - 1}; got {got}"
    if term > (state.settings.epoch << TERM_COUNTER_BITS | state.highest_term):
        # The group may have grown in an entry that this node has not applied yet.
        return Unavailable(f"{problem}; this node does not know term {term}: try another node")
    return InvalidArgument(problem, field="taken")
