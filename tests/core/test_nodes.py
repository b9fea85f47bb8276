"""Which changes of the cluster configuration are valid."""

from dataclasses import replace

import pytest

from coord.core.ids import NodeName
from coord.core.nodes import Node, NodeRole, Roster, initial_roster, why_invalid_change

N1, N2, N3, N4 = (NodeName(f"n{number}") for number in range(1, 5))
THREE = initial_roster([N1, N2, N3])
WITH_LEARNER = THREE.with_node(Node(name=N4))


def test_a_node_joins_as_a_learner_and_votes_after_a_second_change() -> None:
    assert why_invalid_change(THREE, WITH_LEARNER) == ""
    assert WITH_LEARNER.voters == THREE.voters
    voting = WITH_LEARNER.with_voter(N4, b"disk")
    assert why_invalid_change(WITH_LEARNER, voting) == ""
    assert voting.voters - THREE.voters == {(N4, 1)}


def test_a_replaced_node_has_a_new_identity() -> None:
    before = replace(THREE, nodes=(*THREE.nodes[1:], Node(name=N1, incarnation=b"old")))
    new = before.with_node(Node(name=N1))
    assert why_invalid_change(before, new) == ""
    assert new.removed == (b"old",)
    assert new.voters == {(N2, 0), (N3, 0)}
    assert "same data directory" in why_invalid_change(new, new.with_voter(N1, b"old"))


def test_an_observer_does_not_become_a_learner() -> None:
    observed = THREE.with_node(Node(name=N4, role=NodeRole.OBSERVER))
    assert observed.node(N4) == Node(name=N4, role=NodeRole.OBSERVER, since=1)


@pytest.mark.parametrize(
    ("new", "why"),
    [
        (THREE, "changed meanwhile"),
        (replace(WITH_LEARNER, epoch=2), "changed meanwhile"),
        (replace(THREE.without_node(N1).without_node(N2), epoch=1), "one voting node"),
        (replace(THREE, epoch=1, nodes=()), "last voting node"),
        (replace(THREE, epoch=1, nodes=THREE.nodes + THREE.nodes[:1]), "a unique name"),
        (replace(THREE, epoch=1, nodes=(*THREE.nodes, Node(name=N4, since=1))), "as a learner"),
    ],
)
def test_invalid_changes_are_rejected(new: Roster, why: str) -> None:
    assert why in why_invalid_change(THREE, new)
