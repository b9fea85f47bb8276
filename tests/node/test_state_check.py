"""Which nodes count as diverged, and which of them must stop."""

from dataclasses import replace

from coord.core.nodes import Node, NodeRole
from coord.core.state import Outcome, State
from coord.node.state_check import _digest, compare
from tests.support.node.reports import THREE, report


def outvoted(reports, roster=THREE, known=()):
    return {name: one.outvoted for name, one in compare(reports, roster, known).items()}


def test_a_lagging_minority_is_outvoted():
    good = {5: b"a", 9: b"b"}
    reports = [report("n1", good), report("n2", good), report("n3", {5: b"x"})]
    assert outvoted(reports) == {"n3": True}


def test_no_node_stops_without_a_majority_of_voters():
    roster = replace(THREE, nodes=(*THREE.nodes, Node(name="o", role=NodeRole.OBSERVER)))
    reports = [report("n1", {5: b"a"}), report("o", {5: b"a"}), report("n2", {5: b"x"})]
    assert outvoted(reports, roster) == {"n1": False, "n2": False, "o": False}


def test_a_third_node_settles_a_tie():
    tie = compare([report("n1", {5: b"a"}), report("n2", {5: b"x"})], THREE).values()
    reports = [report("n1", {9: b"b"}), report("n2", {9: b"y"}), report("n3", {9: b"b"})]
    assert outvoted(reports, known=tie) == {"n2": True}


def test_different_versions_are_not_compared():
    reports = [report("n1", {5: b"a"}), report("n2", {5: b"a"}), report("n3", {5: b"x"}, level=4)]
    assert outvoted(reports) == {}


def test_a_finding_stays_until_the_node_is_replaced_or_removed():
    stopped = report("n3", {5: b"x"})
    known = compare([report("n1", {5: b"a"}), report("n2", {5: b"a"}), stopped], THREE).values()
    later = [report("n1", {90: b"b"}), report("n2", {90: b"b"})]
    assert outvoted([*later, stopped], known=known) == {"n3": True}
    assert outvoted([*later, report("n3", {}, incarnation=b"second")], known=known) == {}
    assert outvoted(later, known=known) == {}


def test_text_that_depends_on_the_python_version_does_not_count():
    def state(text, error="InvalidArgument"):
        return State(digest=text.encode(), requests={"r": Outcome(error=error, message=text)})

    # repr() of one character of Unicode 15, in Python 3.11 and in 3.12.
    assert _digest(state(r"'\U0001fae8'")) == _digest(state("'\U0001fae8'"))
    assert _digest(state("")) != _digest(state("", error="Conflict"))
