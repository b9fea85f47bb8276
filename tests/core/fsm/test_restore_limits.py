"""What exactly a restore keeps, drops and waits for."""

from dataclasses import replace

import pytest

from coord.core import commands as c
from coord.core.events import GroupChanged
from coord.core.fsm.old_authority import judge
from coord.core.fsm.restore import EPOCH_MAX, epoch_at, restore_state
from coord.core.identity import EPOCH_MS, EPOCH_START_MS
from coord.core.ids import TERM_COUNTER_BITS
from coord.core.levels import IDENTITY_LEVEL
from coord.core.nodes import Roster, initial_roster
from coord.core.state import (
    UNKNOWN_HEIRS,
    Cause,
    Failsafe,
    Group,
    GroupSpec,
    Lineage,
    ReleaseRequest,
    Slot,
)
from tests.support.core.restore import SETTINGS, payments, started, state


def test_the_epoch_is_a_whole_number_that_fits_into_a_term():
    assert repr(epoch_at(EPOCH_START_MS + 5 * EPOCH_MS + 1, 0)) == "5"
    assert restore_state(state(5), "new", epoch_at(0, EPOCH_MAX - 1)).settings.epoch == EPOCH_MAX
    with pytest.raises(ValueError, match="does not fit"):
        epoch_at(0, EPOCH_MAX)
    with pytest.raises(ValueError, match="'c' is the id"):
        restore_state(state(5), "c", 1)


@pytest.mark.parametrize(("name", "kept"), [({}, "old"), ({"cluster_name": "new"}, "new")])
def test_the_new_state_starts_one_entry_later_without_sessions_or_nodes(pair, name, kept):
    pair.apply(pair.opening("a", resume=pair.session("a").id))
    pair.state.settings = replace(pair.state.settings, cluster_name="old")
    pair.state.roster = replace(initial_roster(["n1"]), epoch=1)
    new = restore_state(pair.state, "d", 3, **name)
    assert (new.applied, new.roster, new.sessions) == (pair.index + 1, Roster(), {})
    assert (new.settings.cluster_name, new.feature_level) == (kept, IDENTITY_LEVEL)
    member, entry = new.members["payments"]["a"], new.audit[-1]
    assert (member.queued, member.ended_cause) == (None, Cause.RESTORED)
    assert (entry.index, entry.at_ms) == (new.applied, EPOCH_START_MS + 3 * EPOCH_MS)
    assert (entry.actor, entry.action, entry.target) == ("", "restore", "d")
    assert entry.outcome == "from a backup of 'c'"
    assert [outcome.generation for outcome in new.requests.values()] == [1, 0]
    assert started(new).apply(c.EndQuiet()) == [GroupChanged("payments")]


@pytest.mark.parametrize(
    ("fields", "heirs"),
    [({}, ()), ({"data": "d"}, UNKNOWN_HEIRS), ({"heirs": ("a",)}, UNKNOWN_HEIRS)],
)
def test_what_the_backup_says_about_data_and_handovers_is_dropped(fields, heirs):
    slots = (Slot(term=4, vacant_request=ReleaseRequest(to="b")), Slot())
    group = Group(name="g", spec=GroupSpec(slots=2), slots=slots, lineage=Lineage(), **fields)
    new = restore_state(state(5, group), "new", 1).groups["g"]
    assert new.slots == (Slot(term=4, vacant_cause=Cause.RESTORED), Slot())
    assert (new.heirs, new.lineage) == (heirs, None)


@pytest.mark.parametrize("in_backup", [False, True])
def test_the_wait_for_an_old_primary_covers_every_earlier_term(in_backup):
    group = payments(failsafe_ms=10_000)
    new = restore_state(state(5, *[group] * in_backup), "new", 3, old_data=[state(6, group)])
    record = (new.groups if in_backup else new.awaited)["payments"].failsafe
    assert record == Failsafe(
        version=6,
        limit_ms=10_000 * in_backup,
        former_term=3 << TERM_COUNTER_BITS,
        former_wait_ms=10_100,
        former_promise_ms=1010,
    )


@pytest.mark.parametrize(("former_term", "wait_ms"), [(1, 700 + 50), (1 << TERM_COUNTER_BITS, 700)])
def test_a_former_primary_in_any_source_is_awaited_with_the_hold_once(former_term, wait_ms):
    record = Failsafe(former_term=former_term, former_wait_ms=700)
    group = replace(payments(hold_ms=50), failsafe=record)
    assert judge(state(5), old_data=[state(6, group)]).failsafe_ms == {"payments": wait_ms}


def test_sessions_and_the_file_can_have_longer_leases_than_the_settings(pair):
    pair.state.settings = replace(SETTINGS, lease_max_ms=500, drift_ppm=1)
    old = judge(pair.state)
    assert (old.lease_ms, old.drift_ppm, old.quiet_ms, old.failsafe_ms) == (1000, 10_000, 1010, {})
    configured = replace(SETTINGS, lease_max_ms=2000, drift_ppm=20_000)
    assert restore_state(pair.state, "new", 1, configured=configured).quiet_ms == 2040


def test_a_group_that_only_the_file_has_with_several_slots_makes_the_cluster_wait():
    later = [state(6, payments(failsafe_ms=10_000))]
    old = judge(state(5), groups=[("payments", GroupSpec(slots=2))], old_data=later)
    assert (old.quiet_ms, old.failsafe_ms) == (10_100, {})


@pytest.mark.parametrize("how", ["configure", "found"])
def test_an_awaited_group_is_not_created_with_several_slots(how):
    later, spec = [state(6, payments(failsafe_ms=10_000))], GroupSpec(slots=2)
    cluster = started(restore_state(state(5), "new", 1, old_data=later))
    settings = cluster.state.settings
    if how == "found":
        cluster.apply(c.InitCluster(settings=settings, groups=(Group(name="payments", spec=spec),)))
    else:
        wanted = (c.ConfiguredGroup(name="payments", spec=spec, from_file=spec),)
        command = c.Configure(request_id="r", settings=settings, previous=settings, groups=wanted)
        outcome = cluster.request(command)
        assert (outcome.error, "only with one slot" in outcome.message) == ("Conflict", True)
    assert cluster.state.groups == {}
    ended = cluster.apply(c.EndFailsafeWait(group="payments", term=1 << TERM_COUNTER_BITS))
    assert (ended, cluster.state.awaited) == ([GroupChanged("payments")], {})


def test_the_slot_of_an_awaited_group_is_vacant_only_from_its_creation():
    later = [state(6, payments(failsafe_ms=10_000))]
    cluster = started(restore_state(state(5), "new", 1, old_data=later))
    cluster.advance_ms(2000)
    cluster.planner.touch("payments")
    cluster.advance_ms(9000)
    cluster.create()
    cluster.join("a")
    cluster.run_planner()
    assert cluster.state.history["payments"][-1].decide_ms == 0


def test_the_planner_keeps_no_timer_for_a_group_that_is_awaited_no_more():
    later = [state(6, payments(failsafe_ms=10_000))]
    cluster = started(restore_state(state(5), "new", 1, old_data=later))
    cluster.run_planner()
    assert list(cluster.planner.former_waits.since_ms) == ["payments"]
    cluster.advance_ms(10_200)
    assert cluster.planner.former_waits.since_ms == {}
