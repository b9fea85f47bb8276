"""Who may stand for election."""

from coord.core.ids import NodeName
from coord.engine.port import RaftRole
from coord.engine.raft.election import Elections, PreVote
from coord.store.v1.peer_pb2 import Append, TimeoutNow, VoteReply, VoteRequest
from tests.engine.cluster import Cluster
from tests.engine.lone import Lone
from tests.engine.safeguards import needs, nothing

N1, N2, N3 = NodeName("n1"), NodeName("n2"), NodeName("n3")


def test_a_majority_is_reached_once() -> None:
    rounds = PreVote(N1, 5)
    assert not rounds.start()
    assert [rounds.record_grant(voter, 1) for voter in (N2, N2, N3, NodeName("n4"))] == [0, 0, 1, 0]


def test_answers_of_an_earlier_round_do_not_count() -> None:
    rounds = PreVote(N1, 3)
    rounds.start()
    rounds.start()
    assert not rounds.record_grant(N2, 1)
    rounds.cancel()
    assert not rounds.record_grant(N2, 2)


def test_answers_to_a_node_that_was_started_again_do_not_count() -> None:
    lone = Lone()
    asked = lone.time_out().outbox[0][1].vote_request
    lone.start()
    lone.time_out()
    agreed = VoteReply(pre=True, granted=True, sequence=asked.sequence)
    lone.hear("n2", 0, vote_reply=agreed)
    assert lone.engine.status().raft_term == 0


def test_a_single_voter_needs_nobody() -> None:
    assert PreVote(N1, 1).start()


def asked(lone: Lone, **request: object) -> VoteReply | None:
    """What n1 answers n2, who asks about term 5."""
    question = VoteRequest(**{"last_index": 9, "last_term": 4, **request})
    ready = lone.hear("n2", 5, vote_request=question)
    return next((message.vote_reply for _, message in ready.outbox), None)


def test_a_question_changes_no_term() -> None:
    lone = Lone()
    assert asked(lone, pre=True).granted
    assert lone.engine.status().raft_term == 0


def test_whoever_hears_a_leader_elects_no_other() -> None:
    lone = Lone()
    lone.hear("n3", 4, append=Append(previous_index=1))
    assert not asked(lone, pre=True).granted
    assert asked(lone) is None
    assert lone.engine.status().raft_term == 4


def test_the_successor_whom_the_leader_chose_is_elected_at_once() -> None:
    lone = Lone()
    lone.hear("n3", 4, append=Append(previous_index=1))
    assert asked(lone, transfer=True).granted


def test_a_candidate_with_an_older_log_gets_no_vote() -> None:
    lone = Lone()
    lone.follow("n3", 4, (1, 0), 4, 4)
    lone.now_s += 1.0
    old = VoteRequest(last_index=9, last_term=3)
    sent = lone.hear("n2", 5, vote_request=old).outbox
    assert not any(message.vote_reply.granted for _, message in sent)


def test_only_the_leader_can_ask_a_node_to_take_over() -> None:
    lone = Lone()
    lone.hear("n3", 4, append=Append(previous_index=1))
    lone.hear("n2", 4, timeout_now=TimeoutNow())
    assert lone.engine.status().role is RaftRole.FOLLOWER
    ready = lone.hear("n3", 4, timeout_now=TimeoutNow())
    assert {message.vote_request.transfer for _, message in ready.outbox} == {True}
    assert lone.engine.status().role is RaftRole.CANDIDATE


@needs(
    going_first=[(Elections, "_pre_vote_is_recent", lambda _: False)],
    giving_way=[(Elections, "_cancel_campaign", nothing)],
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


@needs(going_first=[(Elections, "_pre_vote_is_recent", lambda _: False)])
def test_of_two_who_ask_at_once_the_lower_name_goes_first_unless_its_log_is_older() -> None:
    lone = Lone()
    lone.time_out()
    assert not asked(lone, pre=True, last_index=1, last_term=0).granted
    assert asked(lone, pre=True).granted


def test_a_node_that_nobody_answers_is_not_in_the_way_for_long() -> None:
    lone = Lone()
    lone.time_out()
    lone.now_s += 0.1
    assert asked(lone, pre=True, last_index=1, last_term=0).granted


@needs(answering_later=[(Elections, "_retry_rejected", nothing)])
def test_whoever_learns_later_that_the_leader_died_says_yes_then() -> None:
    lone = Lone()
    lone.hear("n3", 4, append=Append(previous_index=1))
    assert not asked(lone, pre=True).granted
    lone.engine.disconnected(N3)
    (answer,) = [m.vote_reply for peer, m in lone.step().outbox if m.HasField("vote_reply")]
    assert answer.granted


@needs(finding_him_again=[(Elections, "on_leader_reconnected", nothing)])
def test_a_leader_who_is_connected_again_is_protected_again() -> None:
    lone = Lone()
    lone.hear("n3", 4, append=Append(previous_index=1))
    lone.engine.disconnected(N3)
    lone.engine.connected(N3)
    assert not asked(lone, pre=True).granted


@needs(hearing_him=[(Elections, "_has_live_leader", lambda elections: elections.core.is_leader())])
def test_connections_that_break_one_by_one_topple_no_leader() -> None:
    for size in (3, 5):
        cluster = Cluster(size)
        leader = cluster.wait_for_leader()
        cluster.run(0.2)
        for other in sorted(cluster.members.keys() - {leader}) * 3:
            cluster.tell(leader, "disconnected", other)
            cluster.tell(other, "disconnected", leader)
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
