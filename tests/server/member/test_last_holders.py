"""What a node can tell a lock that takes its slot again, however its steps divide the log."""

import random

import pytest

from coord.core.commands import Ending, RaiseLevel, Transfer
from coord.core.levels import FEATURE_LEVEL
from coord.core.state import Cause, LockMode
from coord.server.member.last_holders import RETAKING, LastHolders
from tests.support.core.harness import Harness


class Node(Harness):
    def __init__(self, slots):
        """With 0 slots, the group is temporary."""
        super().__init__()
        self.apply(RaiseLevel(level=FEATURE_LEVEL))
        if slots:
            self.create(slots=slots)
        self.holders, self.events = LastHolders(self.state), []

    def take(self, member, incarnation=""):
        opening = self.opening(member, lock=LockMode.WAIT, create=True, incarnation=incarnation)
        self.events += self.apply(opening)

    def end(self, member, cause):
        handle = self.session(member).handle
        ending = Ending(handle=handle, cause=cause, renewed_index=self.state.renewed[handle][0])
        self.events += self.apply(Transfer(endings=(ending,)))
        assert handle not in self.state.sessions

    def step(self):
        self.holders.follow(self.state, self.events)
        self.events = []

    def previous(self, slot=0):
        return self.holders.previous_term(self.group, slot, self.term(slot))


@pytest.mark.parametrize("slots", [0, 1])
def test_a_session_that_only_retakes_is_no_other_holder(slots):
    node = Node(slots)
    node.take("a")
    node.step()
    node.end("a", Cause.EXPIRED)
    node.take("b", RETAKING)
    node.end("b", Cause.CLOSED)
    node.take("c", RETAKING)
    node.step()
    assert (node.previous(), node.term()) == (1, 3)


@pytest.mark.parametrize("slots", [0, 1, 3])
def test_no_holder_is_overlooked_within_a_step_or_a_snapshot(slots):
    node, rng, used, answers = Node(slots), random.Random(slots), {}, 0
    for number in range(1000):
        live = [session.member for session in node.state.sessions.values()]
        if len(live) > rng.randint(0, slots + 1):
            node.end(rng.choice(live), rng.choice([Cause.EXPIRED, Cause.CLOSED]))
        else:
            node.take(f"m{number}", rng.choice(["", RETAKING]))
        owners = node.owners() if node.group in node.state.groups else []
        for slot, owner in enumerate(owners):
            if owner and not node.session(owner).incarnation:
                used[slot] = node.term(slot)
        if rng.random() < 0.05:
            node.state, node.events = node.state.copy(), []
        if rng.random() < 0.4:
            node.step()
            for slot in range(len(owners)):
                assert not 0 < node.previous(slot) < used.get(slot, 0)
                answers += bool(node.previous(slot))
    assert answers > 10
