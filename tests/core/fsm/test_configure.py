"""Changing the settings of a running cluster."""

from dataclasses import replace

import pytest

from coord.core.commands import InitCluster, PutGroup, RaiseLevel
from coord.core.fsm.admin import spec_from_file
from coord.core.fsm.restore import restore_state
from coord.core.levels import CONFIGURE_LEVEL
from coord.core.state import Group, GroupSpec
from coord.wire.states import decode_state, encode_state
from tests.support.core.configure import command, group
from tests.support.core.harness import Harness


@pytest.fixture
def cluster():
    cluster = Harness()
    cluster.apply(RaiseLevel(level=CONFIGURE_LEVEL))
    cluster.create()
    return cluster


def test_a_live_session_keeps_its_lease_and_a_new_one_gets_the_new_values(cluster):
    cluster.request(command(cluster, lease_default_ms=5000))
    first = cluster.join("a")
    cluster.advance_ms(100, alive=["a"])
    assert not cluster.request(command(cluster, lease_default_ms=500, drift_ppm=50_000)).error
    second = cluster.join("b")
    assert (second.ttl_ms, second.drift_ppm) == (500, 50_000)
    cluster.advance_ms(4800, alive=["b"])
    assert cluster.state.owner_of("payments") == first
    cluster.advance_ms(500, alive=["b"])
    assert cluster.state.owner_of("payments") == second


def test_settings_and_groups_change_together_with_one_audit_entry(cluster):
    groups = [group("payments", 1, lease_ms=90_000), group("slow", lease_ms=120_000)]
    assert not cluster.request(command(cluster, groups, lease_max_ms=120_000)).error
    entry = cluster.state.audit[-1]
    assert (entry.actor, entry.action) == ("anna", "config apply")
    assert entry.outcome == (
        "lease_max_ms 60000 -> 120000, changed group payments, created group slow"
    )
    assert decode_state(encode_state(cluster.state)) == cluster.state


def test_a_rejected_command_changes_nothing(cluster):
    cluster.create("slow", lease_ms=30_000)
    stale = command(cluster, [group("new")], drift_ppm=20_000)
    cluster.request(command(cluster, lease_default_ms=2000))
    cluster.join("a")
    before = cluster.state.copy()
    for rejected, reason in (
        (stale, "changed meanwhile"),
        (command(cluster, [group("new"), group("slow", 7)]), "changed meanwhile"),
        (command(cluster, [group("new"), group("new")]), "named twice"),
        (command(cluster, [group("new")], lease_max_ms=10_000), "group 'slow' would become"),
        (
            command(cluster, [group("slow", 1)], lease_default_ms=1000, lease_max_ms=1000),
            "payments/a has a lease of 2000 ms",
        ),
    ):
        outcome = cluster.request(replace(rejected, request_id=f"r{cluster.index}"))
        assert outcome.error
        assert reason in outcome.message
        assert (cluster.state.settings, cluster.state.groups) == (before.settings, before.groups)


def test_nothing_new_is_recorded_below_the_feature_level():
    cluster = Harness()
    cluster.apply(RaiseLevel(level=CONFIGURE_LEVEL - 1))
    cluster.create()
    assert cluster.state.groups["payments"].from_file is None
    assert cluster.request(command(cluster, lease_default_ms=2000)).error == "Conflict"


def test_values_from_the_file_are_remembered_across_group_set():
    cluster, spec = Harness(), GroupSpec(hold_ms=5)
    cluster.apply(
        InitCluster(settings=cluster.state.settings, groups=(Group(name="g", spec=spec),))
    )
    cluster.apply(RaiseLevel(level=CONFIGURE_LEVEL))
    cluster.apply(PutGroup(request_id="r", name="g", spec=replace(spec, max_lag=1), generation=1))
    assert spec_from_file(cluster.state.groups["g"], cluster.state.groups_from_file) == spec


def test_a_restore_waits_for_leases_that_were_allowed_after_the_backup(cluster):
    backup = cluster.state
    longer = replace(backup.settings, lease_max_ms=300_000, drift_ppm=20_000)
    shorter = replace(backup.settings, lease_max_ms=5000)
    assert restore_state(backup, "new", 1, configured=longer).quiet_ms == 306_000
    assert restore_state(backup, "new", 1, configured=shorter).quiet_ms == 60_600
