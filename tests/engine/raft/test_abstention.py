"""A node that lost acknowledged entries abstains, and one that is contradicted stops."""

import pytest

from coord.core.nodes import Node
from coord.engine.interface import Contradiction, RaftRole
from coord.engine.raft import validation
from coord.engine.raft.election import Elections
from coord.engine.raft.replication import Replicator
from coord.engine.settings import EngineSettings
from coord.engine.storage.journal import Journal
from coord.store.v1 import peer_pb2
from tests.support.engine.cluster import Cluster
from tests.support.engine.journals import segments
from tests.support.engine.safeguards import fails_without, nothing
from tests.support.engine.single_engine import SingleEngine

VOTES_ANYWAY = [(Elections, "_abstains", nothing)]


def journal_size(disk):
    return disk.size(segments(disk)[-1])


def cut_journal(disk, size):
    name = segments(disk)[-1]
    disk.replace(name, disk.read(name)[:size])


def lose_a_commit(cluster, damaged, stopped):
    """Commits b"kept", stops nodes, and restarts the `damaged` ones without it."""
    sizes = {name: journal_size(cluster.members[name].disk) for name in damaged}
    cluster.commit(b"kept")
    for name in sorted({*damaged, *stopped}):
        cluster.stop(name)
    for name in damaged:
        cut_journal(cluster.members[name].disk, sizes[name])
        cluster.start(name)


def settled(size, **options):
    """A cluster, and its nodes with the leader first."""
    cluster = Cluster(size, **options)
    leader = cluster.wait_for_leader()
    cluster.run(0.2)
    return cluster, sorted(cluster.members, key=lambda name: name != leader)


def assert_recovers(cluster):
    cluster.commit(b"later")
    cluster.run(1.0)
    assert not any(status.abstaining for status in cluster.statuses().values())
    assert len({member.state for member in cluster.members.values()}) == 1


@pytest.mark.slow
@fails_without(abstention=VOTES_ANYWAY)
def test_no_leader_is_elected_without_an_entry_that_a_voter_lost():
    for size, damaged, stopped in [(3, [1], [0]), (3, [0], [1]), (5, [0, 1], [2])]:
        cluster, names = settled(size)
        lagging = names[size // 2 + 1 :]
        for name in lagging:
            cluster.stop(name)
        damaged, stopped = [names[i] for i in damaged], [names[i] for i in stopped]
        lose_a_commit(cluster, damaged, stopped)
        for name in lagging:
            cluster.start(name)
        for _ in range(2):
            cluster.run(2.0)
            assert cluster.leader() is None
            cluster.stop(damaged[0], power=True)
            cluster.start(damaged[0])
        cluster.start(stopped[0])
        assert_recovers(cluster)


@fails_without(abstention=VOTES_ANYWAY)
def test_an_abstaining_node_grants_nothing_and_never_campaigns():
    node = SingleEngine()
    node.append("n2", 1, (1, 0), 1, 1)
    cut_journal(node.disk, -1)
    node.start()
    sent = []
    for kind in ({"pre": True}, {}, {"transfer": True}):
        request = peer_pb2.VoteRequest(last_index=99, last_term=5, **kind)
        sent += node.deliver("n3", 6, vote_request=request).outbox
    node.append("n2", 6, (1, 0), 1)
    sent += node.deliver("n2", 6, timeout_now=peer_pb2.TimeoutNow()).outbox
    for _ in range(40):
        sent += node.step(after_s=0.05).outbox
    assert [message.WhichOneof("kind") for _, message in sent] == ["vote_reply"] * 3
    assert not any(message.vote_reply.granted for _, message in sent)


@fails_without(abstention=VOTES_ANYWAY)
def test_a_single_node_does_not_continue_without_its_entries():
    cluster, names = settled(1)
    lose_a_commit(cluster, names, [])
    cluster.run(2.0)
    assert cluster.status(names[0]).role is RaftRole.FOLLOWER


def test_a_running_leader_does_not_count_on_the_lost_entries():
    cluster, names = settled(3)
    lose_a_commit(cluster, [names[1]], [])
    assert cluster.status(names[1]).abstaining
    assert_recovers(cluster)
    cluster.stop(cluster.leader() if cluster.leader() != names[1] else names[0])
    cluster.commit(b"with the vote of the refilled node")


def test_a_snapshot_refills_the_log():
    cluster, names = settled(3, settings=EngineSettings(tail_kept=2, free_bytes_min=0))
    lose_a_commit(cluster, [names[1]], [])
    cluster.cut(names[1])
    cluster.commit(*[b"%d" % i for i in range(15)])
    cluster.run(0.2)
    for name in (names[0], names[2]):
        cluster.snapshot(name)
    cluster.heal()
    assert_recovers(cluster)
    assert cluster.members[names[1]].installs == 1


@fails_without(stored_since=[(Replicator, "since", property(lambda self: self.membership.since))])
def test_a_node_that_lost_the_entry_that_added_it_is_refilled():
    cluster, _ = settled(3)
    new = cluster.join("n4")
    size = journal_size(cluster.members[new].disk)
    cluster.change(lambda roster: roster.with_node(Node(name=new)))
    cluster.change(lambda roster: roster.with_voter(new, b"n4"))
    cluster.stop(new)
    cut_journal(cluster.members[new].disk, size)
    for _ in range(2):
        cluster.start(new)
        cluster.stop(new)
    cluster.start(new)
    assert_recovers(cluster)


def test_a_learner_is_refilled():
    cluster, _ = settled(3)
    new = cluster.join("n4")
    cluster.change(lambda roster: roster.with_node(Node(name=new)))
    cluster.commit(b"a")
    cluster.run(0.2)
    cluster.stop(new)
    cut_journal(cluster.members[new].disk, -1)
    cluster.start(new)
    assert cluster.status(new).abstaining
    assert_recovers(cluster)


def restarted_after_a_commit():
    node = SingleEngine()
    node.append("n2", 1, (1, 0), 1, 1, commit=3)
    node.cut_power()
    return node


@fails_without(stored_commit=[(Journal, "setRaftCommitIndex", nothing)])
def test_a_restart_does_not_let_a_leader_overwrite_committed_entries():
    with pytest.raises(Contradiction, match="backup save --data-dir"):
        restarted_after_a_commit().append("n3", 2, (2, 1), 2)


@fails_without(snapshot_check=[(validation, "check_snapshot", nothing)])
def test_a_snapshot_cannot_overwrite_committed_entries_either():
    chunk = peer_pb2.SnapshotChunk(last_index=3, last_term=2, total_bytes=1)
    with pytest.raises(Contradiction):
        restarted_after_a_commit().deliver("n3", 2, snapshot_chunk=chunk)


def test_a_second_leader_in_one_term_is_a_contradiction():
    node = SingleEngine()
    node.append("n2", 1, (1, 0), 1)
    with pytest.raises(Contradiction, match="both leader"):
        node.append("n3", 1, (1, 0), 1)
