"""Consecutive writes carry each other's commit index, and nobody else waits long for it."""

import pytest

from coord.core.commands import AddAuditEntry
from coord.store.v1.peer_pb2 import Envelope
from coord.wire.commands import encode_command
from tests.support.node.replicas import Replicas

HOP_MS = 1.5
"""A message takes 1 ms."""


class Cluster(Replicas):
    def __init__(self, size=3):
        self.messages = 0
        super().__init__(size)
        self.leader = self.settle()
        self.follower = next(self.others(self.leader.name))
        self.run(100)

    def send(self, *arguments):
        self.messages += 1
        super().send(*arguments)

    def write(self, count, pause_ms=0):
        for _ in range(count):
            self.run(pause_ms)
            outcome = self.submit(self.leader, AddAuditEntry(request_id=str(self.clock.ms)))
        return outcome.index

    def expect_at_follower(self, index, within_ms):
        followers = list(self.others(self.leader.name))
        self.until(lambda: all(f.replica.state.applied >= index for f in followers), within_ms)


def test_a_write_in_a_series_costs_little_more_than_one_append_and_one_reply():
    cluster = Cluster()
    cluster.write(6)
    before = cluster.messages
    cluster.write(20)
    assert cluster.messages - before <= 20 * 2 + 6


def test_the_last_write_of_a_series_does_not_wait_for_a_heartbeat():
    cluster = Cluster()
    cluster.expect_at_follower(cluster.write(10), 11 + HOP_MS)


@pytest.mark.parametrize(("count", "pause_ms"), [(1, 0), (4, 0), (10, 12)])
def test_other_writes_are_announced_at_once(count, pause_ms):
    cluster = Cluster()
    cluster.write(10)
    cluster.run(20)
    cluster.expect_at_follower(cluster.write(count, pause_ms), HOP_MS)


def test_a_caller_of_a_follower_ends_the_series():
    cluster = Cluster()
    cluster.write(10)
    cluster.follower.replica.read_barrier(99)
    cluster.follower.step()
    cluster.expect_at_follower(cluster.write(1), HOP_MS)


def lagging(cluster):
    last = cluster.leader.engine.status().last_index
    return [node for node in cluster.nodes.values() if node.engine.status().last_index < last]


def in_series(size=3):
    """A cluster in which a bare majority has the latest write."""
    cluster = Cluster(size)
    cluster.write(7)
    assert len(lagging(cluster)) == size // 2
    return cluster


@pytest.mark.parametrize("size", [3, 5])
def test_a_silent_follower_delays_only_one_write_of_a_series(size):
    cluster = in_series(size)
    needed = next(n for n in cluster.others(cluster.leader.name) if n not in lagging(cluster))
    cluster.cut.add(frozenset((cluster.leader.name, needed.name)))
    began_ms = cluster.clock.ms
    cluster.write(20)
    assert cluster.clock.ms - began_ms <= 11 + 20 * 2.1


def test_no_follower_falls_far_behind_in_a_long_series():
    cluster = in_series()
    for _ in range(60):
        index = cluster.write(1)
        assert all(node.replica.state.applied >= index - 14 for node in cluster.nodes.values())


def test_a_renewal_and_its_commit_reach_every_follower_at_once():
    cluster = Cluster()
    session = cluster.join(cluster.leader, "a")
    for sequence in range(1, 6):
        cluster.write(6 + sequence)
        cluster.heartbeat(cluster.leader, session, sequence)
        for _ in range(100):
            if sequence not in cluster.acked(cluster.leader, session):
                cluster.write(1)
        cluster.write(1)
        assert all(sequence in cluster.acked(node, session) for node in cluster.nodes.values())


def test_a_leader_whose_sync_stalls_sends_what_it_held_back():
    cluster = in_series()
    leader = cluster.leader
    leader.replica.submit("stalls", encode_command(AddAuditEntry(request_id="stalls")))
    [(peer, message)] = leader.replica.step().early
    leader.alive = False
    for to, envelope in [(peer, Envelope(raft=message)), *leader.replica.poll_sync()]:
        cluster.send(leader.name, to, envelope)
    cluster.until(lambda: not lagging(cluster), HOP_MS)


@pytest.mark.parametrize("size", [3, 5])
def test_a_leader_that_dies_in_a_series_is_replaced_without_a_timeout(size):
    cluster = in_series(size)
    written = set(cluster.leader.replica.state.requests)
    cluster.leader.crash()
    cluster.until(lambda: cluster.active_leaders, 100)
    assert written <= set(cluster.settle().replica.state.requests)
