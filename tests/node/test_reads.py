"""A linearizable read needs a majority's confirmation of the leader, but no log entry.

tests/tools/sim/test_reads.py has the orders of events that need a network.
"""

from unittest.mock import Mock

import pytest

from coord.core.commands import AddAuditEntry
from coord.core.events import Passed
from coord.node.coordinator import BARRIER_BIT
from coord.node.leader.reads import READ_BIT, Reads
from coord.node.pending import PendingRequests
from coord.node.receipts import Receipts
from coord.node.replica import CHECKPOINT_TOKEN
from coord.store.v1.peer_pb2 import AppendReply, Raft
from tests.support.engine.single_engine import SingleEngine
from tests.support.node.replicas import Replicas

TOKEN = BARRIER_BIT | READ_BIT


def read(node):
    """Starts a read, and returns whether it has passed."""
    node.replica.read_barrier(TOKEN)
    node.due_ms = node.cluster.clock.ms
    return lambda: Passed((TOKEN,)) in node.events


def settled(size=3):
    replicas = Replicas(size)
    leader = replicas.settle()
    replicas.run(2000)
    return replicas, leader


@pytest.mark.parametrize("size", [1, 2, 3, 4, 5])
def test_a_read_at_any_node_passes_within_two_round_trips_and_writes_nothing(size):
    replicas, leader = settled(size)
    last_index = leader.engine.status().last_index
    for node in replicas.nodes.values():
        replicas.until(read(node), within_ms=5, what="the read passed")
    assert leader.engine.status().last_index == last_index


def test_a_deposed_leader_that_has_not_noticed_passes_no_read():
    replicas, old = settled()
    replicas.cut = {frozenset((old.name, other.name)) for other in replicas.others(old.name)}
    old.alive = False  # It is frozen.
    new = replicas.settle()
    index = replicas.submit(new, AddAuditEntry(request_id="r")).index
    old.alive = True
    has_passed = read(old)
    replicas.run(2000)
    assert not has_passed()
    replicas.cut = set()
    replicas.until(has_passed, what="the read passed")
    assert old.replica.state.applied >= index


def test_a_follower_that_lags_passes_a_read_only_with_the_leaders_log():
    replicas, leader = settled()
    slow, _ = replicas.others(leader.name)
    slow.sync_ms = 120
    index = replicas.submit(leader, AddAuditEntry(request_id="r")).index
    has_passed = read(slow)
    assert slow.replica.state.applied < index
    replicas.until(has_passed, what="the read passed")
    assert slow.replica.state.applied >= index


def test_a_leader_that_is_not_active_yet_answers_with_an_entry():
    replicas = Replicas()
    nodes = replicas.nodes.values()
    replicas.until(lambda: any(node.engine.leadership().is_leader for node in nodes))
    [leader] = [node for node in nodes if node.engine.leadership().is_leader]
    replicas.until(read(leader), what="the read passed")
    replicas.run(100)
    assert all(Passed((TOKEN,)) in node.events for node in nodes)


def test_a_leader_of_an_earlier_release_answers_with_an_entry(monkeypatch):
    replicas, leader = settled()
    monkeypatch.setattr("coord.node.leader.leadership.READ_BIT", 0)
    last_index = leader.engine.status().last_index
    replicas.until(read(next(replicas.others(leader.name))), within_ms=50, what="the read passed")
    assert leader.engine.status().last_index == last_index + 1


def test_a_barrier_without_the_bit_waits_for_the_disks():
    replicas, leader = settled()
    for node in replicas.nodes.values():
        node.sync_ms = 80
    leader.replica.read_barrier(BARRIER_BIT)
    leader.due_ms = replicas.clock.ms
    replicas.run(70)
    assert Passed((BARRIER_BIT,)) not in leader.events
    replicas.until(lambda: Passed((BARRIER_BIT,)) in leader.events, what="the barrier passed")


def test_a_read_passes_once_and_a_withdrawn_one_never():
    pending = PendingRequests()
    for token in (1, 2, 3):
        pending.add_barrier(token)
    pending.remove_barriers([1])
    pending.confirm_barriers([1, 2, 3], 7)
    pending.remove_barriers([2])
    pending.confirm_barriers([3], 9)  # The answer to its repetition.
    assert [pending.take_passed(applied) for applied in (6, 7, 9)] == [(), (3,), ()]


def test_one_reply_can_confirm_several_checks_and_each_read_is_answered_once():
    engine = Mock()
    engine.confirmed_index.return_value = 7
    reads = Reads(engine)
    for token in (1, 2):
        reads.add("n2", [token])
        reads.check()
    reads.check()
    assert reads.take_confirmed() == [("n2", [1], 7), ("n2", [2], 7)]
    assert engine.check_leadership.call_count == 2, "without a read, nothing is sent"


def test_tokens_that_need_an_entry_lack_the_bit():
    receipts = [Receipts("", seed=bytes([seed]))._token for seed in range(64)]
    assert not any(token & READ_BIT for token in (CHECKPOINT_TOKEN, BARRIER_BIT, *receipts))


@pytest.mark.parametrize(
    ("later", "fields", "raft_term", "confirms"),
    [
        (1, {"success": True}, 0, True),
        (0, {"success": True}, 0, False),
        (1, {"success": False}, 0, False),
        (1, {"success": True}, -1, False),
    ],
    ids=["accepted", "an earlier append", "not accepted", "an earlier term"],
)
def test_only_an_accepted_later_append_confirms(later, fields, raft_term, confirms):
    leader = SingleEngine()
    leader.append("n2", 1, (1, 0), 1)
    raft_term += leader.become_leader()
    check = leader.engine.check_leadership()
    assert leader.engine.confirmed_index(check) is None
    [sent] = [one.append for peer, one in leader.step().outbox if peer == "n2"]
    last_index = leader.engine.status().last_index
    reply = AppendReply(sequence=sent.sequence - 1 + later, next_index=last_index + 1, **fields)
    leader.engine.receive("n2", Raft(raft_term=raft_term, append_reply=reply))
    leader.step()
    assert leader.engine.confirmed_index(check) == (last_index if confirms else None)
    leader.append("n3", 9, (1, 0))
    assert leader.engine.confirmed_index(check) is None


def test_an_append_that_was_lost_with_its_link_confirms_nothing():
    leader = SingleEngine()
    leader.become_leader()
    check = leader.engine.check_leadership()
    assert "n2" in dict(leader.step().outbox)
    for change_link in (leader.engine.disconnected, leader.engine.connected):
        change_link("n2")
        leader.step()
        assert leader.engine.leadership().is_leader
        assert leader.engine.confirmed_index(check) is None


def test_replies_of_a_later_term_do_not_confirm_a_check():
    leader = SingleEngine()
    leader.become_leader()
    check = leader.engine.check_leadership()
    leader.append("n3", 9, (1, 0))
    raft_term = leader.become_leader()
    reply = AppendReply(sequence=check.sequences["n2"] + 1, success=True, next_index=2)
    leader.deliver("n2", raft_term, append_reply=reply)
    assert leader.engine.confirmed_index(check._replace(raft_term=raft_term)) is not None
    assert leader.engine.confirmed_index(check) is None


def test_a_leader_that_has_lost_its_majority_confirms_nothing():
    leader = SingleEngine()
    raft_term = leader.become_leader()
    check = leader.engine.check_leadership()
    leader.step()
    reply = AppendReply(sequence=check.sequences["n2"] + 1, success=True, next_index=2)
    leader.deliver("n2", raft_term, append_reply=reply)
    assert leader.engine.confirmed_index(check) is not None
    leader.run(0.85)
    assert leader.engine.status().raft_term == raft_term
    assert leader.engine.confirmed_index(check) is None
