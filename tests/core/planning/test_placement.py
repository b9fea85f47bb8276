"""Properties of slot placement for any members, weights and capacities."""

from hypothesis import given
from hypothesis import strategies as st

from coord.core.ids import Handle, SlotIndex
from coord.core.planning.placement import Recipient, fair_shares, rebalance, spread

recipient_lists = st.lists(
    st.tuples(st.integers(1, 300), st.integers(0, 40)), min_size=1, max_size=8
).map(lambda items: [Recipient(Handle(i + 1), w, c) for i, (w, c) in enumerate(items)])


@given(slots=st.integers(0, 200), recipients=recipient_lists)
def test_shares_add_up_and_keep_capacities(slots, recipients):
    result = fair_shares(slots, recipients)
    spare = sum(member.capacity or slots for member in recipients)
    assert sum(result.values()) == min(slots, spare)
    assert all(not s.capacity or result[s.handle] <= s.capacity for s in recipients)


@given(
    vacant=st.integers(0, 100),
    recipients=recipient_lists,
    owned=st.lists(st.integers(0, 30), max_size=8),
)
def test_every_vacant_slot_is_assigned_while_there_is_capacity(vacant, recipients, owned):
    counts = {s.handle: min(n, s.capacity or n) for s, n in zip(recipients, owned, strict=False)}
    slots = [SlotIndex(i) for i in range(vacant)]
    given_to = spread(slots, counts, recipients)
    spare = sum(
        (s.capacity - counts.get(s.handle, 0)) if s.capacity else vacant for s in recipients
    )
    assert len(given_to) == min(vacant, spare)
    for member in recipients:
        total = counts.get(member.handle, 0) + list(given_to.values()).count(member.handle)
        assert not member.capacity or total <= member.capacity


@given(recipients=recipient_lists, owned=st.lists(st.integers(0, 30), min_size=8, max_size=8))
def test_moving_the_surplus_once_is_enough(recipients, owned):
    slot = iter(range(1000))
    slots_of = {
        s.handle: [SlotIndex(next(slot)) for _ in range(min(n, s.capacity or n))]
        for s, n in zip(recipients, owned, strict=False)
    }
    for moved, to in rebalance(slots_of, recipients):
        source = next(h for h, slots in slots_of.items() if moved in slots)
        assert source != to
        slots_of[source].remove(moved)
        slots_of[to].append(moved)
    assert rebalance(slots_of, recipients) == []


def test_a_member_above_its_capacity_gives_up_even_a_single_slot():
    recipients = [Recipient(Handle(1), 100, 1), Recipient(Handle(2), 100, 0)]
    assert rebalance({1: [0, 1], 2: [2]}, recipients) == [(1, 2)]
