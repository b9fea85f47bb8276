"""Who owns how many slots, for any number of members, weights and capacities."""

from hypothesis import given
from hypothesis import strategies as st

from coord.core.ids import Handle, SlotIndex
from coord.core.planning.placement import Recipient, fair_shares, rebalance, spread

seats_of = st.lists(st.tuples(st.integers(1, 300), st.integers(0, 40)), min_size=1, max_size=8).map(
    lambda items: [Recipient(Handle(i + 1), w, c) for i, (w, c) in enumerate(items)]
)


@given(slots=st.integers(0, 200), seats=seats_of)
def test_shares_add_up_and_keep_capacities(slots, seats):
    result = fair_shares(slots, seats)
    room = sum(seat.capacity or slots for seat in seats)
    assert sum(result.values()) == min(slots, room)
    assert all(not s.capacity or result[s.handle] <= s.capacity for s in seats)


@given(vacant=st.integers(0, 100), seats=seats_of, owned=st.lists(st.integers(0, 30), max_size=8))
def test_every_vacant_slot_finds_an_owner_while_there_is_room(vacant, seats, owned):
    counts = {s.handle: min(n, s.capacity or n) for s, n in zip(seats, owned, strict=False)}
    slots = [SlotIndex(i) for i in range(vacant)]
    given_to = spread(slots, counts, seats)
    room = sum((s.capacity - counts.get(s.handle, 0)) if s.capacity else vacant for s in seats)
    assert len(given_to) == min(vacant, room)
    for seat in seats:
        total = counts.get(seat.handle, 0) + list(given_to.values()).count(seat.handle)
        assert not seat.capacity or total <= seat.capacity


@given(seats=seats_of, owned=st.lists(st.integers(0, 30), min_size=8, max_size=8))
def test_moving_the_surplus_once_is_enough(seats, owned):
    slot = iter(range(1000))
    slots_of = {
        s.handle: [SlotIndex(next(slot)) for _ in range(min(n, s.capacity or n))]
        for s, n in zip(seats, owned, strict=False)
    }
    for moved, to in rebalance(slots_of, seats):
        giver = next(h for h, slots in slots_of.items() if moved in slots)
        assert giver != to
        slots_of[giver].remove(moved)
        slots_of[to].append(moved)
    assert rebalance(slots_of, seats) == []
