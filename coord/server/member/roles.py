"""What a session owns, as its member is told: read from the newest state at the moment of writing.

A group with ten thousand slots changes hands for a hundred members at once. So its slots are sorted
by owner once a change, not once a member; a `Group` record is never changed, only replaced, and so
its identity says whether the sorting still holds.
"""

from collections import defaultdict
from hashlib import blake2b
from typing import Final

from coord.api.v1 import member_pb2
from coord.core.ids import GroupName, Handle, SlotIndex
from coord.core.state import Group, Session, Slot, State
from coord.node.port import Coordinator
from coord.wire.api import duration_to_proto, slot_to_proto

SLOTS_TOLD: Final = 16
"""Members of larger groups are told their own slots only, as the public API promises."""


class RoleEncoder:
    def __init__(self, coordinator: Coordinator) -> None:
        self._coordinator = coordinator
        self._sorted: dict[GroupName, _Sorted] = {}

    def encode(self, session: Session) -> member_pb2.Roles:
        """Whole, with the index it was read at; owns nothing once the session has ended."""
        told = self._owned(session)
        told.mark = _mark(told)
        told.session_id, told.index = session.id, self._coordinator.state.applied
        return told

    def are_known(self, session: Session, mark: int) -> bool:
        """Whether whoever was told roles with this mark would hear nothing new."""
        return bool(mark) and mark == _mark(self._owned(session))

    def _owned(self, session: Session) -> member_pb2.Roles:
        told = member_pb2.Roles()
        slots = self._slots_of(session.group)
        if slots is not None:
            add, of_group = told.owned.add, slots.group.slots
            for place in slots.owned.get(session.handle, ()):
                add(slot=place, term=of_group[place].term)
            told.slots.extend(slots.told)
        return told

    def pending_releases(self, session: Session) -> list[member_pb2.ReleaseRequested]:
        """What the owner was asked to give up, for a member that may not have heard it."""
        slots = self._slots_of(session.group)
        if slots is None:
            return []
        timeout_ms = slots.group.spec.release_timeout_ms
        return [
            release_to_proto(session, place, slot.term, timeout_ms, slot.release.reason)
            for place, slot in slots.asked.get(session.handle, ())
            if slot.release is not None
        ]

    def _slots_of(self, name: GroupName) -> "_Sorted | None":
        state = self._coordinator.state
        group = state.groups.get(name)
        if group is None:
            self._sorted.pop(name, None)
            return None
        known = self._sorted.get(name)
        if known is None or known.group is not group:
            known = self._sorted[name] = _Sorted(state, group)
        return known


def _mark(told: member_pb2.Roles) -> int:
    written = told.SerializeToString(deterministic=True)
    return int.from_bytes(blake2b(written, digest_size=8).digest(), "big") | 1


class _Sorted:
    """One group's slots, by owner, and (small groups) as everybody is told them."""

    def __init__(self, state: State, group: Group) -> None:
        self.group = group
        # Numbers, not messages: most owners are connected to other nodes, and never asked for here.
        self.owned: dict[Handle, list[int]] = defaultdict(list)
        self.asked: dict[Handle, list[tuple[SlotIndex, Slot]]] = defaultdict(list)
        for place, slot in enumerate(group.slots):
            self.owned[slot.owner].append(place)
            if slot.release is not None:
                self.asked[slot.owner].append((SlotIndex(place), slot))
        self.told = (
            [
                slot_to_proto(place, slot, state.sessions.get(slot.owner))
                for place, slot in enumerate(group.slots)
            ]
            if len(group.slots) <= SLOTS_TOLD
            else []
        )


def release_to_proto(
    session: Session, slot: SlotIndex, term: int, timeout_ms: int, reason: str
) -> member_pb2.ReleaseRequested:
    return member_pb2.ReleaseRequested(
        session_id=session.id,
        slot_term=member_pb2.SlotTerm(slot=slot, term=term),
        timeout=duration_to_proto(timeout_ms),
        reason=reason,
    )
