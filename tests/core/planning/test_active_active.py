"""Groups with many slots: they are distributed over all members with as few moves as possible."""

from collections import Counter

from coord.core.commands import AskedRelease, AskRelease, PutGroup, SetDrain, Transfer
from coord.core.ids import MemberId, SlotIndex
from coord.core.planning.moves import MOVES_AT_ONCE
from coord.core.state import Cause, GroupSpec


def create_group(cluster, slots=12, members="abc", **spec):
    cluster.create(slots=slots, **spec)
    for member in members:
        cluster.join(member)
    cluster.run_planner()
    return cluster


def settle(cluster, members):
    """Releases every requested slot until the planner requests no more."""
    for _ in range(50):
        cluster.run_planner()
        requested = [
            (slot, cluster.primary(slot))
            for slot, state in enumerate(cluster.state.groups[cluster.group].slots)
            if state.release is not None
        ]
        if not requested:
            return
        for slot, owner in requested:
            cluster.release(owner, slot)
    raise AssertionError("rebalancing does not converge")


def test_slots_are_distributed_evenly(cluster):
    create_group(cluster)
    assert Counter(cluster.owners()) == {"a": 4, "b": 4, "c": 4}


def test_a_dead_members_slots_go_to_all_survivors_in_one_entry(cluster):
    create_group(cluster)
    entries = len(cluster.log)
    cluster.advance_ms(1100, alive=["b", "c"])
    moved = [c for c in cluster.log[entries:] if isinstance(c, Transfer) and c.grants]
    assert len(moved) == 1
    assert Counter(cluster.owners()) == {"b": 6, "c": 6}


def test_a_new_member_gets_its_share_with_the_least_movement(cluster):
    create_group(cluster)
    before = cluster.owners()
    cluster.join("d")
    settle(cluster, "abcd")
    after = cluster.owners()
    assert Counter(after) == dict.fromkeys("abcd", 3)
    assert sum(old != new for old, new in zip(before, after, strict=True)) == 3


def test_members_that_are_all_in_their_starting_grace_share_the_slots(cluster):
    create_group(cluster, slots=4, members="a", start_grace_ms=60_000)
    cluster.join("b")
    cluster.run_planner()
    slots = cluster.state.groups[cluster.group].slots
    assert {slot.release.to for slot in slots if slot.release} == {"b"}
    settle(cluster, "ab")
    assert Counter(cluster.owners()) == {"a": 2, "b": 2}


def test_weights_and_capacities_are_respected(cluster):
    cluster.create(slots=12)
    cluster.join("a", weight=200)
    cluster.join("b", weight=100)
    cluster.join("c", weight=100, capacity=1)
    cluster.run_planner()
    counts = Counter(cluster.owners())
    assert counts["c"] == 1
    assert counts["a"] > counts["b"]
    assert sum(counts.values()) == 12


def test_max_moves_limits_concurrent_moves(cluster):
    create_group(cluster, members="a", max_moves=2)
    cluster.join("b")
    cluster.run_planner()
    requested = [s for s in cluster.state.groups[cluster.group].slots if s.release]
    assert len(requested) == 2
    settle(cluster, "ab")
    assert Counter(cluster.owners()) == {"a": 6, "b": 6}


def test_slots_leave_a_failed_member(cluster):
    create_group(cluster)
    cluster.report("a", health=2, detail="broken")
    settle(cluster, "abc")
    assert Counter(cluster.owners()) == {"b": 6, "c": 6}
    assert cluster.state.history[cluster.group][-1].evidence == "a reports itself failed: broken"


def test_removed_slots_are_released_first(cluster):
    create_group(cluster)
    terms = [slot.term for slot in cluster.state.groups[cluster.group].slots]
    fewer = GroupSpec(slots=5)
    change = PutGroup(request_id="fewer", name=cluster.group, spec=fewer, generation=1)
    assert not cluster.request(change).error
    cluster.run_planner()
    assert len(cluster.owners()) == 12, "an owner keeps a slot until it releases it"
    assert all(slot.release for slot in cluster.state.groups[cluster.group].slots[5:])
    more = PutGroup(request_id="late", name=cluster.group, spec=GroupSpec(slots=20), generation=1)
    assert cluster.request(more).error == "Conflict", "the generation is stale"
    settle(cluster, "abc")
    assert len(cluster.owners()) == 5
    assert "" not in cluster.owners()
    again = PutGroup(request_id="more", name=cluster.group, spec=GroupSpec(slots=12), generation=2)
    cluster.apply(again)
    settle(cluster, "abc")
    now = [slot.term for slot in cluster.state.groups[cluster.group].slots]
    assert min(now[5:]) > max(terms), "a re-added slot gets new terms"


def test_large_drains_are_requested_in_batches(cluster):
    create_group(cluster, slots=3 * MOVES_AT_ONCE, members="a")
    cluster.join("b")
    cluster.apply(SetDrain(request_id="d", group=cluster.group, member=MemberId("a"), reason="old"))
    for _ in range(3):
        cluster.run_planner()
        slots = cluster.state.groups[cluster.group].slots
        requested = [index for index, slot in enumerate(slots) if slot.release]
        assert len(requested) == MOVES_AT_ONCE
        for slot in requested:
            cluster.release("a", slot)
    cluster.run_planner()
    assert set(cluster.owners()) == {"b"}


def test_concurrent_rebalances_do_not_exceed_max_moves(cluster):
    """Apply enforces max_moves, even if two leaders decide or one decides twice."""
    create_group(cluster, members="a", max_moves=2)
    slots = cluster.state.groups[cluster.group].slots

    def request_release(*indexes):
        requested = tuple(
            AskedRelease(group=cluster.group, slot=SlotIndex(index), term=slots[index].term)
            for index in indexes
        )
        cluster.apply(AskRelease(asked=requested, cause=Cause.REBALANCED))

    request_release(0, 1)
    request_release(2, 3)
    moving = [
        index
        for index, slot in enumerate(cluster.state.groups[cluster.group].slots)
        if slot.release
    ]
    assert moving == [0, 1]
