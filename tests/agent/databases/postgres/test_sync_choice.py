"""With `synchronous_count`: which standbys are chosen, and that no change of them is unsafe."""

import random
from dataclasses import replace

import pytest

from coord.agent.databases.postgres.synchronous import sync_standbys
from coord.agent.databases.postgres.synchronous.sync_choice import HOLD_MS, SyncChoice
from coord.agent.databases.postgres.synchronous.sync_standbys import (
    SetPromotable,
    SyncStandbys,
    WaitFor,
)
from coord.agent.databases.settings import SynchronousMode
from coord.client.records import MemberStatus

CYCLE_MS = 500


class Group:
    """A primary `a` with a client that always writes. Every step is followed by a check."""

    def __init__(self, standbys="bc", count=1, mode=SynchronousMode.STRICT, rules=SyncStandbys):
        self.now = self.position = self.acknowledged = 0
        self.flushed = dict.fromkeys(standbys, 0)
        self.delays = dict.fromkeys(standbys, 1)
        self.members = {m: MemberStatus(member=m, role="standby", state="live") for m in standbys}
        self.frozen, self.down = set(), set()
        self.offline = False
        self.listed = ("a",)
        self.server = [(0, ())]
        """Since when each list has been configured. A WAL sender may still use an earlier one."""
        self.changes = 0
        self.rng = None
        self.mode, self.rules = mode, rules
        self.start_agent(count)

    def start_agent(self, count):
        self.sync = self.rules("a", self.mode, SyncChoice(count))
        self.sync.begin(self.sync.inherit(self.now, self.listed), runs=True)

    def set(self, member, **fields):
        self.members[member] = replace(self.members[member], **fields)

    @property
    def awaited(self):
        return self.server[-1][1]

    def write(self):
        self.position += 1
        for one in self.flushed.keys() - self.frozen - self.down:
            if self.rng is None or self.rng.random() < 0.7:
                self.flushed[one] = self.position
        recent = [names for at, names in self.server if self.now - at < sync_standbys.SETTLE_MS]
        for names in [names for _, names in self.server[-len(recent) - 1 :]]:
            alone = self.position if self.mode == SynchronousMode.ON else 0
            confirmed = min((self.flushed[one] for one in names), default=alone)
            self.acknowledged = max(self.acknowledged, confirmed)
        for one in self.listed[1:]:
            assert self.flushed[one] >= self.acknowledged, f"{one} lacks a commit"

    def run(self, ms):
        for _ in range(0, ms, CYCLE_MS):
            self.now += CYCLE_MS
            self.write()
            self.sync.choice.set_members(self.members.values())
            self.sync.choice.add_sample(self.now, dict(self.delays))
            self.cycle()
        return "".join(sorted(self.listed[1:]))

    def cycle(self):
        sync, position = self.sync, self.position
        streaming = {one: at for one, at in self.flushed.items() if one not in self.down}
        while step := sync.next(self.now, position, streaming, frozen=self.offline):
            if isinstance(step, SetPromotable) and self.offline:
                return
            sync.tried(step)
            failure = self.rng.random() if self.rng else 1
            if failure < 0.05:
                return
            if isinstance(step, SetPromotable):
                self.listed, self.changes = step.members, self.changes + 1
            else:
                self.server = [*self.server[-5:], (self.now, step.members)]
            self.write()
            if failure < 0.1:  # It took effect, but the agent does not know.
                return
            sync.done(step)


def settled(*arguments, **options):
    group = Group(*arguments, **options)
    group.run(2000)
    group.changes = 0
    return group


@pytest.mark.parametrize("mode", [SynchronousMode.ON, SynchronousMode.STRICT])
@pytest.mark.parametrize("fault", ["frozen", "down"])
def test_a_lost_standby_is_replaced_and_does_not_come_back(mode, fault):
    group = settled(mode=mode)
    assert group.awaited == ("b",)
    getattr(group, fault).add("b")
    assert (group.run(2500), group.awaited) == ("c", ("c",))
    getattr(group, fault).clear()
    assert (group.run(600_000), group.changes) == ("c", 2)


def test_a_slow_standby_is_replaced_once():
    group = settled()
    group.delays["b"] = 200
    assert group.run(1500) == "b"
    assert group.run(2000) == "c"
    assert (group.run(600_000), group.changes) == ("c", 2)
    group.delays = {"b": 1, "c": 200}
    assert group.run(3500) == "b"


def test_standbys_that_are_slow_by_turns_or_together_stay():
    group = settled()
    for delays in [{"b": 300, "c": 1}, {"b": 1, "c": 300}, {"b": 400, "c": 300}] * 50:
        group.delays = delays
        group.run(1000)
    assert group.changes == 0


@pytest.mark.parametrize(
    "obstacle", [{"nofailover": True}, {"drained": "repair"}, {"state": "lost"}, {"unfit": "x"}]
)
def test_a_standby_that_cannot_take_over_is_only_the_last_resort(obstacle):
    group = settled()
    group.set("b", **obstacle)
    assert group.run(HOLD_MS[0] + 2000) == "c"
    group.delays["c"] = 500
    assert group.run(60_000) == "c"
    group.down.add("c")
    assert group.run(2000) == "b"


def test_a_preferred_standby_waits_longer_after_each_fault_and_while_it_is_slow():
    group = settled()
    group.set("b", preference=1)
    group.set("c", preference=2)
    for hold_ms in HOLD_MS:
        assert group.run(hold_ms - CYCLE_MS) == "b"
        assert group.run(3000) == "c"
        group.down.add("c")
        assert group.run(2000) == "b"
        group.down.clear()
    group.delays["c"] = 500
    assert group.run(3_600_000) == "b"


def test_the_lists_are_not_settled_while_a_preferred_standby_is_in_its_hold():
    """The hold would not end during a rest."""
    group, found = settled(), []
    for preference, ms in ((0, CYCLE_MS), (2, CYCLE_MS), (2, HOLD_MS[0] + 2000)):
        group.set("b", preference=1)
        group.set("c", preference=preference)
        group.run(ms)
        found.append(group.sync.is_settled(group.position, group.flushed))
    assert (found, group.awaited) == ([True, False, True], ("c",))


def test_the_target_of_a_switchover_is_added_for_as_long_as_it_is_one():
    group = settled()
    group.set("c", switchover_target=True)
    assert group.run(2000) == "bc"
    group.set("c", switchover_target=False)
    assert (group.run(500), group.awaited) == ("b", ("b",))


def test_without_nodes_commits_wait_only_for_the_recorded_standby():
    group = settled()
    group.offline, group.delays["b"] = True, 500
    assert (group.run(10_000), group.awaited) == ("b", ("b",))
    group.down.add("b")
    group.run(5000)
    group.down.clear()
    assert (group.run(500), group.awaited) == ("b", ("b",))


def test_the_count_is_met_as_far_as_there_are_standbys():
    group = settled("bcd", 2)
    group.down.add("b")
    assert group.run(2500) == "cd"
    group.down.add("c")
    assert (group.run(2000), group.awaited) == ("d", ("d",))
    group.down.clear()
    assert len(group.run(2000)) == 2


def run_random_faults(rules):
    for seed in range(40):
        rng = random.Random(seed)
        mode = rng.choice([SynchronousMode.ON, SynchronousMode.STRICT])
        group = Group(rng.choice(["bc", "bcd"]), rng.choice([1, 2]), mode, rules)
        group.rng = rng
        for _ in range(60):
            one = rng.choice(sorted(group.flushed))
            group.frozen = {one} if rng.random() < 0.2 else set()
            group.down = {m for m in sorted(group.flushed) if rng.random() < 0.1}
            group.delays[one] = rng.choice([1, 500])
            group.set(one, preference=rng.randrange(3), switchover_target=rng.random() < 0.1)
            group.offline = rng.random() < 0.1
            if rng.random() < 0.1:
                group.start_agent(rng.choice([1, 2]))
            group.run(rng.randrange(500, 5000))


@pytest.mark.slow
def test_every_promotable_standby_has_every_acknowledged_commit_at_every_step():
    run_random_faults(SyncStandbys)


class StopsWaitingFirst(SyncStandbys):
    def next(self, *arguments, **options):
        step = super().next(*arguments, **options)
        if isinstance(step, SetPromotable) and not self._pending:
            removed = set(self.promotable) - set(step.members)
            if removed & set(self.awaited):
                return WaitFor(tuple(one for one in self.awaited if one not in removed))
        return step


class ListsBeforeCatchingUp(SyncStandbys):
    def _admit(self, now, position, streaming):
        return super()._admit(now, 0, streaming)


class ListsBeforeWaiting(SyncStandbys):
    def next(self, *arguments, **options):
        step = super().next(*arguments, **options)
        if isinstance(step, WaitFor) and not set(step.members) <= set(self.promotable):
            return SetPromotable(tuple(dict.fromkeys((*self.promotable, *step.members))))
        return step


@pytest.mark.parametrize("rules", [StopsWaitingFirst, ListsBeforeCatchingUp, ListsBeforeWaiting])
def test_a_wrong_order_of_steps_is_noticed(rules):
    with pytest.raises(AssertionError, match="lacks a commit"):
        run_random_faults(rules)
