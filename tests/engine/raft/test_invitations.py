"""Leadership leaves a node whose links are slow, unless all links are."""

import pytest

from coord.store.v1.peer_pb2 import Append, Invitation, NodeReport, Raft, VoteReply, VoteRequest
from tests.support.engine.cluster import Cluster
from tests.support.engine.single_engine import SingleEngine

SEEDS = range(5)


def settled(seed, size=3):
    cluster = Cluster(size, seed=seed)
    leader = cluster.wait_for_leader()
    cluster.run(0.5)
    return cluster, leader


def slow_down(cluster, pairs, delay_s):
    """In steps that cause no timeout."""
    for step in range(1, 11):
        for pair in pairs:
            cluster.links[pair].delay_s = delay_s * step / 10
        cluster.run(0.1)


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("size", [3, 5])
@pytest.mark.parametrize("ends", [(0,), (1,), (0, 1)], ids=["outbound", "inbound", "both"])
def test_a_leader_whose_links_slow_down_is_replaced_by_one_election(seed, size, ends):
    cluster, slow = settled(seed, size)
    term = cluster.status(slow).raft_term
    slow_down(cluster, [pair for pair in cluster.links if slow in [pair[n] for n in ends]], 0.4)
    cluster.run(5)
    assert cluster.leader() not in (None, slow)
    assert cluster.status(cluster.leader()).raft_term == term + 1


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("size", [3, 5])
def test_the_leader_stays_if_all_links_slow_down(seed, size):
    cluster, leader = settled(seed, size)
    term = cluster.status(leader).raft_term
    slow_down(cluster, cluster.links, 0.4)
    cluster.propose(leader, b"command")
    cluster.run(5)
    assert cluster.acknowledged == [b"command"]
    assert {status.raft_term for status in cluster.statuses().values()} == {term}


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("size", [3, 5])
def test_a_leader_whose_links_slow_down_quickly_is_replaced_despite_a_backoff(seed, size):
    cluster, leader = settled(seed, size)
    for _ in range(4):
        for name in sorted(set(cluster.members) - {leader}):
            cluster.stall(name, 0.35)
        cluster.run(1)
    slow = cluster.wait_for_leader()
    assert all(status.election_backoff_ms for status in cluster.statuses().values())
    for step in range(1, 21):
        for pair, link in cluster.links.items():
            link.delay_s = 1.5 * step / 20 if slow in pair else link.delay_s
        cluster.run(0.02)
    cluster.until(lambda: cluster.leader() not in (None, slow), limit_s=1)


@pytest.mark.parametrize(("silent_s", "campaigns"), [(0.05, True), (0.19, False)])
def test_a_follower_that_has_just_stalled_ignores_an_invitation(silent_s, campaigns):
    node = SingleEngine()
    node.deliver("n3", 4, append=Append(previous_index=1))
    node.now_s += silent_s
    sent = node.deliver("n3", 4, invitation=Invitation()).outbox
    assert any(message.HasField("vote_request") for _, message in sent) == campaigns


def test_a_leader_with_one_slow_follower_invites_nobody():
    cluster, leader = settled(0)
    follower = next(name for name in cluster.members if name != leader)
    slow_down(cluster, [pair for pair in cluster.links if follower in pair], 0.4)
    cluster.run(2)
    assert not any(message.HasField("invitation") for _, _, message in cluster.sent)


@pytest.mark.parametrize("seed", range(10))
@pytest.mark.parametrize("delay_s", [0.27, 2])
def test_a_leader_that_suddenly_receives_late_does_not_delay_the_election(seed, delay_s):
    cluster, slow = settled(seed)
    for (_, receiver), link in cluster.links.items():
        link.delay_s = delay_s if receiver == slow else link.delay_s
    cluster.until(lambda: cluster.leader() not in (None, slow), limit_s=0.75)


def test_a_repeated_pre_vote_does_not_keep_a_node_from_campaigning():
    node, own = SingleEngine(), []
    for _ in range(4):
        request = VoteRequest(last_index=9, last_term=4, pre=True)
        own += [m for _, m in node.deliver("n2", 5, vote_request=request).outbox]
        node.now_s += 0.14
        own += [m for _, m in node.deliver("n3", 0, vote_reply=VoteReply(pre=True)).outbox]
    assert any(message.HasField("vote_request") for message in own)


@pytest.mark.parametrize(
    ("inviter", "reply_s", "term"), [("n3", 0.05, 5), ("n3", 0.12, 4), ("n2", 0.05, 4)]
)
def test_an_invited_follower_campaigns_only_after_quick_pre_votes(inviter, reply_s, term):
    node = SingleEngine()
    node.deliver("n3", 4, append=Append(previous_index=1))
    requests = node.deliver(inviter, 4, invitation=Invitation()).outbox
    node.now_s += reply_s
    node.deliver("n3", 4, append=Append(previous_index=1))
    for _, message in requests:
        reply = VoteReply(pre=True, granted=True, sequence=message.vote_request.sequence)
        node.deliver("n2", 4, vote_reply=reply)
    assert node.engine.status().raft_term == term


@pytest.mark.parametrize("seed", SEEDS)
def test_a_leader_that_steps_down_spares_its_followers_the_timeout(seed):
    cluster, deaf = settled(seed)
    for (_, receiver), link in cluster.links.items():
        link.cut = receiver == deaf
    cluster.until(lambda: cluster.leader() not in (None, deaf), limit_s=0.3)


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize(("size", "limit_s"), [(3, 0.05), (5, 0.15)])
def test_an_entry_between_pre_vote_and_vote_costs_no_election_timeout(seed, size, limit_s):
    cluster, leader = settled(seed, size)
    invitee = next(name for name in cluster.members if name != leader)
    term = cluster.status(leader).raft_term
    cluster.send(leader, invitee, Raft(raft_term=term, invitation=Invitation()))
    cluster.links[leader, invitee].delay_s = 0.3
    cluster.run(0.0015)
    cluster.propose(leader, b"late")
    cluster.until(lambda: cluster.status(leader).raft_term > term)
    cluster.until(cluster.leader, limit_s=limit_s)
    cluster.run(2)
    assert [later for later in cluster.leaders if later > term] == [term + 2]
    assert b"late" in cluster.members[invitee].commands


def test_a_voter_with_a_newer_log_does_not_disturb_an_invitee_that_wins_without_it():
    cluster, leader = settled(0, 5)
    invitee, ahead, *others = (name for name in cluster.members if name != leader)
    term = cluster.status(leader).raft_term
    cluster.send(leader, invitee, Raft(raft_term=term, invitation=Invitation()))
    for name in (invitee, *others):
        cluster.links[leader, name].delay_s = 0.15
        cluster.links[name, invitee if name != invitee else others[0]].delay_s = 0.02
    cluster.propose(leader, b"late")
    cluster.run(2)
    assert (cluster.leader(), cluster.status(ahead).raft_term) == (invitee, term + 1)


@pytest.mark.parametrize(
    ("streams", "lease_ms", "delay_s", "stays"),
    [
        (200, 3000, 0.28, True),
        (200, 3000, 0.5, False),
        (200, 800, 0.28, False),
        (5, 3000, 0.28, False),
    ],
)
def test_nodes_with_many_members_may_reply_later(streams, lease_ms, delay_s, stays):
    cluster, leader = settled(0)
    engine = cluster.members[leader].engine
    engine.limit_backoff(lease_ms)
    for name in cluster.members.keys() - {leader}:
        engine.observe_report(name, NodeReport(streams=streams))
    slow_down(cluster, [pair for pair in cluster.links if pair[1] == leader], delay_s)
    cluster.run(1)
    assert (cluster.wait_for_leader() == leader) == stays


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("size", [3, 5])
def test_a_leader_that_returns_between_pre_vote_and_vote_costs_no_second_timeout(seed, size):
    cluster, leader = settled(seed, size)
    term = cluster.status(leader).raft_term
    for pair, link in cluster.links.items():
        link.delay_s = link.delay_s if leader in pair else 0.01
    cluster.stall(leader, 10)
    cluster.until(lambda: any(one.raft_term > term for one in cluster.statuses().values()))
    cluster.stall(leader, 0)
    cluster.until(lambda: max(cluster.leaders) > term, limit_s=0.12)
