"""Active-active: which member owns which slot.

Every member's fair share follows its weight, bounded by its capacity. Vacant slots go to whoever is
furthest below its share; live owners give up only what is above theirs, so a change moves the least
number of slots.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from coord.core.ids import Handle, SlotIndex


@dataclass(frozen=True, slots=True)
class Recipient:
    """A member that may own slots. Order of seats breaks ties: preferred ones first."""

    handle: Handle
    weight: int
    capacity: int
    """0: any number."""


def fair_shares(slots: int, seats: Sequence[Recipient]) -> dict[Handle, int]:
    """How many slots each seat should own: whole numbers, by weight, within capacity. Their sum is
    `slots` unless the capacities do not suffice."""
    result = {seat.handle: 0 for seat in seats}
    open_seats = [seat for seat in seats if seat.weight > 0]
    left = slots
    while left > 0 and open_seats:
        weights = sum(seat.weight for seat in open_seats)
        exact = {seat.handle: left * seat.weight / weights for seat in open_seats}
        given = 0
        for seat in open_seats:
            room = (seat.capacity - result[seat.handle]) if seat.capacity else slots
            take = min(int(exact[seat.handle]), room)
            result[seat.handle] += take
            given += take
        if given == 0:
            # What is left is less than one each: largest remainders first.
            order = sorted(open_seats, key=lambda seat: -(exact[seat.handle] % 1))
            for seat in order:
                if left and (not seat.capacity or result[seat.handle] < seat.capacity):
                    result[seat.handle] += 1
                    left -= 1
            break
        left -= given
        open_seats = [s for s in open_seats if not s.capacity or result[s.handle] < s.capacity]
    return result


def spread(
    vacant: Sequence[SlotIndex], owned: Mapping[Handle, int], seats: Sequence[Recipient]
) -> dict[SlotIndex, Handle]:
    """Gives vacant slots to the members that are furthest below their share."""
    total = len(vacant) + sum(owned.get(seat.handle, 0) for seat in seats)
    wanted = fair_shares(total, seats)
    missing = {s.handle: wanted[s.handle] - owned.get(s.handle, 0) for s in seats}
    result: dict[SlotIndex, Handle] = {}
    order = iter(vacant)
    for seat in sorted(seats, key=lambda seat: -missing[seat.handle]):
        for _ in range(max(0, missing[seat.handle])):
            slot = next(order, None)
            if slot is None:
                return result
            result[slot] = seat.handle
    # Some members own more than their share: what is left goes round among those with room.
    rest = list(order)
    for slot, seat in zip(rest, _round(seats, owned, result, len(rest)), strict=False):
        result[slot] = seat.handle
    return result


def _round(
    seats: Sequence[Recipient],
    owned: Mapping[Handle, int],
    given: Mapping[SlotIndex, Handle],
    most: int,
) -> list[Recipient]:
    count = {seat.handle: owned.get(seat.handle, 0) for seat in seats}
    for handle in given.values():
        count[handle] += 1
    turns: list[Recipient] = []
    while len(turns) < most:
        free = [
            s for s in seats if s.weight > 0 and (not s.capacity or count[s.handle] < s.capacity)
        ]
        if not free:
            break
        seat = min(free, key=lambda s: count[s.handle] / s.weight)
        count[seat.handle] += 1
        turns.append(seat)
    return turns


def rebalance(
    slots_of: Mapping[Handle, Sequence[SlotIndex]], seats: Sequence[Recipient]
) -> list[tuple[SlotIndex, Handle]]:
    """Moves that bring everyone to their share: (slot, new owner). Empty when no member is more
    than one slot off, so that rounding never moves anything for ever."""
    owned = {seat.handle: len(slots_of.get(seat.handle, ())) for seat in seats}
    wanted = fair_shares(sum(owned.values()), seats)
    takers = [
        seat.handle
        for seat in sorted(seats, key=lambda s: owned[s.handle] - wanted[s.handle])
        for _ in range(max(0, wanted[seat.handle] - owned[seat.handle]))
    ]
    givers = [
        slot
        for seat in seats
        for slot in slots_of.get(seat.handle, ())[wanted[seat.handle] :]
        if owned[seat.handle] > wanted[seat.handle]
    ]
    off_by = max((abs(owned[s.handle] - wanted[s.handle]) for s in seats), default=0)
    idle = any(owned[s.handle] == 0 and wanted[s.handle] > 0 for s in seats)
    overloaded = any(0 < s.capacity < owned[s.handle] for s in seats)
    if off_by <= 1 and not idle and not overloaded:
        return []
    return list(zip(givers, takers, strict=False))
