"""Bulk data on a link of 1 Mbit/s causes no election, hardly delays commits, and is sent once."""

from dataclasses import replace

import pytest

from coord.core.nodes import Node
from coord.engine.interface import RaftRole
from coord.store.v1.command_pb2 import Command
from tests.support.engine.cluster import SETTINGS, Bottleneck, Cluster

MB = 1_000_000


class Lagging(Cluster):
    """`late` has missed the commands, and starts again behind a slow link."""

    def __init__(self, size=3, *, commands=(), snapshot_bytes=0, tail_kept=20):
        settings = replace(SETTINGS, tail_kept=tail_kept)
        super().__init__(size, settings=settings, payload_bytes=snapshot_bytes)
        self.head = self.wait_for_leader()
        self.late, *self.healthy = (name for name in self.members if name != self.head)
        self.run(0.2)
        self.stop(self.late)
        self.commit(*[b"%d" % number for number in range(30)], *commands)
        self.run(0.1)
        for name in (self.head, *self.healthy) if snapshot_bytes else ():
            self.snapshot(name)
        self.run(0.1)
        self.slow = Bottleneck()
        for (_, to), link in self.links.items():
            link.bottleneck = self.slow if to == self.late else None
        self.goal, self.term = self.status(self.head).last_index, self.status(self.head).raft_term

    def caught_up(self):
        return self.members[self.late].applied >= self.goal

    def is_undisturbed(self):
        terms = {status.raft_term for status in self.statuses().values()}
        return terms == {self.term} and self.status(self.head).role is RaftRole.LEADER

    def commit_small(self):
        """Returns how long a commit took, and pauses as a leader does between renewals."""
        began_s = self.now_s
        self.commit(b"at %f" % began_s)
        took_s = self.now_s - began_s
        self.run(0.05)
        return took_s


BACKLOGS = {
    "snapshot": {"snapshot_bytes": MB},
    "small entries": {"commands": [b"%1000d" % number for number in range(950)]},
    "large entry": {"commands": [bytes(MB)]},
    "snapshot that ends with a large entry": {"commands": [bytes(MB)], "snapshot_bytes": MB},
    "log that is larger than the snapshot": {
        "commands": [bytes([number]) * MB for number in range(4)],
        "snapshot_bytes": MB,
        "tail_kept": 1000,
    },
}


@pytest.mark.slow
@pytest.mark.parametrize("backlog", BACKLOGS)
def test_a_follower_that_the_majority_needs_catches_up_without_an_election(backlog):
    cluster = Lagging(**BACKLOGS[backlog])
    for link in cluster.links.values():
        link.delay_s = 0.02
    cluster.start(cluster.late)
    cluster.run(0.3)
    cluster.stop(cluster.healthy[0])
    cluster.until(cluster.caught_up, 12)
    assert cluster.is_undisturbed()
    assert cluster.slow.sent_bytes < 1.2 * MB


@pytest.mark.slow
@pytest.mark.parametrize(
    ("backlog", "size"), [("snapshot", 5), ("small entries", 3), ("large entry", 3)]
)
def test_a_transfer_leaves_room_on_the_leaders_uplink(backlog, size):
    cluster = Lagging(size, **BACKLOGS[backlog])
    for (sender, _), link in cluster.links.items():
        link.bottleneck = cluster.slow if sender == cluster.head else None
    cluster.start(cluster.late)
    end_s = cluster.now_s + 15
    while not cluster.caught_up():
        assert cluster.commit_small() < 0.15
        assert cluster.now_s < end_s
    assert cluster.is_undisturbed()


@pytest.mark.slow
def test_a_large_entry_reaches_four_followers_over_one_uplink():
    cluster = Cluster(5)
    head, uplink = cluster.wait_for_leader(), Bottleneck()
    cluster.commit(bytes(MB))  # What was learned about the fast link must not last.
    cluster.run(2)
    for (sender, _), link in cluster.links.items():
        link.bottleneck = uplink if sender == head else None
    cluster.propose(head, b"x" * 200_000)
    cluster.until(lambda: b"x" * 200_000 in cluster.acknowledged)
    assert list(cluster.leaders.values()) == [head]


@pytest.mark.slow
@pytest.mark.parametrize("size", [3, 5])
def test_commits_go_on_while_a_large_request_is_on_its_way_to_the_majority(size):
    cluster = Lagging(size)
    cluster.start(cluster.late)
    cluster.until(cluster.caught_up)
    for (sender, _), link in cluster.links.items():
        link.bottleneck = cluster.slow if sender == cluster.head else None
    requests = [Command(configure={"actor": x * 100_000}).SerializeToString() for x in "ab"]
    for request in requests:
        cluster.propose(cluster.head, request)
    while requests[1] not in cluster.acknowledged:
        assert cluster.commit_small() < 0.4
        assert cluster.now_s < 15
    assert [command for command in cluster.acknowledged if command in requests] == requests
    assert cluster.is_undisturbed()


def test_transfers_do_not_wait_for_the_window():
    cluster = Cluster(3)
    head = cluster.wait_for_leader()
    cluster.run(2)
    for link in cluster.links.values():
        link.delay_s = 0.03
    transfers = [Command(transfer={"request_id": x * 12_000}).SerializeToString() for x in "abcd"]
    began_s = cluster.now_s
    for transfer in transfers:
        cluster.propose(head, transfer)
    cluster.until(lambda: transfers[-1] in cluster.acknowledged)
    assert cluster.now_s - began_s < 0.12  # Less than two simulated round trips.


def test_a_large_request_commits_although_nothing_else_is_proposed():
    cluster = Cluster(3)
    head = cluster.wait_for_leader()
    cluster.run(0.2)
    request = Command(configure={"actor": "a" * 100_000}).SerializeToString()
    cluster.propose(head, request)
    cluster.run(1)
    assert request in cluster.acknowledged


def test_a_request_that_was_sent_ahead_is_dropped_with_the_leadership():
    cluster = Cluster(3)
    head, request = cluster.wait_for_leader(), Command(configure={"actor": "a" * MB})
    cluster.cut(head)
    cluster.propose(head, request.SerializeToString())
    cluster.until(lambda: cluster.members[head].dropped)
    cluster.heal()
    cluster.commit(b"later")
    assert cluster.applied_anywhere == {b"later"}


@pytest.mark.slow
def test_a_joining_node_is_filled_over_a_slow_link():
    cluster = Lagging(snapshot_bytes=MB)
    new = cluster.join("n4")
    for (sender, _), link in cluster.links.items():
        link.bottleneck = cluster.slow if sender == cluster.head else None
    cluster.set_nodes(cluster.head, cluster.roster(cluster.head).with_node(Node(name=new)))
    cluster.until(lambda: cluster.members[new].applied > cluster.goal, 12)
    assert cluster.is_undisturbed()


@pytest.mark.slow
@pytest.mark.parametrize("backlog", ["snapshot", "large entry"])
@pytest.mark.parametrize("interruption", ["connection", "election", "leader"])
def test_a_transfer_resumes(backlog, interruption):
    cluster = Lagging(**BACKLOGS[backlog])
    cluster.start(cluster.late)
    cluster.run(4)
    if interruption == "leader":
        cluster.stop(cluster.head)
    else:
        if backlog == "snapshot":
            cluster.commit_small()
            cluster.snapshot(cluster.head)
        cluster.reconnect()
    if interruption == "election":
        cluster.stop(cluster.healthy[0])
        cluster.cut(cluster.head)
        cluster.run(1)
        cluster.heal()
    cluster.until(cluster.caught_up)
    assert cluster.is_undisturbed() == (interruption == "connection")
    assert cluster.slow.sent_bytes < 1.2 * MB


@pytest.mark.slow
def test_one_snapshot_is_enough_while_the_leader_takes_newer_ones():
    cluster = Lagging(snapshot_bytes=MB)
    cluster.start(cluster.late)
    for _ in range(120):
        cluster.commit_small()
        cluster.commit_small()
        cluster.snapshot(cluster.head)
    late, status = cluster.members[cluster.late], cluster.status(cluster.head)
    assert (late.installs, late.applied) == (1, status.last_index)
    assert status.last_index - status.first_index < 30, "the log is compacted again"


@pytest.mark.slow
def test_the_log_that_is_kept_for_a_transfer_is_bounded():
    cluster = Lagging(snapshot_bytes=MB, tail_kept=0)
    cluster.start(cluster.late)
    cluster.run(1)
    for number in range(4):
        cluster.commit(bytes([number]) * MB)
        cluster.snapshot(cluster.head)
    cluster.run(0.1)
    assert cluster.status(cluster.head).first_index > cluster.goal
    cluster.goal = cluster.status(cluster.head).last_index
    cluster.until(cluster.caught_up, 20)
