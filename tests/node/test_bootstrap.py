"""A leader creates thousands of configured groups in short steps, and finds them again quickly."""

from types import SimpleNamespace

import pytest

from coord.core.commands import InitCluster
from coord.core.events import Passed
from coord.core.fsm.machine import apply
from coord.core.levels import FAILSAFE_LEVEL, FEATURE_LEVEL
from coord.core.state import Group, GroupSpec, Settings, State
from coord.node.leader.bootstrap import GROUPS_PER_ENTRY, ClusterBootstrap
from coord.node.leader.reads import READ_BIT
from coord.node.replica import Replica
from tests.support.node.replicas import Replicas

SETTINGS = Settings(cluster_id="c")


class Name(str):
    """Counts how often names are compared."""

    __slots__ = ()
    comparisons = 0
    __hash__ = str.__hash__

    def __eq__(self, other):
        Name.comparisons += 1
        return str.__eq__(self, other)


def lead(state, groups):
    """Runs a new leader's bootstrap to its end. Returns it, and the sizes of its entries."""
    sizes = []

    def propose(command):
        sizes.append(len(command.groups))
        apply(state, state.applied + 1, command)

    proposer = SimpleNamespace(propose=propose, log=str)
    clock, levels = SimpleNamespace(now_ms=lambda: 1), SimpleNamespace(min_level=0)
    bootstrap = ClusterBootstrap(SETTINGS, tuple(groups), clock, proposer, levels)
    while bootstrap.propose_due(state, 0, 0):
        assert len(sizes) < 100
    return bootstrap, sizes


def test_groups_are_created_in_the_order_of_the_file_and_each_is_looked_up_once():
    count, state = 2 * GROUPS_PER_ENTRY + 1, State(feature_level=FEATURE_LEVEL)
    for expected in ([GROUPS_PER_ENTRY, GROUPS_PER_ENTRY, 1], []):
        groups = [Group(name=Name(f"g{number}")) for number in range(count)]
        Name.comparisons = 0
        bootstrap, sizes = lead(state, groups)
        assert Name.comparisons < 5 * count
        assert sizes == expected
        assert (
            list(state.groups) == list(state.groups_from_file) == [group.name for group in groups]
        )
        assert not bootstrap.has_ready_group(state)


def test_groups_that_wait_for_a_level_hold_up_no_others_and_follow_when_it_comes():
    spec, state = GroupSpec(failsafe_ms=60_000), State(feature_level=FAILSAFE_LEVEL - 1)
    waiting = [Group(name=f"g{number}", spec=spec) for number in range(GROUPS_PER_ENTRY + 1)]
    bootstrap, _ = lead(state, [*waiting, Group(name="plain")])
    assert list(state.groups) == ["plain"]
    assert not bootstrap.has_ready_group(state)
    state.feature_level = FAILSAFE_LEVEL
    while bootstrap.has_ready_group(state):
        bootstrap.propose_due(state, 0, 0)
    assert len(state.groups) == len(waiting) + 1


def test_the_first_of_two_groups_with_one_name_counts():
    state, groups = State(), (Group(name="g", spec=GroupSpec(slots=2)), Group(name="g"))
    apply(state, 1, InitCluster(settings=SETTINGS, groups=groups))
    assert (state.groups_from_file, len(state.groups["g"].slots)) == (("g",), 2)


@pytest.fixture
def founding(monkeypatch):
    """Three nodes, of which the one returned has applied the first of ten entries with groups."""
    groups = tuple(Group(name=f"g{number}") for number in range(10))
    monkeypatch.setattr("coord.node.leader.bootstrap.GROUPS_PER_ENTRY", 1)
    monkeypatch.setattr(
        "tests.support.node.replicas.Replica", lambda **given: Replica(**given | {"groups": groups})
    )
    replicas = Replicas()
    replicas.until(lambda: any(node.replica.state.groups for node in replicas.nodes.values()))
    return next(node for node in replicas.nodes.values() if node.replica.state.groups)


def test_a_read_does_not_see_a_part_of_the_configured_groups(founding):
    founding.replica.read_barrier(READ_BIT | 1)
    founding.cluster.until(lambda: any(isinstance(event, Passed) for event in founding.events))
    assert len(founding.replica.state.groups) == 10


def test_the_next_leader_creates_the_remaining_groups(founding):
    founding.cluster.until(lambda: len(founding.replica.state.groups) == 4)
    founding.crash()
    assert list(founding.cluster.settle().replica.state.groups) == [f"g{n}" for n in range(10)]
