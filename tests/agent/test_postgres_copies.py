"""Whom a PostgreSQL primary's commits wait for, and who may follow it."""

from coord.agent.drivers.postgres.sync_standbys import (
    LEFT_BEHIND_MS,
    RECONNECT_MS,
    SETTLE_MS,
    STALLED_MS,
    SetPromotable,
    SyncStandbys,
    WaitFor,
)
from coord.agent.drivers.settings import SynchronousMode


class World:
    """A primary `a` whose every step is carried out at once."""

    def __init__(self, synchronous_mode: SynchronousMode = SynchronousMode.ON) -> None:
        self.sync = SyncStandbys("a", synchronous_mode)
        self.now = 0
        self.steps: list[SetPromotable | WaitFor] = []

    def look(self, position: int, **streaming: int) -> None:
        while (step := self.sync.next(self.now, position, streaming)) is not None:
            self.steps.append(step)
            self.sync.tried(step)
            self.sync.done(step)
            self.check()

    def check(self) -> None:
        """Whoever may follow is waited for."""
        promotable = set(self.sync.promotable) - {"a"}
        assert (
            promotable <= set(self.sync.awaited)
            or self.sync.synchronous_mode == SynchronousMode.OFF
        )

    def settled(self) -> "World":
        """With the promotable b and c."""
        self.look(10, b=10, c=10)
        self.now += SETTLE_MS
        self.look(10, b=10, c=10)
        assert set(self.sync.promotable) == {"a", "b", "c"}
        return self


def test_a_standby_may_follow_only_once_it_has_what_nobody_waited_for() -> None:
    world = World()
    world.look(100, b=90)
    assert world.sync.awaited == ("b",)
    world.now += SETTLE_MS
    world.look(120, b=110)
    assert world.sync.promotable == ("a",)
    world.look(200, b=120)
    assert world.sync.promotable == ("a", "b")


def test_a_lost_standby_is_no_heir_before_commits_go_on_without_it() -> None:
    world = World().settled()
    world.steps.clear()
    world.now += RECONNECT_MS
    world.look(20, c=20)
    assert world.steps == [], "it may come back"
    world.now += 1
    world.look(20, c=20)
    assert world.steps == [SetPromotable(("a", "c")), WaitFor(("c",))]


def test_a_standby_that_is_connected_but_stands_still_is_lost() -> None:
    world = World().settled()
    world.now += 60_000
    world.look(10, b=10, c=10)
    assert set(world.sync.promotable) == {"a", "b", "c"}, "there was nothing new"
    for position in range(20, 60):
        world.now += STALLED_MS // 10
        world.look(position, b=10, c=position - 5)
    assert world.sync.promotable == ("a", "c")
    assert world.sync.awaited == ("c",)
    world.look(60, b=50, c=60)
    world.now += SETTLE_MS
    world.look(60, b=60, c=60)
    assert set(world.sync.promotable) == {"a", "b", "c"}, "it goes on"


def test_alone_the_primary_goes_on_unless_it_is_strict() -> None:
    for synchronous_mode, promotable, awaited in (
        (SynchronousMode.ON, {"a"}, set()),
        (SynchronousMode.STRICT, {"a", "b", "c"}, {"b", "c"}),
    ):
        world = World(synchronous_mode).settled()
        world.now += RECONNECT_MS + 1
        world.look(20)
        assert (set(world.sync.promotable), set(world.sync.awaited)) == (promotable, awaited)


def test_a_strict_primary_lets_lost_standbys_go_for_one_that_has_everything() -> None:
    world = World(SynchronousMode.STRICT).settled()
    world.now += RECONNECT_MS + 1
    world.look(20, d=20)
    assert set(world.sync.awaited) == {"b", "c", "d"}
    world.now += SETTLE_MS
    world.look(20, d=20)
    assert (set(world.sync.promotable), world.sync.awaited) == ({"a", "d"}, ("d",))


def test_a_new_primary_inherits_the_heirs_without_the_last_one() -> None:
    sync = SyncStandbys("b", SynchronousMode.ON)
    assert sync.inherit(0, ("a", "b", "c")) == ("b", "c")
    assert sync.inherit(0, ("b", "c")) == ("b", "c"), "it was primary itself"
    assert sync.inherit(0, ()) == ("b",)


def test_one_that_an_operator_chose_against_the_rule_has_no_heirs_yet() -> None:
    assert SyncStandbys("d", SynchronousMode.ON).inherit(0, ("a", "b", "c")) == ("d",)


def test_where_commits_wait_for_nobody_only_who_was_left_behind_may_not_follow() -> None:
    world = World(SynchronousMode.OFF)
    world.look(10, b=10, c=5)
    assert world.sync.promotable == ("a", "b", "c")
    assert world.sync.awaited == ()
    world.now += LEFT_BEHIND_MS
    world.look(20, c=15)
    world.now += 1
    world.look(20, c=15)
    assert world.sync.promotable == ("a", "c")


def test_commits_wait_for_inherited_heirs_from_the_first_one_on() -> None:
    for synchronous_mode, awaited in (
        (SynchronousMode.OFF, ()),
        (SynchronousMode.ON, ("c",)),
        (SynchronousMode.STRICT, ("c",)),
    ):
        sync = SyncStandbys("b", synchronous_mode)
        sync.begin(sync.inherit(0, ("a", "b", "c")))
        assert (sync.promotable, sync.awaited) == (("b", "c"), awaited)


def test_a_step_that_failed_may_have_been_done_and_is_done_again_before_anything_else() -> None:
    world = World().settled()
    world.now += RECONNECT_MS + 1
    sync = world.sync
    lost = SetPromotable(("a", "c"))
    for streaming in ({"c": 20}, {"b": 20, "c": 20}):
        # Nobody knows whether b may follow, so commits wait for it until it surely may not.
        assert sync.next(world.now, 20, streaming) == lost
        sync.tried(lost)
    sync.done(lost)
    sync.tried(WaitFor(("c",)))
    assert sync.next(world.now, 20, {"b": 20, "c": 20}) == WaitFor(("b", "c"))


def test_of_a_server_that_runs_already_it_is_not_known_whom_its_commits_wait_for() -> None:
    sync = SyncStandbys("b", SynchronousMode.ON)
    sync.begin(sync.inherit(0, ("b", "c")), runs=True)
    assert sync.next(0, 10, {"c": 10}) == WaitFor(("c",))


def test_a_standby_that_the_server_did_not_wait_for_must_catch_up_again() -> None:
    world = World(SynchronousMode.STRICT).settled()
    world.sync.bypassed(["b", "c"])
    world.look(30, b=20, c=30)
    assert world.sync.promotable == ("a",)
    world.now += SETTLE_MS
    world.look(30, b=25, c=30)
    assert world.sync.promotable == ("a", "c")
