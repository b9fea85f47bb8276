"""Builds the Roles message, which lists the slots that a session owns, from the current state.

One change to a group of 10,000 slots can affect a hundred members. So the slots are indexed by
owner once per change, not once per member. A `Group` record is replaced whenever it changes, so its
identity shows whether the index is current.
"""

from collections import defaultdict
from dataclasses import asdict
from hashlib import blake2b
from typing import Final

from coord.api.v1 import member_pb2
from coord.core.drain_times import drain_timeout_ms, prepare_timeout_ms, request_timeout_ms
from coord.core.ids import GroupName, Handle, SlotIndex
from coord.core.state import ROUTED_SLOT, Group, Session, Slot, State
from coord.node.interface import Coordinator
from coord.server.member import failsafe
from coord.wire.api import duration_to_proto, slot_to_proto
from coord.wire.restarts import notice_of

LISTED_SLOTS_MAX: Final = 16
"""Members of larger groups get only their own slots, as the public API specifies."""


class RoleEncoder:
    def __init__(self, coordinator: Coordinator, timeout_factor: float = 1) -> None:
        self._timeout_factor = timeout_factor
        self._coordinator = coordinator
        self._indexes: dict[GroupName, _OwnerIndex] = {}

    def encode(self, session: Session) -> member_pb2.Roles:
        """The complete roles and the log index they were read at. An ended session owns nothing."""
        message = self._encode_slots(session)
        message.mark = _compute_mark(message)
        message.session_id, message.index = session.id, self._coordinator.state.applied
        return message

    def is_current(self, session: Session, mark: int) -> bool:
        """Whether the roles that were sent with this mark (a hash) are still current."""
        return bool(mark) and mark == _compute_mark(self._encode_slots(session))

    def _encode_slots(self, session: Session) -> member_pb2.Roles:
        message = member_pb2.Roles()
        if self._timeout_factor > 1:
            message.timeout_factor = self._timeout_factor
        slots = self._get_index(session.group)
        if slots is not None:
            add, group_slots = message.owned.add, slots.group.slots
            for number in slots.owned.get(session.handle, ()):
                add(slot=number, term=group_slots[number].term)
            message.slots.extend(slots.public_slots)
            message.release_timeout.CopyFrom(duration_to_proto(slots.group.spec.release_timeout_ms))
            message.slot_count = len(group_slots)
            message.paused = slots.group.pause is not None
            if (notice := notice_of(slots.group.restart)) is not None:
                message.restart.CopyFrom(member_pb2.RestartNotice(**asdict(notice)))
            if limit_ms := slots.group.spec.serve_timeout_ms:
                message.serve_timeout.CopyFrom(duration_to_proto(limit_ms))
            if slots.group.routers:
                release_ms = slots.group.spec.release_timeout_ms
                message.drain_timeout.FromMilliseconds(drain_timeout_ms(release_ms))
                message.request_timeout.FromMilliseconds(request_timeout_ms(release_ms))
                routed = group_slots[ROUTED_SLOT]
                if routed.owner == session.handle and routed.release and routed.release.preparing:
                    message.prepare_timeout.FromMilliseconds(prepare_timeout_ms(release_ms))
            if slots.group.failsafe is not None and not session.lock:
                state = self._coordinator.state
                message.failsafe.CopyFrom(failsafe.roles_to_proto(state, slots.group, session))
        return message

    def pending_releases(self, session: Session) -> list[member_pb2.ReleaseRequested]:
        """The release requests that the session has not answered, for resending."""
        slots = self._get_index(session.group)
        if slots is None:
            return []
        timeout_ms = slots.group.spec.release_timeout_ms
        return [
            release_to_proto(session, number, slot.term, timeout_ms, slot.release.reason)
            for number, slot in slots.releasing.get(session.handle, ())
            if slot.release is not None
        ]

    def _get_index(self, name: GroupName) -> "_OwnerIndex | None":
        state = self._coordinator.state
        group = state.groups.get(name)
        if group is None:
            self._indexes.pop(name, None)
            return None
        cached = self._indexes.get(name)
        if cached is None or cached.group is not group:
            if len(self._indexes) > 2 * len(state.groups):  # Most are of removed groups.
                self._indexes = {n: one for n, one in self._indexes.items() if n in state.groups}
            cached = self._indexes[name] = _OwnerIndex(state, group)
        return cached


def _compute_mark(message: member_pb2.Roles) -> int:
    encoded = message.SerializeToString(deterministic=True)
    return int.from_bytes(blake2b(encoded, digest_size=8).digest(), "big") | 1


class _OwnerIndex:
    """One group's slots by owner. For a small group, also the list sent to every member."""

    def __init__(self, state: State, group: Group) -> None:
        self.group = group
        # Slot numbers, not messages: most owners use other nodes and are never looked up here.
        self.owned: dict[Handle, list[int]] = defaultdict(list)
        self.releasing: dict[Handle, list[tuple[SlotIndex, Slot]]] = defaultdict(list)
        for number, slot in enumerate(group.slots):
            self.owned[slot.owner].append(number)
            if slot.release is not None and not slot.release.routers:
                self.releasing[slot.owner].append((SlotIndex(number), slot))
        self.public_slots = (
            [
                slot_to_proto(number, slot, state.sessions.get(slot.owner))
                for number, slot in enumerate(group.slots)
            ]
            if len(group.slots) <= LISTED_SLOTS_MAX
            else []
        )
        for public in self.public_slots:  # Members are not told when these change.
            public.state = public.state_detail = ""


def release_to_proto(
    session: Session, slot: SlotIndex, term: int, timeout_ms: int, reason: str
) -> member_pb2.ReleaseRequested:
    return member_pb2.ReleaseRequested(
        session_id=session.id,
        slot_term=member_pb2.SlotTerm(slot=slot, term=term),
        timeout=duration_to_proto(timeout_ms),
        reason=reason,
    )
