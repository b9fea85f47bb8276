"""Quorum commit: the record stays true through all changes, and suffices for a successor."""

import copy
from functools import partial
from itertools import combinations, product

import pytest

from coord.agent.databases.lineage import rules as lineage
from coord.agent.databases.lineage.rules import (
    Acks,
    LineageRecord,
    PromotionCandidate,
    PromotionStep,
)
from coord.agent.databases.postgres.synchronous.quorum import QuorumStandbys
from coord.agent.databases.postgres.synchronous.sync_standbys import (
    SETTLE_MS,
    SyncStandbys,
    WaitFor,
)
from coord.agent.databases.replication.history import History
from coord.agent.databases.settings import SynchronousMode

STRICT, TICK_MS = SynchronousMode.STRICT, 1001


def subsets(names):
    return [frozenset(one) for size in range(len(names) + 1) for one in combinations(names, size)]


class World:
    """Primary a. Each commit reaches as few standbys as its WAL senders' lists allow."""

    def __init__(self, mode):
        self.sync = QuorumStandbys("a", mode)
        self.sync.begin(("a",))
        self.lists = {WaitFor(())}
        """The server's list, and the former ones that a sender may still have."""
        self.earlier, self.recent = {frozenset()}, set()
        """Who may hold a commit from before the position that the agent waits for, or after."""

    def key(self):
        sync = self.sync
        timers = sync._applied_ms is None, sync._target is None
        lists = sync.promotable, sync.slack, sync.awaited, sync.awaited_slack, sync.applied
        return sync.count, lists, timers, *map(frozenset, (self.lists, self.earlier, self.recent))

    def after(self, count, connected, caught_up):
        """One step of the agent. Another count means that a reloaded agent takes over first."""
        world = copy.copy(self)
        sync = world.sync = copy.copy(self.sync)
        sync._seen_ms, sync._advanced = {}, {}
        if count != sync.count:
            sync = world.sync = QuorumStandbys("a", sync.synchronous_mode, count=count)
            sync.begin(sync.inherit(-TICK_MS, self.sync.promotable, self.sync.slack), runs=True)
        if sync._applied_ms is not None:
            sync._applied_ms, world.lists = -TICK_MS, {WaitFor(sync.awaited, sync.awaited_slack)}
        if sync._target is None:
            world.earlier, world.recent = self.earlier | self.recent, set()
        world.earlier = fewest({holders | caught_up for holders in world.earlier})
        if step := sync.next(0, 9, {one: 9 * (one in caught_up) for one in connected}):
            sync.done(step)
            if isinstance(step, WaitFor):
                world.lists = {mix(world.lists | {step}, sync.synchronous_mode)}
        (current,) = world.lists
        if current.members or sync.synchronous_mode != STRICT:
            quorums = combinations(current.members, len(current.members) - current.slack)
            world.recent = fewest(world.recent | set(map(frozenset, quorums)))
        return world


def fewest(sets):
    return {one for one in sets if not any(other < one for other in sets)}


def mix(lists, mode):
    """A sender applies its own count to all senders that are on their own lists (syncrep.c)."""
    names = tuple(sorted({name for one in lists for name in one.members}))
    counts = [len(one.members) - one.slack for one in lists if one.members or mode != STRICT]
    return WaitFor(names, len(names) - min(counts, default=0))


def explore(mode, standbys):
    """Visits every reachable state, and returns the records."""
    events = [(n, up, new) for n in (1, 2) for up in subsets(standbys) for new in subsets(up)]
    unvisited, seen, records = [World(mode)], set(), set()
    while unvisited:
        world = unvisited.pop()
        listed, slack = set(world.sync.promotable[1:]), world.sync.slack
        assert all(len(listed - holders) <= slack for holders in world.earlier | world.recent)
        records.add((len(listed), slack))
        for following in (world.after(*event) for event in events):
            if (key := following.key()) not in seen:
                seen.add(key)
                unvisited.append(following)
    return records


@pytest.mark.slow
@pytest.mark.parametrize("mode", [SynchronousMode.ON, STRICT])
def test_no_change_of_standbys_or_count_makes_the_record_false(mode):
    assert explore(mode, "bcd") == {(0, 0), (1, 0), (2, 0), (2, 1), (3, 1), (3, 2)}


def test_the_enumeration_notices_a_record_that_promises_too_much(monkeypatch):
    monkeypatch.setattr(QuorumStandbys, "_holders", 1)
    with pytest.raises(AssertionError):
        explore(STRICT, "bc")


@pytest.mark.parametrize("slack", [1, 2, 3])
@pytest.mark.parametrize("verified", [True, False])
def test_a_successor_has_the_newest_commit_or_waits_for_a_reason(slack, verified):
    record = LineageRecord(term=1, promotable=tuple("abcde"), slack=slack)
    for lacking, down in product(subsets("bcde"), subsets("acde")):
        if len(lacking) > slack:
            continue
        has = {one: History.postgres(1, 10 if one in lacking else 20) for one in "abcde"}
        me = PromotionCandidate(
            group="g",
            member="b",
            history=has.pop("b"),
            synchronous_mode=STRICT,
            acks=Acks.ALL,
            verified=verified,
        )
        decision = lineage.promotion(me, record, has | dict.fromkeys(down))
        if 5 - len(down) <= slack + (not verified):
            assert decision.action is PromotionStep.WAIT
        elif "b" in lacking:
            assert decision.source in set("acde") - lacking - down
        else:
            assert decision.action is PromotionStep.PROMOTE


@pytest.mark.parametrize("kind", [SyncStandbys, QuorumStandbys])
def test_a_successor_lists_no_standby_that_may_lack_what_only_it_has(kind):
    assert kind("b", STRICT).inherit(0, ("a", "b", "c"), 1) == ("b",)
    assert kind("b", STRICT).inherit(0, ("a", "b", "c"), 1, {"c"}) == ("b", "c")


@pytest.mark.parametrize(
    ("names", "slack", "kept"), [("bc", 1, True), ("b", 0, True), ("bx", 1, False), ("", 0, False)]
)
def test_a_server_with_a_weaker_list_leaves_no_standby_promotable(names, slack, kept):
    sync = QuorumStandbys("a", STRICT)
    sync.begin(sync.inherit(0, ("a", "b", "c"), 1))
    sync.observe(set(names), slack)
    step = sync.next(0, 9, {"b": 9, "c": 9})
    assert step is None if kept else step.members == ("a",)


def test_two_standbys_that_join_together_become_promotable():
    sync = QuorumStandbys("a", STRICT)
    sync.begin(("a",))
    for now in (0, TICK_MS):
        sync.observe(set(sync.awaited), sync.awaited_slack)
        while step := sync.next(now, 9, {"b": 9, "c": 9}):
            sync.done(step)
    assert (sync.promotable, sync.slack) == (("a", "b", "c"), 1)


def test_a_standby_that_is_briefly_disconnected_does_not_count_as_caught_up():
    sync = QuorumStandbys("a", STRICT, count=2)
    sync.begin(("a",))

    def promotable_at(now, streaming):
        while step := sync.next(now, 9, streaming):
            sync.done(step)
        return sync.promotable

    assert promotable_at(0, {"b": 9, "c": 1}) == ("a",)
    assert promotable_at(SETTLE_MS, {"b": 9}) == ("a",)
    assert promotable_at(SETTLE_MS + 1, {"b": 9, "c": 9}) == ("a", "b", "c")


def test_an_old_primary_that_was_restored_from_a_snapshot_completes_no_quorum():
    at = partial(History.postgres, 1)
    record = LineageRecord(term=1, promotable=tuple("abc"), confirmed=at(100), slack=1)
    me = PromotionCandidate(
        group="g",
        member="b",
        history=at(150),
        synchronous_mode=STRICT,
        acks=Acks.ALL,
        verified=True,
    )
    assert lineage.promotion(me, record, {"a": at(10), "c": None}).action is PromotionStep.WAIT
    assert lineage.promotion(me, record, {"a": None, "c": at(10)}).action is PromotionStep.PROMOTE
