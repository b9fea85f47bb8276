"""When a leader records the nodes' addresses."""

from types import SimpleNamespace

from coord.core.commands import SetAddresses
from coord.core.levels import COPY_LEVEL
from coord.core.nodes import Node, NodeRole, Roster
from coord.core.state import State
from coord.node.addresses import RETRY_MS, NodeAddresses


def leader_of(*peers):
    status = SimpleNamespace(peers=[SimpleNamespace(name=name) for name in peers])
    configured = {"n1": "stale", "n2": "b", "n3": "c"}
    return NodeAddresses("n2", configured, SimpleNamespace(status=lambda: status))


def test_it_waits_for_the_reports_of_a_majority():
    leader, state = leader_of("n1", "n3"), State(feature_level=COPY_LEVEL)
    assert leader.due(state, 0) is None
    leader.on_report("n1", "a")
    command = SetAddresses(running=("n2=b", "n1=a"), configured=("n3=c",))
    assert [leader.due(state, at_ms) for at_ms in (0, 1, RETRY_MS)] == [command, None, command]
    state.addresses = ("n1=a", "n2=b", "n3=other")
    assert leader.due(state, 2 * RETRY_MS) is None


def test_half_of_the_voters_and_an_observer_are_no_majority():
    nodes = (Node(name="n1", role=NodeRole.OBSERVER), Node(name="n2"), Node(name="n3"))
    leader = leader_of("n1", "n3")
    leader.on_report("n1", "a")
    state = State(feature_level=COPY_LEVEL, roster=Roster(epoch=1, nodes=nodes))
    assert leader.due(state, 0) is None


def test_a_removed_node_is_forgotten():
    leader = leader_of()
    leader.on_report("n1", "a")
    state = State(feature_level=COPY_LEVEL, addresses=("n1=a", "n2=b"))
    assert leader.due(state, 0) == SetAddresses(running=("n2=b",))


def test_a_repeated_report_and_a_complete_record_cause_no_proposal():
    leader, state = leader_of("n1"), State(feature_level=COPY_LEVEL)
    leader.on_report("n1", "a")
    command = leader.due(state, 0)
    leader.on_report("n1", "a")
    assert leader.due(state, 1) is None
    state.addresses = command.running
    assert leader.due(state, RETRY_MS) is None


def test_a_single_node_proposes_at_once_unless_it_has_no_address():
    state = State(feature_level=COPY_LEVEL)
    assert leader_of().due(state, 0) == SetAddresses(running=("n2=b",))
    assert NodeAddresses("n2", {}, None).due(state, 0) is None
