"""Elections: defects D2, D9 and D17 of docs/development/raft.md, each with and without its
safeguard."""

from coord.core.ids import NodeName
from coord.engine.interface import RaftRole
from coord.engine.raft.backoff import Backoff
from coord.engine.raft.election import Elections
from coord.engine.raft.replication import Replicator
from coord.engine.raft.syncobj import SyncObj
from coord.engine.storage.journal import Journal
from coord.store.v1 import peer_pb2
from tests.support.engine.cluster import Cluster
from tests.support.engine.safeguards import fails_without, nothing
from tests.support.engine.single_engine import SingleEngine


def votes(node: SingleEngine, candidate: str, raft_term: int) -> bool:
    request = peer_pb2.VoteRequest(last_index=9, last_term=4)
    ready = node.deliver(candidate, raft_term, vote_request=request)
    return any(message.vote_reply.granted for _, message in ready.outbox)


@fails_without(durable_votes=[(Journal, "setCurrentTerm", nothing)])
def test_d2_a_node_votes_once_in_a_term_even_over_a_power_cut() -> None:
    node = SingleEngine()
    assert votes(node, "n2", 5)
    node.cut_power()
    assert not votes(node, "n3", 5)


def campaign_at_once(elections: Elections) -> None:
    core = elections.core
    if not core.is_leader() and elections._clock.engine_s() >= core.election_due_s():
        core.campaign()


@fails_without(
    pre_vote=[(Elections, "before_tick", campaign_at_once)],
    stickiness=[(Elections, "_has_live_leader", lambda _: False)],
)
def test_d9_a_link_that_breaks_and_heals_changes_no_leader() -> None:
    cluster = Cluster(3)
    leader = cluster.wait_for_leader()
    cluster.run(0.2)
    other = next(name for name in cluster.members if name != leader)
    cluster.links[leader, other].cut = cluster.links[other, leader].cut = True
    cluster.run(5.0)
    cluster.heal()
    cluster.run(1.0)
    assert len(cluster.leaders) == 1


@fails_without(fallback=[(Backoff, "timeout_s", lambda _: 30.0)])
def test_d9_a_leader_without_replies_steps_down_before_another_is_elected() -> None:
    node = SingleEngine()
    node.become_leader()
    for _ in range(6):
        node.step(after_s=0.05)
    assert node.engine.status().role is RaftRole.FOLLOWER


@fails_without(
    answer=[(Replicator, "_is_leader", lambda _, peer, raft_term, sequence: raft_term > 5)]
)
def test_d9_a_stale_leader_is_sent_the_newer_term() -> None:
    node = SingleEngine()
    votes(node, "n2", 5)
    answer = node.deliver("n3", 3, append=peer_pb2.Append(sequence=7)).outbox[0][1]
    assert (answer.raft_term, answer.append_reply.sequence) == (5, 7)


@fails_without(stepping_down=[(SyncObj, "step_down", nothing)])
def test_d9_a_leader_steps_down_on_a_newer_term() -> None:
    node = SingleEngine()
    raft_term = node.become_leader()
    node.deliver("n2", raft_term + 3, append_reply=peer_pb2.AppendReply())
    status = node.engine.status()
    assert (status.role, status.raft_term) == (RaftRole.FOLLOWER, raft_term + 3)


def count_answers(elections: Elections, peer: NodeName) -> None:
    elections.core.handle_vote(peer)


@fails_without(set_of_voters=[(Elections, "_count_vote", count_answers)])
def test_d17_a_duplicate_vote_counts_once() -> None:
    node = SingleEngine(size=5)
    raft_term = node.campaign()
    for _ in range(2):
        node.deliver("n2", raft_term, vote_reply=peer_pb2.VoteReply(granted=True))
    assert node.engine.status().role is RaftRole.CANDIDATE
    node.deliver("n3", raft_term, vote_reply=peer_pb2.VoteReply(granted=True))
    assert node.engine.status().role is RaftRole.LEADER
