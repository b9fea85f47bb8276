"""Slots that live owners were asked to give up, and what happens to owners that do not."""

from collections.abc import Iterable, Sequence

from coord.core.commands import Command, Refuse
from coord.core.ids import NOBODY, GroupName, Handle, MonoMs, SlotIndex
from coord.core.planning.view import View
from coord.core.state import Group, Slot

FORGET_ABOVE = 1_000
"""So many requests are remembered before it is looked which of them still stand."""


class Releases:
    """Since when each release is waited for, on this leader's clock."""

    def __init__(self) -> None:
        self._asked_ms: dict[tuple[GroupName, SlotIndex, int], MonoMs] = {}
        self._most = FORGET_ABOVE

    def note(self, group: GroupName, place: SlotIndex, slot: Slot, now_ms: MonoMs) -> MonoMs:
        """When this leader first saw that the slot was asked for."""
        return self._asked_ms.setdefault((group, place, int(slot.term)), now_ms)

    def waited_ms(self, group: Group, places: Iterable[SlotIndex], now_ms: MonoMs) -> int:
        """How long owners took to release what they were asked for."""
        asked = [self._asked_ms.get((group.name, p, int(group.slots[p].term))) for p in places]
        return max((now_ms - at for at in asked if at is not None), default=0)

    def overdue(self, view: View, group: Group) -> tuple[Sequence[tuple[Command, str]], int | None]:
        """Owners that did not release in time: their sessions are refused, and end. Also tells when
        the next one's time is up."""
        found: dict[Handle, tuple[Command, str]] = {}
        now_ms, next_ms = view.leases.now_ms, None
        for place, slot in enumerate(group.slots):
            if slot.release is None or slot.owner == NOBODY:
                continue
            asked_ms = self.note(group.name, SlotIndex(place), slot, now_ms)
            due_ms = MonoMs(asked_ms + group.spec.release_timeout_ms)
            session = view.state.sessions[slot.owner]
            if session.refused or slot.owner in found:
                continue
            if now_ms < due_ms:
                next_ms = due_ms if next_ms is None else min(next_ms, due_ms)
                continue
            reason = (
                f"did not release slot {place} of '{group.name}' within "
                f"{group.spec.release_timeout_ms} ms of being asked"
            )
            command = Refuse(handle=slot.owner, reason=reason, at_ms=view.wall_ms)
            found[slot.owner] = (command, f"{group.name}/{session.member} {reason}: refused")
        if len(self._asked_ms) > self._most:
            self._forget_answered(view)
        return list(found.values()), next_ms

    def _forget_answered(self, view: View) -> None:
        groups = view.state.groups
        self._asked_ms = {
            (name, slot, term): at_ms
            for (name, slot, term), at_ms in self._asked_ms.items()
            if name in groups
            and slot < len(groups[name].slots)
            and groups[name].slots[slot].term == term
            and groups[name].slots[slot].release is not None
        }
        self._most = 2 * len(self._asked_ms) + FORGET_ABOVE
