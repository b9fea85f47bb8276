"""Distributes the slots of an active-active group over its members.

Each member's fair share is proportional to its weight and limited by its capacity. Vacant slots go
to the members furthest below their share. Live owners release only slots above their share, so a
change moves as few slots as possible.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from coord.core.ids import Handle, SlotIndex


@dataclass(frozen=True, slots=True)
class Recipient:
    """A member that can own slots. In a list, earlier recipients win ties."""

    handle: Handle
    weight: int
    capacity: int
    """0: no limit."""


def fair_shares(slots: int, recipients: Sequence[Recipient]) -> dict[Handle, int]:
    """How many slots each recipient should own, by weight and within its capacity. The sum is
    `slots` unless the capacities are too small."""
    result = {member.handle: 0 for member in recipients}
    available = [member for member in recipients if member.weight > 0]
    left = slots
    while left > 0 and available:
        weights = sum(member.weight for member in available)
        exact = {member.handle: left * member.weight / weights for member in available}
        assigned = 0
        for member in available:
            spare = (member.capacity - result[member.handle]) if member.capacity else slots
            take = min(int(exact[member.handle]), spare)
            result[member.handle] += take
            assigned += take
        if assigned == 0:
            # Less than one slot each is left: the largest remainders get one first.
            order = sorted(available, key=lambda member: -(exact[member.handle] % 1))
            for member in order:
                if left and (not member.capacity or result[member.handle] < member.capacity):
                    result[member.handle] += 1
                    left -= 1
            break
        left -= assigned
        available = [r for r in available if not r.capacity or result[r.handle] < r.capacity]
    return result


def spread(
    vacant: Sequence[SlotIndex], owned: Mapping[Handle, int], recipients: Sequence[Recipient]
) -> dict[SlotIndex, Handle]:
    """Assigns vacant slots to the members that are furthest below their share."""
    total = len(vacant) + sum(owned.get(member.handle, 0) for member in recipients)
    shares = fair_shares(total, recipients)
    missing = {r.handle: shares[r.handle] - owned.get(r.handle, 0) for r in recipients}
    result: dict[SlotIndex, Handle] = {}
    order = iter(vacant)
    for member in sorted(recipients, key=lambda member: -missing[member.handle]):
        for _ in range(max(0, missing[member.handle])):
            slot = next(order, None)
            if slot is None:
                return result
            result[slot] = member.handle
    # Some members own more than their share. The rest goes to those with spare capacity.
    rest = list(order)
    for slot, member in zip(rest, _round_robin(recipients, owned, result, len(rest)), strict=False):
        result[slot] = member.handle
    return result


def _round_robin(
    recipients: Sequence[Recipient],
    owned: Mapping[Handle, int],
    assigned: Mapping[SlotIndex, Handle],
    limit: int,
) -> list[Recipient]:
    count = {member.handle: owned.get(member.handle, 0) for member in recipients}
    for handle in assigned.values():
        count[handle] += 1
    order: list[Recipient] = []
    while len(order) < limit:
        free = [
            r
            for r in recipients
            if r.weight > 0 and (not r.capacity or count[r.handle] < r.capacity)
        ]
        if not free:
            break
        member = min(free, key=lambda r: count[r.handle] / r.weight)
        count[member.handle] += 1
        order.append(member)
    return order


def rebalance(
    slots_of: Mapping[Handle, Sequence[SlotIndex]], recipients: Sequence[Recipient]
) -> list[tuple[SlotIndex, Handle]]:
    """The moves, as (slot, new owner), that bring every member to its share. Usually empty if no
    member is more than one slot off, so that rounding cannot cause endless moves."""
    owned = {member.handle: len(slots_of.get(member.handle, ())) for member in recipients}
    shares = fair_shares(sum(owned.values()), recipients)
    receivers = [
        member.handle
        for member in sorted(recipients, key=lambda r: owned[r.handle] - shares[r.handle])
        for _ in range(max(0, shares[member.handle] - owned[member.handle]))
    ]
    surplus = [
        slot
        for member in recipients
        for slot in slots_of.get(member.handle, ())[shares[member.handle] :]
        if owned[member.handle] > shares[member.handle]
    ]
    off_by = max((abs(owned[r.handle] - shares[r.handle]) for r in recipients), default=0)
    idle = any(owned[r.handle] == 0 and shares[r.handle] > 0 for r in recipients)
    overloaded = any(0 < r.capacity < owned[r.handle] for r in recipients)
    if off_by <= 1 and not idle and not overloaded:
        return []
    return list(zip(surplus, receivers, strict=False))
