"""What `watch` says: each change once, in the order in which it happened."""

from collections.abc import Iterator

from google.protobuf.timestamp_pb2 import Timestamp

from coord.api.v1 import discovery_pb2, types_pb2
from coord.cli.output.render import BAD, GOOD, WARN, count, paint, time_of_day
from coord.cli.output.transitions import OUTAGES, delay, movement, why
from coord.system import SystemClock

SLOTS_TOLD = 4
"""Of a group with more slots only the number of owners is told."""


class Story:
    """Remembers what was said, to say only what is new."""

    def __init__(self) -> None:
        self._groups: dict[str, types_pb2.Group] = {}
        self._open: set[int] = set()
        """Transitions that were told before their new owner had acknowledged."""

    def told(self, change: discovery_pb2.WatchResponse) -> Iterator[str]:
        explained = set()
        for transition in change.transitions:
            explained |= {(transition.group, move.slot) for move in transition.moves}
            yield from self._transition(transition)
        gone = {*change.deleted_groups}
        if change.complete:
            gone |= self._groups.keys() - {group.name for group in change.groups}
        for name in sorted(gone & self._groups.keys()):
            del self._groups[name]
            yield _line(name, paint("deleted", WARN))
        for group in change.groups:
            before = self._groups.get(group.name)
            self._groups[group.name] = group
            if before is None:
                yield _line(group.name, present(group))
                before = types_pb2.Group(generation=group.generation, slots=group.slots)
            for news in differences(before, group, explained):
                yield _line(group.name, news)

    def _transition(self, transition: types_pb2.Transition) -> Iterator[str]:
        if transition.index in self._open:
            if transition.HasField("acknowledged"):
                self._open.remove(transition.index)
                new_owner = transition.moves[0].new_owner
                took = f": {delay(transition)}" if transition.cause != "vacant" else ""
                yield _line(transition.group, paint(f"{new_owner} has taken over{took}", GOOD))
            return
        colour = BAD if transition.cause in OUTAGES else ""
        parts = [paint(movement(transition), colour, bold=True)]
        if transition.moves and transition.moves[0].new_owner:
            parts.append(f"term {transition.moves[0].term}")
        parts.append(why(transition))
        if transition.HasField("acknowledged"):
            parts.append(delay(transition))
        elif any(move.new_owner for move in transition.moves):
            self._open.add(transition.index)
        yield _line(transition.group, ", ".join(parts), transition.at.ToMilliseconds())


def present(group: types_pb2.Group) -> str:
    """Who owns it now."""
    if len(group.slots) <= SLOTS_TOLD:
        return "; ".join(_owner(slot, alone=len(group.slots) == 1) for slot in group.slots)
    owners = {slot.owner for slot in group.slots} - {""}
    vacant = sum(not slot.owner for slot in group.slots)
    told = f"{len(group.slots)} slots on {count(len(owners), 'member')}"
    return f"{told}, {paint(f'{vacant} vacant', BAD)}" if vacant else told


def _owner(slot: types_pb2.Slot, *, alone: bool) -> str:
    what = "" if alone else f"slot {slot.index}: "
    if slot.owner:
        return f"{what}{slot.owner} is primary (term {slot.term})"
    return what + paint("no primary", BAD) + f" ({slot.vacant_because or 'never had one'})"


def differences(
    before: types_pb2.Group, group: types_pb2.Group, explained: set[tuple[str, int]]
) -> Iterator[str]:
    """What is new about a group, apart from the slots that a transition has `explained`."""
    if group.deleting and not before.deleting:
        yield paint("is being deleted: its owners were asked to release", WARN)
    if group.HasField("pause") and not before.HasField("pause"):
        by = f" by {group.pause.actor}" if group.pause.actor else ""
        why = f": {group.pause.reason}" if group.pause.reason else ""
        yield paint(f"paused{by}{why}", WARN)
    if before.HasField("pause") and not group.HasField("pause"):
        yield "resumed"
    if group.generation != before.generation:
        yield f"new settings (generation {group.generation})"
    old = {slot.index: slot for slot in before.slots}
    changed = [slot for slot in group.slots if slot != old.get(slot.index)]
    for slot in changed[:SLOTS_TOLD]:
        known = old.get(slot.index, types_pb2.Slot())
        if slot.moving_to and slot.moving_to != known.moving_to:
            to = "the best standby" if slot.moving_to == "*" else slot.moving_to
            yield f"{slot.owner} was asked to hand over to {to}"
        # A history is bounded: after a long break a new owner may come without its transition.
        if slot.term != known.term and (group.name, slot.index) not in explained:
            yield _owner(slot, alone=len(group.slots) == 1)


def _line(group: str, text: str, at_ms: int = 0) -> str:
    """`at_ms`: when it happened, which may have been while no node answered; 0: now."""
    at = Timestamp()
    at.FromMilliseconds(at_ms or SystemClock().wall_ms())
    return f"{time_of_day(at)}  {paint(group, bold=True)}  {text}"
