"""Temporary groups and minimum holds."""

from dataclasses import replace

import pytest

from coord.core import commands as c
from coord.core import receipts
from coord.core.events import GroupChanged
from coord.core.fsm import admin, locks
from coord.core.fsm.restore import restore_state
from coord.core.ids import NO_SESSION
from coord.core.levels import LOCK_LEASE_LEVEL, LOCK_OPTIONS_LEVEL, MANY_HOLDS_LEVEL
from coord.core.planning import planner
from coord.core.planning.explain import explain
from coord.core.planning.min_holds import MinHoldTimers
from coord.core.planning.requests import failover
from coord.core.state import Cause, Group, GroupSpec, LockMode
from coord.wire.states import decode_state, encode_state
from tests.support.core.harness import Harness


class Locks(Harness):
    def __init__(self, level=LOCK_OPTIONS_LEVEL):
        super().__init__()
        self.apply(c.RaiseLevel(level=level, receipt_key=b"k" * 16))

    def take(self, member, lock=LockMode.NO_WAIT, **fields):
        command = self.opening(member, lock=lock, create=True, **fields)
        return self.request(replace(command, at_ms=self.view.wall_ms))

    def close(self, member):
        ending = c.Ending(handle=self.session(member).handle, cause=Cause.CLOSED)
        self.apply(self.planner.complete(self.view, c.Transfer(endings=(ending,))))
        self.run_planner()

    def use(self, **fields):
        assert not self.take("once", **fields).error
        term = self.term()
        self.close("once")
        return term

    def leave_holds(self, count, **fields):
        own = self.group
        for number in range(count):
            self.group = f"held-{number}"
            self.use(min_hold_ms=500, **fields)
        self.group = own

    def is_empty(self):
        state = self.state
        return not (state.groups or state.members or state.history or self.planner.vacant_ms)


def test_a_temporary_group_lasts_until_its_last_use_has_closed_or_expired():
    cluster = Locks()
    cluster.take("a")
    group = cluster.state.groups[cluster.group]
    assert (group.lock, group.created_at_ms) == (True, cluster.view.wall_ms)
    assert "create it" in cluster.request(cluster.opening("service")).message
    assert "held by a" in cluster.take("b").message
    cluster.take("b", LockMode.WAIT)
    cluster.close("a")
    assert cluster.primary() == "b"
    cluster.advance_ms(1200)
    assert cluster.is_empty()


def test_each_use_of_a_temporary_group_has_the_lease_that_it_chose():
    cluster = Locks(LOCK_LEASE_LEVEL)
    cluster.take("a", lease_ms=5000)
    cluster.take("b", LockMode.WAIT)
    assert cluster.session("b").ttl_ms == cluster.state.settings.lease_default_ms
    cluster.advance_ms(4900)
    assert cluster.primary() == "a"
    cluster.advance_ms(300)
    assert cluster.is_empty()


def test_a_lease_above_the_maximum_is_refused_and_leaves_no_group():
    cluster = Locks(LOCK_LEASE_LEVEL)
    longest_ms = cluster.state.settings.lease_max_ms
    assert "lease_max" in cluster.take("a", lease_ms=longest_ms + 1).message
    assert cluster.is_empty()
    assert not cluster.take("a", lease_ms=longest_ms).error


@pytest.mark.parametrize("permanent", [False, True])
def test_a_chosen_lease_is_ignored_in_a_permanent_group_and_below_its_level(permanent):
    cluster = Locks(LOCK_LEASE_LEVEL if permanent else LOCK_LEASE_LEVEL - 1)
    if permanent:
        cluster.apply(c.PutGroup(request_id="r", name=cluster.group, spec=GroupSpec()))
    cluster.take("a", lease_ms=10**9)
    assert cluster.session("a").ttl_ms == cluster.state.settings.lease_default_ms


def test_terms_rise_across_removal_snapshot_rollback_restore_and_creation():
    cluster = Locks()
    terms = [cluster.use(), cluster.use()]
    cluster.state = decode_state(encode_state(cluster.state))
    cluster.take("held")
    copy = encode_state(cluster.state)
    cluster.close("held")
    terms.append(cluster.use())

    def use_after_the_quiet_period():
        assert "must expire first" in cluster.take("early").message
        assert cluster.is_empty()
        cluster.apply(c.EndQuiet())
        terms.append(cluster.use())

    receipt, cluster.state = receipts.issue(cluster.state), decode_state(copy)
    cluster.apply(c.CheckReceipt(receipt=receipt))
    use_after_the_quiet_period()
    cluster.state = restore_state(decode_state(copy), "new", cluster.state.settings.epoch + 1)
    use_after_the_quiet_period()
    cluster.create()
    terms.append(cluster.use())
    assert terms == sorted(set(terms))


def test_a_lock_cannot_take_the_name_of_a_primary_that_may_be_in_failsafe_mode():
    cluster = Locks()
    lost = [(cluster.group, GroupSpec(failsafe_ms=600_000))]
    cluster.state = restore_state(cluster.state, "new", 1, groups=lost)
    cluster.apply(c.EndQuiet())
    assert "failsafe" in cluster.take("a").message
    assert cluster.take("a").error == "Conflict"
    assert cluster.is_empty()


@pytest.mark.parametrize("way", ["command", "start", "apply"])
@pytest.mark.parametrize("spec", [GroupSpec(slots=2), GroupSpec(failsafe_ms=60_000)])
def test_creating_the_group_keeps_its_holder_and_makes_it_permanent(way, spec):
    cluster = Locks()
    cluster.take("a")
    name, term, settings = cluster.group, cluster.term(), cluster.state.settings
    assert cluster.request(cluster.opening("service")).error == "NotFound"
    put = c.PutGroup(request_id="put", name=name, spec=spec)
    assert "temporary" in cluster.request(replace(put, request_id="set", generation=1)).message
    wanted = (c.ConfiguredGroup(name=name, spec=spec, from_file=spec),)
    commands = {
        "command": put,
        "start": c.InitCluster(settings=settings, groups=(Group(name=name, spec=spec),)),
        "apply": c.Configure(request_id="c", settings=settings, previous=settings, groups=wanted),
    }
    cluster.apply(commands[way])
    assert (cluster.primary(), cluster.term()) == ("a", term)
    cluster.close("a")
    assert cluster.state.groups[name].spec == spec


def test_a_pause_keeps_a_temporary_group():
    cluster = Locks()
    cluster.take("a")
    cluster.apply(c.SetPause(request_id="pause", group=cluster.group, paused=True))
    cluster.close("a")
    assert "paused" in cluster.take("b").message
    cluster.apply(c.SetPause(request_id="resume", group=cluster.group, paused=False))
    cluster.run_planner()
    assert cluster.is_empty()


def test_one_identity_cannot_use_up_the_room_of_others_or_of_operators(monkeypatch):
    monkeypatch.setattr(locks, "TEMPORARY_PER_IDENTITY", 2)
    monkeypatch.setattr(locks, "TEMPORARY_MAX", 3)
    monkeypatch.setattr(admin, "GROUPS_MAX", 1)
    cluster = Locks()
    cluster.use(identity="ann", min_hold_ms=100)
    assert not cluster.take("a", group="two", identity="ann").error
    assert "'ann' has 2" in cluster.take("a", group="three", identity="ann").message
    assert not cluster.take("b", group="three", identity="bob").error
    assert "the cluster has 3" in cluster.take("b", group="four", identity="bob").message
    assert cluster.take("b", group="four").error == "TooMuch"
    assert not cluster.create("service").error
    cluster.advance_ms(100)
    assert not cluster.take("a", group="four", identity="ann").error


@pytest.mark.parametrize("from_snapshot", [False, True])
def test_minimum_holds_are_bounded_and_leave_room_for_other_locks(monkeypatch, from_snapshot):
    monkeypatch.setattr(locks, "TEMPORARY_PER_IDENTITY", 1)
    monkeypatch.setattr(locks, "TEMPORARY_MAX", 2)
    monkeypatch.setattr(locks, "HOLDS_PER_IDENTITY", 3)
    monkeypatch.setattr(locks, "HOLDS_MAX", 5)
    cluster = Locks(MANY_HOLDS_LEVEL)
    cluster.leave_holds(3, identity="ann")
    if from_snapshot:
        cluster.state = decode_state(encode_state(cluster.state))

    def refusal(group, identity, min_hold_ms=0):
        return cluster.take("a", group=group, identity=identity, min_hold_ms=min_hold_ms).message

    assert "'ann' has 3" in refusal("four", "ann", 500)
    assert not refusal("four", "ann")
    assert "'ann' has 4" in refusal("five", "ann")
    assert not refusal("five", "bob", 500)
    assert "the cluster has 5" in refusal("six", "bob", 500)
    assert not refusal("six", "bob") + refusal("seven", "bob")
    assert "the cluster has 7" in refusal("eight", "bob")


def test_the_permanent_groups_are_known_beside_temporary_ones():
    cluster = Locks(MANY_HOLDS_LEVEL)
    cluster.leave_holds(2)
    assert not cluster.state.permanent_groups()
    for name in ("service", "held-0"):
        cluster.create(name)
        assert name in cluster.state.permanent_groups()
    cluster.apply(c.DeleteGroup(request_id="delete", name="service"))
    assert list(cluster.state.permanent_groups()) == ["held-0"]


@pytest.mark.parametrize(("level", "changed"), [(MANY_HOLDS_LEVEL - 1, 3), (MANY_HOLDS_LEVEL, 1)])
def test_a_change_for_all_groups_skips_the_dormant_ones(level, changed):
    cluster = Locks(level)
    cluster.leave_holds(2)
    cluster.take("a")
    for command in (c.EndQuiet(), c.SetDrain(request_id="d", place="zone:b", drained=True)):
        assert sum(isinstance(one, GroupChanged) for one in cluster.apply(command)) == changed


@pytest.mark.parametrize("election", [False, True])
def test_holds_that_end_together_neither_delay_a_waiter_nor_fill_the_log(monkeypatch, election):
    monkeypatch.setattr(planner, "GROUPS_PER_PASS", 3)
    cluster = Locks(MANY_HOLDS_LEVEL)
    cluster.leave_holds(10)
    cluster.use(min_hold_ms=500)
    cluster.take("waiter", LockMode.WAIT)
    for _ in range(11):  # Without the planner. One long step would count as a stall.
        cluster.clock_ms += 50
        cluster.leases.read(cluster.clock_ms)
    if election:
        cluster.restart_planner()
    lost = [one.command for _ in range(5) for one in cluster.planner.plan(cluster.view)]
    assert [one.group for one in lost] == [cluster.group, "held-0", "held-1", "held-2"]
    assert cluster.planner.next_due_ms() > cluster.leases.now_ms
    cluster.advance_ms(1500, alive=["waiter"])
    assert (list(cluster.state.groups), cluster.primary()) == ([cluster.group], "waiter")


def test_below_the_feature_level_the_options_change_nothing():
    cluster = Locks(LOCK_OPTIONS_LEVEL - 1)
    assert cluster.take("a").error == "NotFound"
    cluster.create()
    assert cluster.use(min_hold_ms=5000) < cluster.use()


@pytest.mark.parametrize("end", ["close", "crash", "election"])
@pytest.mark.parametrize("waiter", ["lock", "service"])
def test_a_minimum_hold_counts_from_the_grant_and_outlasts_its_holder(end, waiter):
    cluster = Locks()
    cluster.take("a", min_hold_ms=3000)
    if waiter == "service":
        cluster.create()
    cluster.join("b", lock=LockMode.WAIT if waiter == "lock" else LockMode.NONE)
    cluster.advance_ms(500, alive="b")
    if end != "crash":
        cluster.close("a")
    cluster.advance_ms(1500, alive="b")
    if end == "election":
        cluster.state = decode_state(encode_state(cluster.state))
        cluster.restart_planner()
    cluster.advance_ms(950, alive="b")
    assert "minimum hold of 3000 ms" in cluster.take("c").message
    assert "minimum hold" in str(explain(cluster.view, cluster.group))
    cluster.advance_ms(100, alive="b")
    assert cluster.primary() == "b"


def test_a_minimum_hold_that_has_passed_leaves_nothing():
    cluster = Locks()
    first = cluster.use(min_hold_ms=200)
    cluster.advance_ms(200)
    assert cluster.is_empty()
    cluster.take("long", min_hold_ms=200)
    cluster.apply(c.EndMinHold(group=cluster.group, terms=(first,)))
    assert cluster.state.groups[cluster.group].slots[0].min_hold_ms
    cluster.advance_ms(300)
    cluster.close("long")
    assert cluster.is_empty()


def test_an_operator_overrides_a_minimum_hold():
    cluster = Locks()
    cluster.use(min_hold_ms=60_000)
    cluster.take("b", LockMode.WAIT, min_hold_ms=60_000)
    cluster.apply(failover(cluster.view, cluster.group, 0, "b", now=False, request_id="f")[0])
    assert cluster.primary() == "b"
    cluster.close("b")
    cluster.apply(c.DeleteGroup(request_id="delete", name=cluster.group))
    assert cluster.use()


@pytest.mark.parametrize(
    ("inherited", "elapsed_ms", "age_ms", "wait_ms"),
    [
        (False, 0, 200_000, 60_000),  # A step of the wall clock does not end it.
        (False, 99_999, 0, 1),
        (False, 100_000, 0, None),
        (True, 0, 0, 1000),
        (True, 4000, 0, 4000),
        (True, 0, 99_999, 1),
        (True, 0, 100_000, None),
        (True, 100_000, 0, None),
    ],
)
def test_only_an_inherited_hold_follows_the_clusters_time(inherited, elapsed_ms, age_ms, wait_ms):
    cluster = Locks()
    cluster.advance_ms(500)
    term, wall_ms = cluster.use(min_hold_ms=100_000), cluster.view.wall_ms + age_ms
    timers, group = MinHoldTimers(term - (not inherited)), cluster.state.groups[cluster.group]
    timers.plan(cluster.view, group)
    cluster.leases.now_ms += elapsed_ms
    end = c.EndMinHold(group=group.name, terms=(term,), at_ms=wall_ms)
    expected = (None, cluster.leases.now_ms + wait_ms) if wait_ms else (end, None)
    assert timers.plan(replace(cluster.view, wall_ms=wall_ms), group) == expected


def test_a_service_can_neither_create_a_group_nor_set_a_minimum_hold():
    cluster = Locks()
    assert "temporary" not in cluster.take("a", LockMode.NONE).message
    cluster.create()
    assert cluster.join("a", min_hold_ms=5000).min_hold_ms == 0


def test_a_holder_that_is_declared_dead_leaves_no_minimum_hold():
    cluster = Locks()
    cluster.take("a", min_hold_ms=5000)
    term, ending = (
        cluster.term(),
        c.Ending(handle=cluster.session("a").handle, cause=Cause.ASSERTED),
    )
    cluster.apply(c.Transfer(endings=(ending,)))
    cluster.apply(c.EndMinHold(group=cluster.group, terms=(term,)))  # It was already proposed.
    assert not cluster.state.groups


def test_a_grant_in_the_log_has_no_effect_during_a_minimum_hold():
    cluster = Locks()
    judged = {"judged_term": cluster.use(min_hold_ms=5000), "judged_owner": NO_SESSION}
    waiter = cluster.take("b", LockMode.WAIT).handle
    cluster.apply(c.Transfer(grants=(c.Grant(group=cluster.group, slot=0, to=waiter, **judged),)))
    assert not cluster.primary()
