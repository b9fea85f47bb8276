"""Format the messages of a watch stream: one line per change, in order."""

from collections.abc import Iterator

from google.protobuf.timestamp_pb2 import Timestamp

from coord.api.v1 import discovery_pb2, types_pb2
from coord.cli.output.render import BAD, GOOD, WARN, colorize, format_time_of_day, pluralize
from coord.cli.output.transitions import format_cause, format_delay, format_movement
from coord.core.serving import SlotState, SuccessorState
from coord.core.slo import OUTAGE_NAMES
from coord.system import SystemClock
from coord.wire.conditions import NOT_SERVING, describe_not_serving, describe_unheld, is_served

MAX_SLOTS_LISTED = 4
"""For a group with more slots, only the number of owners is printed."""


class ChangeFormatter:
    """Remembers the state already printed, so that only differences are printed."""

    def __init__(self) -> None:
        self._groups: dict[str, types_pb2.Group] = {}
        self._unacknowledged: set[int] = set()
        """Indexes of transitions that were printed before the new owner acknowledged them."""

    def format(self, change: discovery_pb2.WatchResponse) -> Iterator[str]:
        explained = set()
        for transition in change.transitions:
            explained |= {(transition.group, move.slot) for move in transition.moves}
            yield from self._format_transition(transition)
        deleted = {*change.deleted_groups}
        if change.complete:
            deleted |= self._groups.keys() - {group.name for group in change.groups}
        for name in sorted(deleted & self._groups.keys()):
            del self._groups[name]
            yield _format_line(name, colorize("deleted", WARN))
        for group in change.groups:
            before = self._groups.get(group.name)
            self._groups[group.name] = group
            if before is None:
                yield _format_line(group.name, format_owners(group))
                before = types_pb2.Group(generation=group.generation, slots=group.slots)
            for text in format_differences(before, group, explained):
                yield _format_line(group.name, text)

    def _format_transition(self, transition: types_pb2.Transition) -> Iterator[str]:
        if transition.index in self._unacknowledged:
            if transition.HasField("acknowledged"):
                self._unacknowledged.remove(transition.index)
                new_owner = transition.moves[0].new_owner
                took = f": {format_delay(transition)}" if transition.cause != "vacant" else ""
                yield _format_line(
                    transition.group, colorize(f"{new_owner} has taken over{took}", GOOD)
                )
            return
        colour = BAD if transition.cause in OUTAGE_NAMES else ""
        parts = [colorize(format_movement(transition), colour, bold=True)]
        if transition.moves and transition.moves[0].new_owner:
            parts.append(f"term {transition.moves[0].term}")
        parts.append(format_cause(transition))
        acknowledged = transition.HasField("acknowledged")
        if acknowledged or transition.successor_state == SuccessorState.SERVED:
            parts.append(format_delay(transition))
        if not acknowledged and any(move.new_owner for move in transition.moves):
            self._unacknowledged.add(transition.index)
        yield _format_line(transition.group, ", ".join(parts), transition.at.ToMilliseconds())


def format_owners(group: types_pb2.Group) -> str:
    """Describe the current owners of a group's slots."""
    if group.lock:
        holders = [slot.owner for slot in group.slots if slot.owner]
        return (
            f"held by {', '.join(holders[:MAX_SLOTS_LISTED])}"
            if holders
            else describe_unheld(group)
        )
    if len(group.slots) <= MAX_SLOTS_LISTED:
        return "; ".join(
            _format_owner(slot, single_slot=len(group.slots) == 1) for slot in group.slots
        )
    owners = {slot.owner for slot in group.slots} - {""}
    vacant = sum(not slot.owner for slot in group.slots)
    text = f"{len(group.slots)} slots on {pluralize(len(owners), 'member')}"
    not_served = sum(slot.state in NOT_SERVING for slot in group.slots)
    for count, what in ((vacant, "vacant"), (not_served, "not served")):
        if count:
            text += f", {colorize(f'{count} {what}', BAD)}"
    return text


def _format_owner(slot: types_pb2.Slot, *, single_slot: bool) -> str:
    prefix = "" if single_slot else f"slot {slot.index}: "
    if slot.owner:
        text = f"{prefix}{slot.owner} is primary (term {slot.term})"
        if is_served(slot):
            return text
        detail = f": {slot.state_detail}" if slot.state_detail else ""
        return f"{text}, but {colorize(f'{slot.state}{detail}', BAD)}"
    return prefix + colorize("no primary", BAD) + f" ({slot.vacant_because or 'never assigned'})"


def format_differences(
    before: types_pb2.Group, group: types_pb2.Group, explained: set[tuple[str, int]]
) -> Iterator[str]:
    """Describe the changes to a group, skipping slots already `explained` by a transition."""
    if group.deleting and not before.deleting:
        yield colorize("is being deleted: its owners were asked to release", WARN)
    if group.HasField("pause") and not before.HasField("pause"):
        by = f" by {group.pause.actor}" if group.pause.actor else ""
        reason = f": {group.pause.reason}" if group.pause.reason else ""
        yield colorize(f"paused{by}{reason}", WARN)
    if before.HasField("pause") and not group.HasField("pause"):
        yield "resumed"
    if group.generation != before.generation:
        yield f"new settings (generation {group.generation})"
    old = {slot.index: slot for slot in before.slots}
    changed = [slot for slot in group.slots if slot != old.get(slot.index)]
    if group.lock:
        if [slot.owner for slot in group.slots] != [slot.owner for slot in before.slots]:
            yield format_owners(group)
        return
    for slot in changed[:MAX_SLOTS_LISTED]:
        previous = old.get(slot.index, types_pb2.Slot())
        if slot.moving_to and slot.moving_to != previous.moving_to:
            to = "the best standby" if slot.moving_to == "*" else slot.moving_to
            yield f"{slot.owner} is switching over to {to}"
        # History is bounded: after a long disconnection a new owner may arrive without its
        # transition.
        if slot.term != previous.term and (group.name, slot.index) not in explained:
            yield _format_owner(slot, single_slot=len(group.slots) == 1)
    same_term = [
        slot for slot in changed if slot.index in old and slot.term == old[slot.index].term
    ]
    yield from _format_state_changes([old[slot.index] for slot in same_term], same_term)


def _format_state_changes(
    before: list[types_pb2.Slot], slots: list[types_pb2.Slot]
) -> Iterator[str]:
    """One line per owner. The transition's own line says when a new owner begins to serve."""
    known = describe_not_serving(before)
    for warning in describe_not_serving(slots):
        if warning not in known:
            yield colorize(warning.message, BAD)
    recovered = {
        slot.owner
        for previous, slot in zip(before, slots, strict=True)
        if previous.state == SlotState.FAILING.value and is_served(slot)
    }
    for owner in sorted(recovered):
        yield colorize(f"{owner} serves again", GOOD)


def _format_line(group: str, text: str, at_ms: int = 0) -> str:
    """`at_ms` is the time of the event, which may precede a reconnection; 0 means now."""
    at = Timestamp()
    at.FromMilliseconds(at_ms or SystemClock().wall_ms())
    return f"{format_time_of_day(at)}  {colorize(group, bold=True)}  {text}"
