"""A drained zone is left by one group after the other, each seen to work before the next goes."""

from coord.core.commands import Release, Renew, SetDrain, Taken, Transfer
from coord.core.ids import GroupName, MemberId, SlotIndex, Term
from coord.core.planning.drain_order import TIMEOUT_MS

GROUPS = ("g1", "g2", "g3")


def drained(rules):
    """Three groups with their primaries in zone z1, which is drained."""
    for name in GROUPS:
        rules.create(name)
        for member, zone in (("a", "z1"), ("b", "z2")):
            rules.ask(rules.opening(member, group=GroupName(name), zone=zone))
            rules.act()
    rules.do(SetDrain(request_id="d", place="zone:z1", reason="power"))
    rules.act()
    return rules


def asked(rules):
    """The groups whose primary was asked to leave."""
    return [name for name in GROUPS if rules.state.groups[name].slots[0].release]


def owner(rules, name):
    return rules.state.owner_of(GroupName(name))


def leave(rules, name):
    """The old owner releases; the new one does not say yet that it took over."""
    slot, old = rules.state.groups[name].slots[0], owner(rules, name)
    release = Release(handle=old.handle, slot=SlotIndex(0), term=slot.term)
    rules.do(rules.planner.complete(rules.view, Transfer(releases=(release,))))
    rules.act()


def take_over(rules, name):
    term = Term(rules.state.groups[name].slots[0].term)
    taken = Taken(handle=owner(rules, name).handle, slot=SlotIndex(0), term=term, delay_ms=9)
    rules.do(Renew(taken=(taken,)))
    rules.act()


def test_the_next_group_leaves_when_the_last_ones_new_owner_has_taken_over(rules):
    drained(rules)
    for name in GROUPS:
        assert asked(rules) == [name]
        leave(rules, name)
        assert asked(rules) == []
        assert owner(rules, name).member == MemberId("b")
        take_over(rules, name)
    assert asked(rules) == []


def test_a_new_owner_that_never_says_so_holds_nobody_up_for_ever(rules):
    drained(rules)
    leave(rules, "g1")
    for session in list(rules.state.sessions.values()):
        rules.leases.renewed([session.handle], session.opened_index, rules.leases.now_ms)
    for _ in range(0, TIMEOUT_MS + 1100, 100):
        rules.clock_ms += 100
        rules.leases.read(rules.clock_ms)
        handles = tuple(int(handle) for handle in rules.state.sessions)
        rules.do(Renew(handles=handles, sequences=(rules.index,) * len(handles)))
        rules.act()
    assert asked(rules) == ["g2"]


def test_one_member_alone_is_drained_at_once(rules):
    drained(rules)
    drain = SetDrain(request_id="m", group=GroupName("g3"), member=MemberId("a"))
    rules.do(drain)
    rules.act()
    assert asked(rules) == ["g1", "g3"]
