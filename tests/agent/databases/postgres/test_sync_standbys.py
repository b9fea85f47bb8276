"""Which standbys a PostgreSQL primary's commits wait for, and which are promotable."""

from itertools import permutations, product

from coord.agent.databases.postgres.synchronous.sync_standbys import (
    LEFT_BEHIND_MS,
    RECONNECT_MS,
    SETTLE_MS,
    STALLED_MS,
    SetPromotable,
    SyncStandbys,
    WaitFor,
    needs_pause,
)
from coord.agent.databases.settings import SynchronousMode


class FakePrimary:
    """A primary `a` whose steps all succeed immediately."""

    def __init__(self, synchronous_mode: SynchronousMode = SynchronousMode.ON) -> None:
        self.sync = SyncStandbys("a", synchronous_mode)
        self.now = 0
        self.steps: list[SetPromotable | WaitFor] = []

    def observe(self, position: int, **streaming: int) -> None:
        while (step := self.sync.next(self.now, position, streaming)) is not None:
            self.steps.append(step)
            self.sync.tried(step)
            self.sync.done(step)
            self.check()

    def check(self) -> None:
        """Asserts that commits wait for every promotable standby."""
        promotable = set(self.sync.promotable) - {"a"}
        assert (
            promotable <= set(self.sync.awaited)
            or self.sync.synchronous_mode == SynchronousMode.OFF
        )

    def settled(self) -> "FakePrimary":
        """Makes b and c promotable."""
        self.observe(10, b=10, c=10)
        self.now += SETTLE_MS
        self.observe(10, b=10, c=10)
        assert set(self.sync.promotable) == {"a", "b", "c"}
        return self


def test_a_standby_is_promotable_only_after_catching_up_with_earlier_commits() -> None:
    primary = FakePrimary()
    primary.observe(100, b=90)
    assert primary.sync.awaited == ("b",)
    primary.now += SETTLE_MS
    primary.observe(120, b=110)
    assert primary.sync.promotable == ("a",)
    primary.observe(200, b=120)
    assert primary.sync.promotable == ("a", "b")


def test_a_lost_standby_stops_being_promotable_before_commits_continue_without_it() -> None:
    primary = FakePrimary().settled()
    primary.steps.clear()
    primary.now += RECONNECT_MS
    primary.observe(20, c=20)
    assert primary.steps == [], "it may come back"
    primary.now += 1
    primary.observe(20, c=20)
    assert primary.steps == [SetPromotable(("a", "c")), WaitFor(("c",))]


def test_a_standby_on_slow_hosts_has_longer_to_come_back(monkeypatch) -> None:
    primary = FakePrimary().settled()
    monkeypatch.setattr("coord.system.timeouts._factor", 4.0)
    primary.now += 4 * RECONNECT_MS
    primary.observe(20, c=20)
    assert "b" in primary.sync.promotable
    primary.now += 1
    primary.observe(20, c=20)
    assert "b" not in primary.sync.promotable


def test_a_connected_standby_that_makes_no_progress_counts_as_lost() -> None:
    primary = FakePrimary().settled()
    primary.now += 60_000
    primary.observe(10, b=10, c=10)
    assert set(primary.sync.promotable) == {"a", "b", "c"}, "there was nothing new"
    for position in range(20, 60):
        primary.now += STALLED_MS // 10
        primary.observe(position, b=10, c=position - 5)
    assert primary.sync.promotable == ("a", "c")
    assert primary.sync.awaited == ("c",)
    primary.observe(60, b=50, c=60)
    primary.now += SETTLE_MS
    primary.observe(60, b=60, c=60)
    assert set(primary.sync.promotable) == {"a", "b", "c"}, "it has resumed"


def test_the_primary_continues_alone_unless_it_is_strict() -> None:
    for synchronous_mode, promotable, awaited in (
        (SynchronousMode.ON, {"a"}, set()),
        (SynchronousMode.STRICT, {"a", "b", "c"}, {"b", "c"}),
    ):
        primary = FakePrimary(synchronous_mode).settled()
        primary.now += RECONNECT_MS + 1
        primary.observe(20)
        assert (set(primary.sync.promotable), set(primary.sync.awaited)) == (promotable, awaited)


def test_a_strict_primary_replaces_lost_standbys_with_one_that_has_caught_up() -> None:
    primary = FakePrimary(SynchronousMode.STRICT).settled()
    primary.now += RECONNECT_MS + 1
    primary.observe(20, d=20)
    assert set(primary.sync.awaited) == {"b", "c", "d"}
    primary.now += SETTLE_MS
    primary.observe(20, d=20)
    assert (set(primary.sync.promotable), primary.sync.awaited) == ({"a", "d"}, ("d",))


def test_a_new_primary_inherits_the_promotable_list_without_the_previous_primary() -> None:
    sync = SyncStandbys("b", SynchronousMode.ON)
    assert sync.inherit(0, ("a", "b", "c")) == ("b", "c")
    assert sync.inherit(0, ("b", "c")) == ("b", "c"), "it was primary itself"
    assert sync.inherit(0, ()) == ("b",)


def test_a_forced_primary_inherits_no_promotable_standbys() -> None:
    assert SyncStandbys("d", SynchronousMode.ON).inherit(0, ("a", "b", "c")) == ("d",)


def test_in_asynchronous_mode_only_a_long_disconnected_standby_is_not_promotable() -> None:
    primary = FakePrimary(SynchronousMode.OFF)
    primary.observe(10, b=10, c=5)
    assert primary.sync.promotable == ("a", "b", "c")
    assert primary.sync.awaited == ()
    primary.now += LEFT_BEHIND_MS
    primary.observe(20, c=15)
    primary.now += 1
    primary.observe(20, c=15)
    assert primary.sync.promotable == ("a", "c")


def test_the_first_commit_waits_for_the_inherited_standbys() -> None:
    for synchronous_mode, awaited in (
        (SynchronousMode.OFF, ()),
        (SynchronousMode.ON, ("c",)),
        (SynchronousMode.STRICT, ("c",)),
    ):
        sync = SyncStandbys("b", synchronous_mode)
        sync.begin(sync.inherit(0, ("a", "b", "c")))
        assert (sync.promotable, sync.awaited) == (("b", "c"), awaited)


def test_a_step_with_an_unknown_outcome_is_repeated_first() -> None:
    primary = FakePrimary().settled()
    primary.now += RECONNECT_MS + 1
    sync = primary.sync
    lost = SetPromotable(("a", "c"))
    for streaming in ({"c": 20}, {"b": 20, "c": 20}):
        # Whether b is promotable is unknown, so commits wait for it until it certainly is not.
        assert sync.next(primary.now, 20, streaming) == lost
        sync.tried(lost)
    sync.done(lost)
    sync.tried(WaitFor(("c",)))
    assert sync.next(primary.now, 20, {"b": 20, "c": 20}) == WaitFor(("c", "b"))


def test_the_standby_list_is_applied_again_when_taking_over_a_running_server() -> None:
    sync = SyncStandbys("b", SynchronousMode.ON)
    sync.begin(sync.inherit(0, ("b", "c")), runs=True)
    assert sync.next(0, 10, {"c": 10}) == WaitFor(("c",))


def test_a_standby_that_the_server_did_not_wait_for_must_catch_up_again() -> None:
    primary = FakePrimary(SynchronousMode.STRICT).settled()
    primary.sync.bypassed(["b", "c"])
    primary.observe(30, b=20, c=30)
    assert primary.sync.promotable == ("a",)
    primary.now += SETTLE_MS
    primary.observe(30, b=25, c=30)
    assert primary.sync.promotable == ("a", "c")


def can_confirm_without(standby: str, *lists: tuple[str, ...]) -> bool:
    """PostgreSQL's rule (syncrep.c) while `standby` is disconnected, and each other WAL sender has
    any of the lists: one that is on its list needs as many senders as that list has names."""
    senders = sorted({one for names in lists for one in names} - {standby})
    for loaded in product(lists, repeat=len(senders)):
        needs = [len(names) for one, names in zip(senders, loaded, strict=True) if one in names]
        if any(number <= len(needs) for number in needs):
            return True
    return False


def test_commits_are_protected_only_while_they_wait_for_every_promotable_standby():
    assert not FakePrimary().sync.protects_commits
    sync, without_b = FakePrimary().settled().sync, SetPromotable(("a", "c"))
    assert sync.protects_commits
    assert sync.drops_complete_standby(without_b)
    sync.bypassed(["b"])
    assert not sync.protects_commits
    assert not sync.drops_complete_standby(without_b), "b may lack a commit, so this cannot wait"


def test_a_shutdown_repeats_a_change_in_doubt_before_it_drops_a_standby():
    sync = FakePrimary().settled().sync
    assert sync.without({"b"}) == SetPromotable(("a", "c"))
    sync.tried(in_doubt := SetPromotable(("a", "b")))
    assert sync.without({"b"}) == in_doubt
    sync.done(in_doubt)
    assert sync.without({"b"}) == SetPromotable(("a",))


def test_a_standby_that_returns_must_reach_the_present_position():
    primary = FakePrimary().settled()
    primary.now += RECONNECT_MS + 1
    primary.observe(20, c=20)
    for _ in range(2):
        primary.observe(30, b=20, c=30)
        primary.now += SETTLE_MS
    assert (set(primary.sync.awaited), primary.sync.promotable) == ({"b", "c"}, ("a", "c"))
    primary.observe(30, b=30, c=30)
    assert primary.sync.promotable == ("a", "c", "b")


def test_no_mix_of_two_lists_confirms_a_commit_without_a_promotable_standby() -> None:
    assert can_confirm_without("b", ("b", "c"), ("b", "c", "d"))
    lists = [names for size in range(1, 5) for names in permutations("bcde", size)]
    for old, new in product(lists, repeat=2):
        steps = [(old, ()), ((), new)] if needs_pause(set(old), set(new)) else [(old, new)]
        for promotable, step in product(set(old) & set(new), steps):
            assert not can_confirm_without(promotable, *step), step


def test_the_lists_are_settled_only_if_time_alone_changes_nothing() -> None:
    primary = FakePrimary()
    primary.observe(10, b=10, c=10)
    assert not primary.sync.is_settled(10, {"b": 10, "c": 10}), "they are about to be promotable"
    sync = primary.settled().sync
    assert sync.is_settled(10, {"b": 10, "c": 10})
    assert not sync.is_settled(11, {"b": 11, "c": 10})
    assert not sync.is_settled(10, {"b": 10})
    sync.bypassed(["c"])
    assert not sync.is_settled(10, {"b": 10, "c": 10})
    assert FakePrimary(SynchronousMode.OFF).settled().sync.is_settled(10, {"b": 10, "c": 10})


def test_the_lists_are_not_settled_while_a_step_has_to_be_repeated() -> None:
    for step in (WaitFor(("b", "c")), SetPromotable(("a", "c"))):
        sync = FakePrimary().settled().sync
        sync.tried(step)
        assert not sync.is_settled(10, {"b": 10, "c": 10})
