"""A restore waits for whatever any of its sources shows."""

import pytest

from coord.core.commands import DeleteGroup, InitCluster, RaiseLevel
from coord.core.fsm.old_authority import judge
from coord.core.fsm.restore import restore_state
from coord.core.identity import ANCESTORS_KEPT
from coord.core.state import State
from tests.support.core.restore import SETTINGS, payments, started, state

QUIET_MS = 1010


def former_term(cluster):
    record = cluster.state.groups["payments"].failsafe
    return record.former_term if record else 0


SOURCES = {
    "backup": lambda group: {"state": state(5, group)},
    "file": lambda group: {"state": state(5, payments()), "groups": [(group.name, group.spec)]},
    "old data": lambda group: {"state": state(5, payments()), "old_data": [state(6, group)]},
    "file only": lambda group: {"state": state(5), "groups": [(group.name, group.spec)]},
    "old data only": lambda group: {"state": state(5), "old_data": [state(6, group)]},
    "deleted since": lambda group: {"state": state(5, group), "old_data": [state(6)]},
}


@pytest.mark.parametrize("source", SOURCES)
def test_a_failsafe_limit_in_any_source_is_awaited(source):
    sources = SOURCES[source](payments(failsafe_ms=10_000))
    cluster = started(restore_state(cluster_id="new", epoch=1, **sources))
    cluster.advance_ms(5000)
    if "payments" not in cluster.state.groups:
        assert cluster.create(slots=2).error == "Conflict"
        cluster.create()
    cluster.advance_ms(5000)
    assert former_term(cluster)
    cluster.advance_ms(200)
    assert not former_term(cluster)


def test_the_wait_for_a_group_that_nobody_creates_ends_too():
    sources = SOURCES["old data only"](payments(failsafe_ms=10_000))
    cluster = started(restore_state(cluster_id="new", epoch=1, **sources))
    cluster.advance_ms(10_200)
    assert not cluster.create(slots=2).error


def test_a_group_that_the_file_creates_takes_over_the_wait():
    group = payments(failsafe_ms=10_000)
    cluster = started(restore_state(cluster_id="new", epoch=1, **SOURCES["file only"](group)))
    cluster.apply(InitCluster(settings=SETTINGS, groups=(group,)))
    assert former_term(cluster)


@pytest.mark.parametrize("source", SOURCES)
def test_a_hold_in_any_source_is_applied_once(source):
    cluster = started(
        restore_state(cluster_id="new", epoch=1, **SOURCES[source](payments(hold_ms=3000)))
    )
    cluster.create()
    cluster.join("a")
    cluster.advance_ms(QUIET_MS + 2900, alive=["a"])
    assert cluster.state.owner_of("payments") is None
    cluster.advance_ms(400, alive=["a"])
    assert cluster.state.owner_of("payments").member == "a"


def test_the_hold_of_a_group_that_is_being_deleted_counts(cluster):
    cluster.create(hold_ms=3000)
    cluster.join("a")
    cluster.apply(DeleteGroup(request_id="delete", name="payments"))
    assert judge(cluster.state).quiet_ms == 60_600 + 3000


def test_a_group_with_several_slots_now_makes_the_cluster_wait():
    old = judge(state(5, payments(slots=2)), old_data=[state(6, payments(failsafe_ms=10_000))])
    assert (old.quiet_ms, old.failsafe_ms) == (10_100, {})


def test_the_longest_limit_is_combined_with_the_largest_drift():
    old = judge(state(5, payments(failsafe_ms=10_000)), old_data=[state(6, drift_ppm=50_000)])
    assert old.failsafe_ms == {"payments": 10_500}


def test_old_data_from_before_the_backup_adds_nothing():
    assert judge(state(5), old_data=[state(5, payments(failsafe_ms=10_000))]) == judge(state(5))


def test_an_empty_data_directory_adds_nothing():
    assert judge(state(5), old_data=[State()]) == judge(state(5))


def test_the_unfinished_waits_of_an_earlier_restore_carry_over_unchanged():
    later = state(6, payments(failsafe_ms=10_000, hold_ms=500), lease_max_ms=5000)
    first = restore_state(state(5), "second", 7, old_data=[later])
    for again in (judge(first), judge(state(5), old_data=[later, first])):
        assert (again.quiet_ms, again.failsafe_ms) == (5550, {"payments": 10_600})
    with pytest.raises(ValueError, match="must be 8 to"):
        restore_state(state(5), "third", 7, old_data=[first])


def test_a_restored_cluster_names_its_relatives_but_no_stranger():
    first = started(restore_state(state(5), "second", 1))
    assert first.state.settings.cluster_uid == ""
    first.apply(RaiseLevel(level=6, cluster_uid="v"))
    old_data = [first.state, state(9, cluster_uid="twin")]
    assert judge(state(5), old_data=old_data).ancestors == ("second/v", "c/u")


def test_the_list_of_ancestors_is_bounded():
    current = state(5)
    for epoch in range(1, 20):
        current = restore_state(current, f"c{epoch}", epoch)
    assert current.settings.ancestors == tuple(f"c{18 - n}" for n in range(ANCESTORS_KEPT))
