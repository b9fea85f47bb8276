"""Who leads: D2, D9, D12, D17 of the engine's chapter, each with its safeguard and without."""

from coord.core.ids import NodeName
from coord.engine.port import RaftRole
from coord.engine.raft.backoff import Backoff
from coord.engine.raft.election import Elections
from coord.engine.raft.replication import Replicator
from coord.engine.raft.syncobj import SyncObj
from coord.engine.storage.journal import Journal
from coord.store.v1 import peer_pb2
from tests.engine.cluster import Cluster
from tests.engine.lone import Lone
from tests.engine.safeguards import needs, nothing


def votes(lone: Lone, candidate: str, raft_term: int) -> bool:
    request = peer_pb2.VoteRequest(last_index=9, last_term=4)
    ready = lone.hear(candidate, raft_term, vote_request=request)
    return any(message.vote_reply.granted for _, message in ready.outbox)


@needs(durable_votes=[(Journal, "setCurrentTerm", nothing)])
def test_d2_a_node_votes_once_in_a_term_even_over_a_power_cut() -> None:
    lone = Lone()
    assert votes(lone, "n2", 5)
    lone.cut_power()
    assert not votes(lone, "n3", 5)


def stand_at_once(elections: Elections) -> None:
    core = elections.core
    if not core.is_leader() and elections._clock.engine_s() >= core.election_due_s():
        core.campaign()


@needs(
    asking_first=[(Elections, "before_tick", stand_at_once)],
    protecting_the_leader=[(Elections, "_has_live_leader", lambda _: False)],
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


@needs(fallback=[(Backoff, "timeout_s", lambda _: 30.0)])
def test_d9_a_leader_whom_nobody_answers_steps_down_before_anyone_else_can_lead() -> None:
    lone = Lone()
    lone.lead()
    for _ in range(6):
        lone.step(after_s=0.05)
    assert lone.engine.status().role is RaftRole.FOLLOWER


@needs(answer=[(Replicator, "_is_leader", lambda _, peer, raft_term, sequence: raft_term > 5)])
def test_d9_an_outdated_leader_is_told_the_newer_term() -> None:
    lone = Lone()
    votes(lone, "n2", 5)
    answer = lone.hear("n3", 3, append=peer_pb2.Append(sequence=7)).outbox[0][1]
    assert (answer.raft_term, answer.append_reply.sequence) == (5, 7)


@needs(stepping_down=[(SyncObj, "step_down", nothing)])
def test_d9_a_leader_who_hears_of_a_newer_term_steps_down() -> None:
    lone = Lone()
    raft_term = lone.lead()
    lone.hear("n2", raft_term + 3, append_reply=peer_pb2.AppendReply())
    status = lone.engine.status()
    assert (status.role, status.raft_term) == (RaftRole.FOLLOWER, raft_term + 3)


def count_answers(elections: Elections, peer: NodeName) -> None:
    elections.core.handle_vote(peer)


@needs(set_of_voters=[(Elections, "_count_vote", count_answers)])
def test_d17_one_voter_who_answers_twice_elects_nobody() -> None:
    lone = Lone(size=5)
    raft_term = lone.stand()
    for _ in range(2):
        lone.hear("n2", raft_term, vote_reply=peer_pb2.VoteReply(granted=True))
    assert lone.engine.status().role is RaftRole.CANDIDATE
    lone.hear("n3", raft_term, vote_reply=peer_pb2.VoteReply(granted=True))
    assert lone.engine.status().role is RaftRole.LEADER
