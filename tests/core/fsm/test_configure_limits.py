"""Applying a configuration file at the limits of the cluster and of the audit log."""

import pytest

from coord.core.commands import RaiseLevel
from coord.core.fsm import admin, configure
from coord.core.levels import CONFIGURE_LEVEL, FAILSAFE_LEVEL
from tests.support.core.configure import command, group


@pytest.fixture
def cluster(cluster):
    cluster.apply(RaiseLevel(level=FAILSAFE_LEVEL))
    cluster.create(failsafe_ms=9000)
    return cluster


@pytest.mark.parametrize(("names", "more"), [("x", ""), ("xyz", ", 2 more groups")])
def test_the_audit_entry_names_the_first_groups(cluster, monkeypatch, names, more):
    monkeypatch.setattr(configure, "NAMES_AUDITED", 1)
    monkeypatch.setattr(admin, "GROUPS_MAX", 4)
    cluster.request(command(cluster, map(group, names)))
    assert cluster.state.audit[-1].outcome == f"created group x{more}"


@pytest.mark.parametrize(
    ("groups", "level", "error", "text"),
    [
        ([group("x"), group("y")], FAILSAFE_LEVEL, "TooMuch", "at most 2 groups"),
        ([group("payments", 1, slots=2)], FAILSAFE_LEVEL, "Conflict", "cannot get more slots"),
        ([], CONFIGURE_LEVEL - 1, "Conflict", f"feature level {CONFIGURE_LEVEL}"),
    ],
)
def test_a_refusal_names_its_rule(cluster, monkeypatch, groups, level, error, text):
    monkeypatch.setattr(admin, "GROUPS_MAX", 2)
    cluster.state.feature_level = level
    outcome = cluster.request(command(cluster, groups))
    assert (outcome.error, text in outcome.message) == (error, True)
