"""Groups with many slots: shared out over all members, moved as little as possible."""

from collections import Counter

from coord.core.commands import AskedRelease, AskRelease, PutGroup, SetDrain, Transfer
from coord.core.ids import MemberId, SlotIndex
from coord.core.planning.moves import MOVES_AT_ONCE
from coord.core.state import Cause, GroupSpec


def shared(rules, slots=12, members="abc", **spec):
    rules.create(slots=slots, **spec)
    for member in members:
        rules.join(member)
    rules.act()
    return rules


def settle(rules, members):
    """Live owners release whatever they are asked for, until nothing is asked any more."""
    for _ in range(50):
        rules.act()
        asked = [
            (slot, rules.primary(slot))
            for slot, state in enumerate(rules.state.groups[rules.group].slots)
            if state.release is not None
        ]
        if not asked:
            return
        for slot, owner in asked:
            rules.release(owner, slot)
    raise AssertionError("slots are moved round and round")


def test_slots_are_shared_out_evenly(rules):
    shared(rules)
    assert Counter(rules.owners()) == {"a": 4, "b": 4, "c": 4}


def test_a_dead_members_slots_go_to_all_survivors_in_one_entry(rules):
    shared(rules)
    entries = len(rules.log)
    rules.pass_ms(1100, beating=["b", "c"])
    moved = [c for c in rules.log[entries:] if isinstance(c, Transfer) and c.grants]
    assert len(moved) == 1
    assert Counter(rules.owners()) == {"b": 6, "c": 6}


def test_a_new_member_gets_its_share_with_the_least_movement(rules):
    shared(rules)
    before = rules.owners()
    rules.join("d")
    settle(rules, "abcd")
    after = rules.owners()
    assert Counter(after) == dict.fromkeys("abcd", 3)
    assert sum(old != new for old, new in zip(before, after, strict=True)) == 3


def test_weights_and_capacities_are_kept(rules):
    rules.create(slots=12)
    rules.join("a", weight=200)
    rules.join("b", weight=100)
    rules.join("c", weight=100, capacity=1)
    rules.act()
    counts = Counter(rules.owners())
    assert counts["c"] == 1
    assert counts["a"] > counts["b"]
    assert sum(counts.values()) == 12


def test_only_so_many_slots_move_between_live_members_at_a_time(rules):
    shared(rules, members="a", max_moves=2)
    rules.join("b")
    rules.act()
    asked = [s for s in rules.state.groups[rules.group].slots if s.release]
    assert len(asked) == 2
    settle(rules, "ab")
    assert Counter(rules.owners()) == {"a": 6, "b": 6}


def test_slots_leave_a_failed_member(rules):
    shared(rules)
    rules.report("a", health=2, detail="broken")
    settle(rules, "abc")
    assert Counter(rules.owners()) == {"b": 6, "c": 6}


def test_slots_that_are_taken_away_under_load_are_released_first(rules):
    shared(rules)
    terms = [slot.term for slot in rules.state.groups[rules.group].slots]
    fewer = GroupSpec(slots=5)
    change = PutGroup(request_id="fewer", name=rules.group, spec=fewer, generation=1)
    assert not rules.ask(change).error
    rules.act()
    assert len(rules.owners()) == 12, "nobody loses a slot that it may be working under"
    assert all(slot.release for slot in rules.state.groups[rules.group].slots[5:])
    more = PutGroup(request_id="late", name=rules.group, spec=GroupSpec(slots=20), generation=1)
    assert rules.ask(more).error == "Conflict", "another operator read the group before"
    settle(rules, "abc")
    assert len(rules.owners()) == 5
    assert "" not in rules.owners()
    again = PutGroup(request_id="more", name=rules.group, spec=GroupSpec(slots=12), generation=2)
    rules.do(again)
    settle(rules, "abc")
    now = [slot.term for slot in rules.state.groups[rules.group].slots]
    assert min(now[5:]) > max(terms), "a slot that comes back has terms that it never had"


def test_a_member_with_thousands_of_slots_is_asked_for_some_at_a_time(rules):
    shared(rules, slots=3 * MOVES_AT_ONCE, members="a")
    rules.join("b")
    rules.do(SetDrain(request_id="d", group=rules.group, member=MemberId("a"), reason="old"))
    for _ in range(3):
        rules.act()
        slots = rules.state.groups[rules.group].slots
        asked = [place for place, slot in enumerate(slots) if slot.release]
        assert len(asked) == MOVES_AT_ONCE
        for slot in asked:
            rules.release("a", slot)
    rules.act()
    assert set(rules.owners()) == {"b"}


def test_a_round_decided_while_another_is_under_way_does_not_exceed_the_bound(rules):
    """Two leaders, or one that decided twice: the log keeps the bound, whoever asks."""
    shared(rules, members="a", max_moves=2)
    slots = rules.state.groups[rules.group].slots

    def ask(*places):
        asked = tuple(
            AskedRelease(group=rules.group, slot=SlotIndex(place), term=slots[place].term)
            for place in places
        )
        rules.do(AskRelease(asked=asked, cause=Cause.REBALANCED))

    ask(0, 1)
    ask(2, 3)
    moving = [
        place for place, slot in enumerate(rules.state.groups[rules.group].slots) if slot.release
    ]
    assert moving == [0, 1]
