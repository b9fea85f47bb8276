"""PreVote and leader stickiness."""

import pytest

from coord.core.ids import NodeName
from coord.engine.interface import RaftRole
from coord.engine.raft.election import Elections, PreVote
from coord.store.v1.peer_pb2 import Append, TimeoutNow, VoteReply, VoteRequest
from tests.support.engine.cluster import Cluster
from tests.support.engine.safeguards import fails_without, nothing
from tests.support.engine.single_engine import SingleEngine

N1, N2, N3 = NodeName("n1"), NodeName("n2"), NodeName("n3")


def test_a_majority_is_reached_once() -> None:
    pre_vote = PreVote(N1, 5)
    assert not pre_vote.start()
    assert [pre_vote.record_grant(voter, 1) for voter in (N2, N2, N3, NodeName("n4"))] == [
        0,
        0,
        1,
        0,
    ]


def test_grants_of_an_earlier_round_do_not_count() -> None:
    pre_vote = PreVote(N1, 3)
    pre_vote.start()
    pre_vote.start()
    assert not pre_vote.record_grant(N2, 1)
    pre_vote.cancel()
    assert not pre_vote.record_grant(N2, 2)


def test_grants_from_before_a_restart_do_not_count() -> None:
    node = SingleEngine()
    request = node.time_out().outbox[0][1].vote_request
    node.start()
    node.time_out()
    grant = VoteReply(pre=True, granted=True, sequence=request.sequence)
    node.deliver("n2", 0, vote_reply=grant)
    assert node.engine.status().raft_term == 0


def test_a_single_voter_is_its_own_quorum() -> None:
    assert PreVote(N1, 1).start()


def request_vote(node: SingleEngine, **request: object) -> VoteReply | None:
    """n1's reply to n2's vote request for term 5."""
    message = VoteRequest(**{"last_index": 9, "last_term": 4, **request})
    ready = node.deliver("n2", 5, vote_request=message)
    return next((message.vote_reply for _, message in ready.outbox), None)


def test_a_pre_vote_changes_no_term() -> None:
    node = SingleEngine()
    assert request_vote(node, pre=True).granted
    assert node.engine.status().raft_term == 0


def test_a_follower_with_a_live_leader_grants_no_vote() -> None:
    node = SingleEngine()
    node.deliver("n3", 4, append=Append(previous_index=1))
    assert not request_vote(node, pre=True).granted
    assert request_vote(node) is None
    assert node.engine.status().raft_term == 4


def test_a_leadership_transfer_overrides_stickiness() -> None:
    node = SingleEngine()
    node.deliver("n3", 4, append=Append(previous_index=1))
    assert request_vote(node, transfer=True).granted


def test_a_candidate_with_an_older_log_gets_no_vote() -> None:
    node = SingleEngine()
    node.append("n3", 4, (1, 0), 4, 4)
    node.now_s += 1.0
    old = VoteRequest(last_index=9, last_term=3)
    sent = node.deliver("n2", 5, vote_request=old).outbox
    assert not any(message.vote_reply.granted for _, message in sent)


def test_only_the_leader_can_ask_a_node_to_take_over() -> None:
    node = SingleEngine()
    node.deliver("n3", 4, append=Append(previous_index=1))
    node.deliver("n2", 4, timeout_now=TimeoutNow())
    assert node.engine.status().role is RaftRole.FOLLOWER
    ready = node.deliver("n3", 4, timeout_now=TimeoutNow())
    assert {message.vote_request.transfer for _, message in ready.outbox} == {True}
    assert node.engine.status().role is RaftRole.CANDIDATE


@pytest.mark.slow
@fails_without(
    priority=[(Elections, "_pre_vote_is_recent", lambda _: False)],
    yielding=[(Elections, "_cancel_campaign", nothing)],
)
def test_a_leader_whose_process_dies_is_replaced_at_once_by_a_single_election() -> None:
    for seed in range(10):
        cluster = Cluster(3 if seed % 2 else 5, seed=seed)
        for link in cluster.links.values():
            link.jitter_s = 0.0005
        leader = cluster.wait_for_leader()
        cluster.run(0.2)
        before = sum(status.elections for status in cluster.statuses().values())
        before -= cluster.status(leader).elections
        cluster.stop(leader)
        died_s = cluster.now_s
        cluster.wait_for_leader()
        assert cluster.now_s - died_s < 0.02
        assert sum(status.elections for status in cluster.statuses().values()) == before + 1


@fails_without(priority=[(Elections, "_pre_vote_is_recent", lambda _: False)])
def test_in_concurrent_pre_votes_the_lower_name_wins_unless_its_log_is_older() -> None:
    node = SingleEngine()
    node.time_out()
    assert not request_vote(node, pre=True, last_index=1, last_term=0).granted
    assert request_vote(node, pre=True).granted


def test_an_isolated_node_soon_stops_blocking_other_pre_votes() -> None:
    node = SingleEngine()
    node.time_out()
    node.now_s += 0.1
    assert request_vote(node, pre=True, last_index=1, last_term=0).granted


@fails_without(retry_rejected=[(Elections, "_retry_rejected", nothing)])
def test_a_rejected_pre_vote_is_granted_when_the_leader_disconnects() -> None:
    node = SingleEngine()
    node.deliver("n3", 4, append=Append(previous_index=1))
    assert not request_vote(node, pre=True).granted
    node.engine.disconnected(N3)
    (answer,) = [m.vote_reply for peer, m in node.step().outbox if m.HasField("vote_reply")]
    assert answer.granted


@fails_without(reconnect=[(Elections, "on_leader_reconnected", nothing)])
def test_stickiness_returns_when_the_leader_reconnects() -> None:
    node = SingleEngine()
    node.deliver("n3", 4, append=Append(previous_index=1))
    node.engine.disconnected(N3)
    node.engine.connected(N3)
    assert not request_vote(node, pre=True).granted


@fails_without(
    stickiness=[(Elections, "_has_live_leader", lambda elections: elections.core.is_leader())]
)
def test_connections_that_break_one_by_one_depose_no_leader() -> None:
    for size in (3, 5):
        cluster = Cluster(size)
        leader = cluster.wait_for_leader()
        cluster.run(0.2)
        for other in sorted(cluster.members.keys() - {leader}) * 3:
            cluster.notify(leader, "disconnected", other)
            cluster.notify(other, "disconnected", leader)
            cluster.run(0.05)
            cluster.connect(leader, other)
            cluster.connect(other, leader)
            cluster.run(0.05)
        assert len(cluster.leaders) == 1


def test_a_leader_that_falls_silent_is_replaced_within_two_timeouts() -> None:
    cluster = Cluster(3)
    leader = cluster.wait_for_leader()
    cluster.run(0.2)
    cluster.cut(leader)
    cluster.until(lambda: len(cluster.leaders) == 2, limit_s=0.8)


def test_an_expired_timer_starts_a_pre_vote_at_once_and_changes_no_term() -> None:
    node = SingleEngine()
    node.engine.expire_election_timer()
    requests = [message.vote_request for _, message in node.step().outbox]
    assert [request.pre for request in requests] == [True, True]
    assert node.engine.status().raft_term == 0


def test_an_expired_timer_starts_no_pre_vote_if_a_leader_has_already_written() -> None:
    node = SingleEngine()
    node.engine.expire_election_timer()
    ready = node.deliver("n3", 4, append=Append(previous_index=1))
    assert [message.WhichOneof("kind") for _, message in ready.outbox] == ["append_reply"]


def test_a_vote_from_an_earlier_term_elects_no_leader() -> None:
    node = SingleEngine()
    earlier = node.campaign()
    current = node.campaign()
    assert current > earlier
    node.deliver("n2", earlier, vote_reply=VoteReply(granted=True))
    assert node.engine.status().role is RaftRole.CANDIDATE
    node.deliver("n2", current, vote_reply=VoteReply(granted=True))
    assert node.engine.status().role is RaftRole.LEADER


@fails_without(repetition=[(Elections, "on_peer_connected", nothing)])
def test_a_leader_is_elected_as_soon_as_the_network_returns() -> None:
    cluster = Cluster()
    for count in range(1, 6):
        cluster.wait_for_leader()
        cluster.run(0.5)
        cluster.cut(N1)
        cluster.cut(N2)
        cluster.run(1.1)
        cluster.heal()
        cluster.reconnect()
        cluster.until(lambda count=count: len(cluster.leaders) > count, limit_s=0.05)
