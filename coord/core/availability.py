"""Which slots count as having no primary. Conditions and metrics use this, so that they agree."""

from collections.abc import Callable
from typing import Final

from coord.core.ids import NO_SESSION, WallMs
from coord.core.locks import awaits_operator, is_held_by_lock, is_left_over, is_use
from coord.core.serving import owner_serves
from coord.core.slo import OUTAGES
from coord.core.state import Cause, Group, Member, State

HANDOVER_MS: Final = 10_000
"""After a planned move, the new owner may be starting for this long before that is an outage."""


def count_without_primary(state: State, group: Group, age_ms: Callable[[WallMs], int]) -> int:
    """The slots that no member serves, except those that a planned move has just handed over. A
    lock needs no holder, and a lock's holder is no primary of a service."""
    if group.lock:
        vacant = (slot for slot in group.slots if slot.owner == NO_SESSION)
        return sum(awaits_operator(group, slot.vacant_cause) for slot in vacant)
    unserved = [s for s in group.slots if not owner_serves(s) or is_held_by_lock(state, s)]
    if not unserved:
        return 0
    handovers = {
        transition.index
        for transition in state.history.get(group.name, ())
        if transition.starting
        and transition.cause not in (*OUTAGES, Cause.VACANT, Cause.RESTORED)
        and age_ms(transition.at_ms) < HANDOVER_MS
    }
    return sum(slot.starting not in handovers for slot in unserved)


def expected_members(state: State, group: Group) -> list[Member]:
    """The members that are lost while they have no session. Each member of a database has a copy of
    the data, so it is expected until it is removed. Those of other groups may come and go."""
    if not group.data or group.deleting:
        return []
    members = state.members.get(group.name, {}).values()
    return [one for one in members if not (is_use(state, one) or is_left_over(one))]
