"""Groups leave a drained zone one at a time, each after the previous one has taken over."""

from coord.core.commands import Release, Renew, SetDrain, Taken, Transfer
from coord.core.ids import GroupName, MemberId, SlotIndex, Term
from coord.core.planning.drain_order import TIMEOUT_MS

GROUPS = ("g1", "g2", "g3")


def drain_zone(cluster):
    """Three groups with their primaries in zone z1, which is drained."""
    for name in GROUPS:
        cluster.create(name)
        for member, zone in (("a", "z1"), ("b", "z2")):
            cluster.request(cluster.opening(member, group=GroupName(name), zone=zone))
            cluster.run_planner()
    cluster.apply(SetDrain(request_id="d", place="zone:z1", reason="power"))
    cluster.run_planner()
    return cluster


def releasing(cluster):
    """The groups whose primary was asked to release."""
    return [name for name in GROUPS if cluster.state.groups[name].slots[0].release]


def owner(cluster, name):
    return cluster.state.owner_of(GroupName(name))


def leave(cluster, name):
    """The old owner releases the slot. The new one has not confirmed yet."""
    slot, old = cluster.state.groups[name].slots[0], owner(cluster, name)
    release = Release(handle=old.handle, slot=SlotIndex(0), term=slot.term)
    cluster.apply(cluster.planner.complete(cluster.view, Transfer(releases=(release,))))
    cluster.run_planner()


def take_over(cluster, name):
    term = Term(cluster.state.groups[name].slots[0].term)
    taken = Taken(handle=owner(cluster, name).handle, slot=SlotIndex(0), term=term, delay_ms=9)
    cluster.apply(Renew(taken=(taken,)))
    cluster.run_planner()


def test_the_next_group_moves_when_the_new_owner_confirms(cluster):
    drain_zone(cluster)
    for name in GROUPS:
        assert releasing(cluster) == [name]
        leave(cluster, name)
        assert releasing(cluster) == []
        assert owner(cluster, name).member == MemberId("b")
        take_over(cluster, name)
    assert releasing(cluster) == []


def test_the_next_group_moves_after_a_timeout_without_confirmation(cluster):
    drain_zone(cluster)
    leave(cluster, "g1")
    for session in list(cluster.state.sessions.values()):
        cluster.leases.renewed([session.handle], session.opened_index, cluster.leases.now_ms)
    for _ in range(0, TIMEOUT_MS + 1100, 100):
        cluster.clock_ms += 100
        cluster.leases.read(cluster.clock_ms)
        handles = tuple(int(handle) for handle in cluster.state.sessions)
        cluster.apply(Renew(handles=handles, sequences=(cluster.index,) * len(handles)))
        cluster.run_planner()
    assert releasing(cluster) == ["g2"]


def test_a_drained_member_does_not_wait_in_the_queue(cluster):
    drain_zone(cluster)
    drain = SetDrain(request_id="m", group=GroupName("g3"), member=MemberId("a"))
    cluster.apply(drain)
    cluster.run_planner()
    assert releasing(cluster) == ["g1", "g3"]
