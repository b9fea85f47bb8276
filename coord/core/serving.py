"""Whether a member does its work. This never affects who may hold the lease."""

from __future__ import annotations

from enum import Enum, StrEnum
from typing import TYPE_CHECKING

from coord.core.ids import NO_SESSION, MemberId

if TYPE_CHECKING:  # `coordctl` needs only `SlotState`, and the state is slow to load.
    from coord.core.state import Group, Session, Slot, State, Transition


class SlotState(Enum):
    """The values are those of the API."""

    VACANT = "vacant"
    STARTING = "starting"
    SERVING = "serving"
    DRAINING = "draining"
    FAILING = "failing"


def slot_state(slot: Slot) -> SlotState:
    """Callers may still go to a draining owner, so only one that serves can be draining."""
    if slot.owner == NO_SESSION:
        return SlotState.VACANT
    if slot.starting:
        return SlotState.STARTING
    if slot.not_serving:
        return SlotState.FAILING
    return SlotState.DRAINING if slot.release and not slot.release.preparing else SlotState.SERVING


def owner_serves(slot: Slot) -> bool:
    """Whether the owner does the work, even if it is about to hand the slot over."""
    return slot_state(slot) in (SlotState.SERVING, SlotState.DRAINING)


class SuccessorState(StrEnum):
    """What became of a transition's new owners. The values are those of the API."""

    NONE = ""
    STARTING = "starting"
    SERVED = "served"
    NEVER_SERVED = "never_served"


def successor_state(transition: Transition) -> SuccessorState:
    """As in `slot_state`, an owner that is not starting serves. It need not have acknowledged."""
    if transition.unserved_ms:
        return SuccessorState.NEVER_SERVED
    if transition.starting:
        return SuccessorState.STARTING
    granted = transition.acknowledged_ms or any(move.new for move in transition.moves)
    return SuccessorState.SERVED if granted else SuccessorState.NONE


def why_no_standby(state: State, group: Group, member: MemberId) -> str:
    """Why the member gets no callers as a standby, whatever it reports. Empty if it may."""
    session = state.session_of(group.name, member)
    if session is None or session.refused:
        return f"{member} is not live in {group.name}"
    if state.members[group.name][member].drained:
        return f"{member} is drained"
    if group.restart is not None and group.restart.withdrawn == member:
        return f"{member} is being restarted"
    return ""


def state_detail(slot: Slot, owner: Session | None) -> str:
    """Why the slot's owner is starting or failing, if it has said so."""
    return owner.not_serving if owner is not None and slot.not_serving else ""
