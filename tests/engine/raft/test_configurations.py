"""Which configuration is in effect, and which changes a leader may append."""

from dataclasses import replace

import pytest

from coord.core import nodes
from coord.core.commands import SetNodes
from coord.core.nodes import Node, NodeRole, initial_roster, why_invalid_change
from coord.engine.raft.membership import CAUGHT_UP, UNKNOWN, Membership
from coord.engine.stored_log import COMMAND
from coord.errors import Conflict, Unavailable
from coord.wire.commands import encode_command

NAMES = ["n1", "n2", "n3"]
THREE = initial_roster(NAMES)
LEARNING = THREE.with_node(Node(name="n4"))
FOUR = LEARNING.with_voter("n4", b"disk")


def command(roster):
    return encode_command(SetNodes(request_id="", roster=roster))


def entry(index, roster=None):
    return (COMMAND + (command(roster) if roster else b""), index, 1)


@pytest.fixture
def membership():
    membership = Membership("n1", NAMES)
    assert (membership.index, membership.command, membership.quorum) == (0, b"", 2)
    assert membership.on_append([entry(4), entry(5, LEARNING)]) is True
    return membership


def test_the_last_configuration_in_the_log_applies_until_it_is_overwritten(membership):
    assert (membership.on_append([]), membership.on_append([entry(6)])) == (False, False)
    assert membership.on_append([entry(7, FOUR)])
    assert (membership.index, membership.voters, membership.quorum) == (7, ("n2", "n3", "n4"), 3)
    assert [membership.command_at(index) for index in (4, 5, 7)] == [
        b"",
        command(LEARNING),
        command(FOUR),
    ]
    other = LEARNING.without_node("n4")
    assert membership.on_append([entry(7, other)])
    assert membership.roster == other
    assert membership.on_append([entry(5)])
    assert membership.roster == THREE


def test_a_snapshot_replaces_the_configurations_of_the_log(membership):
    membership.restore(9, b"")
    assert membership.roster == THREE
    membership.restore(9, command(FOUR))
    assert not membership.on_append([entry(9)])
    assert (membership.index, membership.command, membership.roster) == (9, command(FOUR), FOUR)


def test_a_joining_node_learns_its_role_from_the_log():
    membership = Membership("n4", [])
    assert (membership.since, membership.is_voter) == (UNKNOWN, False)
    membership.on_append([entry(5, LEARNING)])
    assert (membership.since, membership.is_voter, membership.quorum) == (1, False, 2)


def test_replies_count_from_the_named_voters_and_from_any_learner(membership):
    replies = [("n2", 0), ("n2", 1), ("n4", UNKNOWN), ("n5", 0)]
    assert [membership.accepts_reply(*reply) for reply in replies] == [True, False, True, False]


@pytest.mark.parametrize(
    ("roster", "committed", "noop_index", "matches", "error"),
    [
        (FOUR, 5, 5, {"n2": 5, "n4": 5}, None),
        (FOUR, 4, 2, {"n2": 5, "n4": 5}, (Unavailable, "in progress")),
        (FOUR, 5, 6, {"n2": 5, "n4": 5}, (Unavailable, "in progress")),
        (FOUR, 5, 5, {"n2": 4, "n3": 4, "n4": 5}, (Unavailable, "not reached n2, n3 yet")),
        (FOUR, 5, 5, {"n4": 5}, (Conflict, "of 4 voting nodes only 2 would answer (n1, n4)")),
        (FOUR, 5, 5, {"n2": 5, "n4": 4}, (Unavailable, "n4 is still catching up")),
        (FOUR, 5, 5, {"n2": 5, "n3": 5}, (Unavailable, "n4 is still catching up")),
        (FOUR, 9 + CAUGHT_UP, 5, {"n2": 5, "n4": 9}, None),
        (FOUR, 9 + CAUGHT_UP, 5, {"n2": 5, "n4": 8}, (Unavailable, "n4 is still catching up")),
        (LEARNING, 5, 5, {"n2": 5}, (Conflict, "changed meanwhile")),
        (LEARNING.without_node("n1"), 5, 5, {"n2": 5, "n3": 5}, (Conflict, "n1 is the leader")),
        (LEARNING.without_node("n4"), 5, 5, {"n2": 5}, None),
    ],
)
def test_a_change_waits_for_the_last_one_and_keeps_a_majority(
    membership, roster, committed, noop_index, matches, error
):
    found = membership.check_change(
        roster, committed=committed, noop_index=noop_index, matches=matches
    )
    assert (found and type(found)) == (error and error[0])
    assert not error or error[1] in found.message


def test_invalid_rosters_are_refused(monkeypatch):
    monkeypatch.setattr(nodes, "NODES_MAX", 4)
    learner, successor = LEARNING.node("n4"), replace(LEARNING, epoch=2)
    invalid = {
        "at most 4 nodes": LEARNING.with_node(Node(name="n5")),
        "unique name": replace(successor, nodes=(*THREE.nodes, THREE.nodes[0])),
        "last voting node": replace(successor, nodes=(learner,)),
        "one voting node": replace(successor, nodes=THREE.nodes[:1]),
        "cannot rejoin": replace(FOUR, removed=(b"disk",)),
        "'n5' must join": replace(successor, nodes=(*THREE.nodes, Node(name="n5", since=2))),
        "'n6' must join": replace(successor, nodes=(*THREE.nodes, replace(learner, name="n6"))),
    }
    for text, roster in invalid.items():
        assert text in why_invalid_change(LEARNING, roster)
    assert why_invalid_change(THREE, LEARNING) == why_invalid_change(LEARNING, FOUR) == ""


def test_a_replaced_node_is_a_new_one_and_its_old_disk_is_remembered(monkeypatch):
    monkeypatch.setattr(nodes, "REMOVED_KEPT", 2)
    assert FOUR.node("n4") == Node(name="n4", since=1, incarnation=b"disk")
    assert FOUR.without_node("n3").removed == ()
    roster = replace(FOUR, removed=(b"a", b"b")).with_node(Node(name="n4", role=NodeRole.OBSERVER))
    assert roster.nodes == (*THREE.nodes, Node(name="n4", role=NodeRole.OBSERVER, since=3))
    assert (roster.epoch, roster.removed) == (3, (b"b", b"disk"))
