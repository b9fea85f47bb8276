"""A drain of many groups checks only a few of those that wait, and still loses no time."""

from itertools import pairwise

import pytest

from coord.core.commands import (
    DeleteGroup,
    Ending,
    InitCluster,
    Release,
    Renew,
    SetDrain,
    Taken,
    Transfer,
)
from coord.core.planning import moves
from coord.core.planning.drain_order import POLL_MS, POLLED_MAX, TIMEOUT_MS
from coord.core.state import Cause, Group, GroupSpec, Settings

pytestmark = pytest.mark.slow

NAMES = [f"g{number:03}" for number in range(8 * POLLED_MAX)]


@pytest.fixture
def draining(cluster, monkeypatch):
    """The harness, in which the first group has been asked to release."""
    monkeypatch.setattr("coord.core.invariants.check", lambda state: [])
    monkeypatch.setattr("tests.support.core.harness.check_step", lambda before, after: [])
    groups = tuple(Group(name=name, spec=GroupSpec(lease_ms=60_000)) for name in NAMES)
    cluster.apply(InitCluster(settings=Settings(), groups=groups))
    for zone in "ab":
        for name in NAMES:
            cluster.request(cluster.opening(zone, group=name, zone=zone))
        run(cluster, 0)
    cluster.apply(SetDrain(request_id="d", place="zone:a"))
    run(cluster, 0)
    assert releasing(cluster) == NAMES[:1]
    return cluster


def run(cluster, for_ms):
    for step_ms in (0, *[100] * (for_ms // 100)):
        cluster.clock_ms += step_ms
        cluster.leases.read(cluster.clock_ms)
        while (due_ms := cluster.planner.next_due_ms()) is not None and due_ms <= cluster.clock_ms:
            cluster.run_planner()


def releasing(cluster):
    return [name for name in NAMES if cluster.state.groups[name].slots[0].release]


def hand_over(cluster, name, *, confirm):
    slot = cluster.state.groups[name].slots[0]
    release = Release(handle=slot.owner, slot=0, term=slot.term)
    cluster.apply(cluster.planner.complete(cluster.view, Transfer(releases=(release,))))
    if confirm:
        slot = cluster.state.groups[name].slots[0]
        cluster.apply(Renew(taken=(Taken(handle=slot.owner, slot=0, term=slot.term, delay_ms=9),)))
    run(cluster, 0)


def test_waiting_groups_are_not_all_checked_every_second(draining, monkeypatch):
    run(draining, 8 * POLL_MS)  # Those that came first have seen a short queue.
    checked, plan_move = [], moves.plan_move
    monkeypatch.setattr(moves, "plan_move", lambda *a: checked.append(a) or plan_move(*a))
    run(draining, 8 * POLL_MS)
    assert 0 < len(checked) <= 8 * (POLLED_MAX + 2)


def test_groups_follow_in_order_after_a_timeout(draining):
    for current, following in pairwise(NAMES[:4]):
        hand_over(draining, current, confirm=False)
        run(draining, TIMEOUT_MS + POLL_MS)
        assert releasing(draining) == [following]


def test_groups_that_can_no_longer_move_hold_up_no_others(draining):
    standbys = (draining.state.session_of(name, "b").handle for name in NAMES[1:-1])
    endings = tuple(Ending(handle=handle, cause=Cause.CLOSED) for handle in standbys)
    draining.apply(Transfer(endings=endings))
    run(draining, 0)
    hand_over(draining, NAMES[0], confirm=True)
    assert releasing(draining) == NAMES[-1:]


def test_deleted_groups_hold_up_no_others(draining):
    deleted = NAMES[2:4]
    for name in deleted:
        draining.apply(DeleteGroup(request_id=f"delete {name}", name=name))
        handles = [draining.state.session_of(name, member).handle for member in "ab"]
        endings = tuple(Ending(handle=handle, cause=Cause.CLOSED) for handle in handles)
        draining.apply(Transfer(endings=endings))
        assert name not in draining.state.groups
    run(draining, 0)
    for name in NAMES[:2]:
        hand_over(draining, name, confirm=True)
    assert draining.state.groups[NAMES[4]].slots[0].release
