"""Which owners get callers, and which slots count as having no primary. Routing, conditions and
metrics all use these rules, so that they agree."""

from collections.abc import Callable
from typing import Final

from coord.core.ids import WallMs
from coord.core.serving import SlotState, slot_state
from coord.core.slo import OUTAGES
from coord.core.state import Cause, Group, Slot, State

AT_WORK: Final = (SlotState.SERVING, SlotState.DRAINING)
"""A draining owner is finishing its requests, and no other member could take them yet. A load
balancer would close their connections if the owner failed its check."""
HANDOVER_MS: Final = 10_000
"""After a planned move, the new owner may be starting for this long before that is an outage."""


def is_served(slot: Slot) -> bool:
    return slot_state(slot) in AT_WORK


def count_without_primary(state: State, group: Group, age_ms: Callable[[WallMs], int]) -> int:
    """The slots that no member serves, except those that a planned move has just handed over."""
    unserved = [slot for slot in group.slots if not is_served(slot)]
    starting = [slot for slot in unserved if slot_state(slot) is SlotState.STARTING]
    if not starting:
        return len(unserved)
    handovers = {
        transition.at_ms
        for transition in state.history.get(group.name, ())
        if transition.cause not in (*OUTAGES, Cause.VACANT)
        and age_ms(transition.at_ms) < HANDOVER_MS
    }
    return len(unserved) - sum(slot.granted_at_ms in handovers for slot in starting)
