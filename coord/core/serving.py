"""Whether the owner of a slot does its work. This never affects who may hold the lease."""

from dataclasses import replace
from enum import Enum

from coord.core.ids import NO_SESSION
from coord.core.state import Slot


class SlotState(Enum):
    """The values are those of the API."""

    VACANT = "vacant"
    STARTING = "starting"
    SERVING = "serving"
    DRAINING = "draining"
    FAILING = "failing"


def slot_state(slot: Slot) -> SlotState:
    if slot.owner == NO_SESSION:
        return SlotState.VACANT
    return SlotState.DRAINING if slot.release else SlotState.SERVING


def owner_serves(slot: Slot) -> bool:
    """Whether the owner does the work, even if it is about to hand the slot over."""
    return slot_state(replace(slot, release=None)) is SlotState.SERVING
