"""Which list of nodes may follow which."""

from dataclasses import replace

import pytest

from coord.core.ids import NodeName
from coord.core.nodes import Node, NodeRole, Roster, initial_roster, why_invalid_change

N1, N2, N3, N4 = (NodeName(f"n{number}") for number in range(1, 5))
THREE = initial_roster([N1, N2, N3])
LEARNING = THREE.with_node(Node(name=N4))


def test_a_node_comes_as_a_learner_and_votes_by_a_second_change() -> None:
    assert why_invalid_change(THREE, LEARNING) == ""
    assert LEARNING.voters == THREE.voters
    voting = LEARNING.with_voter(N4, b"disk")
    assert why_invalid_change(LEARNING, voting) == ""
    assert voting.voters - THREE.voters == {(N4, 1)}


def test_a_replaced_node_is_another_one_of_the_same_name() -> None:
    known = replace(THREE, nodes=(*THREE.nodes[1:], Node(name=N1, incarnation=b"old")))
    new = known.with_node(Node(name=N1))
    assert why_invalid_change(known, new) == ""
    assert new.removed == (b"old",)
    assert new.voters == {(N2, 0), (N3, 0)}
    assert "same data directory" in why_invalid_change(new, new.with_voter(N1, b"old"))


def test_an_observer_stays_one() -> None:
    watching = THREE.with_node(Node(name=N4, role=NodeRole.OBSERVER))
    assert watching.node(N4) == Node(name=N4, role=NodeRole.OBSERVER, since=1)


@pytest.mark.parametrize(
    ("new", "why"),
    [
        (THREE, "changed meanwhile"),
        (replace(LEARNING, epoch=2), "changed meanwhile"),
        (replace(THREE.without_node(N1).without_node(N2), epoch=1), "one voting node"),
        (replace(THREE, epoch=1, nodes=()), "last voting node"),
        (replace(THREE, epoch=1, nodes=THREE.nodes + THREE.nodes[:1]), "a name of its own"),
        (replace(THREE, epoch=1, nodes=(*THREE.nodes, Node(name=N4, since=1))), "must learn"),
    ],
)
def test_everything_else_is_refused(new: Roster, why: str) -> None:
    assert why in why_invalid_change(THREE, new)
