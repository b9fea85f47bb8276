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
            for member in order[:left]:
                result[member.handle] += 1
            break
        left -= assigned
        available = [r for r in available if not r.capacity or result[r.handle] < r.capacity]
    return result


def spread(
    vacant: Sequence[SlotIndex], owned: Mapping[Handle, int], recipients: Sequence[Recipient]
) -> dict[SlotIndex, Handle]:
    """Assigns vacant slots to the members that are furthest below their share. The shares add
    up to all slots, so some stay vacant only if no member has capacity left."""
    total = len(vacant) + sum(owned.get(member.handle, 0) for member in recipients)
    shares = fair_shares(total, recipients)
    return dict(zip(vacant, _receivers(shares, owned), strict=False))


def _receivers(shares: Mapping[Handle, int], owned: Mapping[Handle, int]) -> list[Handle]:
    """Each member once for every slot that it lacks, beginning with the one that lacks most."""
    missing = {handle: share - owned.get(handle, 0) for handle, share in shares.items()}
    order = sorted(missing, key=lambda handle: -missing[handle])
    return [handle for handle in order for _ in range(missing[handle])]


def rebalance(
    slots_of: Mapping[Handle, Sequence[SlotIndex]], recipients: Sequence[Recipient]
) -> list[tuple[SlotIndex, Handle]]:
    """The moves, as (slot, new owner), that bring every member to its share. Usually empty if no
    member is more than one slot off, so that rounding cannot cause endless moves."""
    owned = {member.handle: len(slots_of.get(member.handle, ())) for member in recipients}
    shares = fair_shares(sum(owned.values()), recipients)
    surplus = [
        slot
        for member in recipients
        for slot in slots_of.get(member.handle, ())[shares[member.handle] :]
    ]
    off_by = max((abs(owned[r.handle] - shares[r.handle]) for r in recipients), default=0)
    idle = any(owned[r.handle] == 0 and shares[r.handle] > 0 for r in recipients)
    overloaded = any(0 < r.capacity < owned[r.handle] for r in recipients)
    if off_by <= 1 and not idle and not overloaded:
        return []
    return list(zip(surplus, _receivers(shares, owned), strict=False))
