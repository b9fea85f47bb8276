"""Replication: defects D3 to D6, D12 to D15, D18 and D20 of docs/development/raft.md, each with and
without its safeguard."""

import copy
from dataclasses import replace
from typing import Any

import pytest

from coord.core.ids import LogIndex, NodeName
from coord.engine.interface import RaftRole, StateSnapshot
from coord.engine.raft import snapshot_transfer as transfer
from coord.engine.raft import stepper, validation
from coord.engine.raft.replication import Replicator
from coord.engine.raft.snapshot_transfer import OutgoingSnapshot, SnapshotSender
from coord.engine.raft.stepper import Stepper
from coord.engine.raft.syncobj import SyncObj
from coord.engine.raft.validation import EntryList, LogMatch
from coord.engine.settings import EngineSettings
from coord.engine.storage.journal import Journal
from coord.engine.storage.snapshot import StoredSnapshot
from coord.errors import StorageError
from coord.store.v1 import peer_pb2
from tests.support.engine.cluster import Cluster
from tests.support.engine.safeguards import fails_without, nothing
from tests.support.engine.single_engine import SingleEngine

SNAPSHOT = StoredSnapshot(10, 3, 9, 3, b"\0ten", b"state after ten")


def chunk(snapshot: StoredSnapshot = SNAPSHOT, **changes: Any) -> peer_pb2.SnapshotChunk:
    """The whole snapshot in one chunk."""
    message = SnapshotSender(OutgoingSnapshot.of(snapshot)).chunk(100)
    message.sequence = 1
    message.MergeFrom(peer_pb2.SnapshotChunk(**changes))
    return message


def test_a_snapshot_transfer_resumes_at_any_offset() -> None:
    payload = bytes(range(256)) * (5 * transfer.CHUNK_BYTES // 512)
    sending = SnapshotSender(OutgoingSnapshot.of(replace(SNAPSHOT, payload=payload)))
    received = b""
    for arrives in (1000, 10**9, 10**9, 10**9):
        received += sending.chunk(10**9).data[:arrives]
        sending.resume_at(len(received))
    assert received == payload
    assert sending.chunk(9).data == b""


@fails_without(digest=[(transfer, "is_intact", lambda payload, digest: True)])
def test_d3_a_damaged_snapshot_is_neither_installed_nor_acknowledged() -> None:
    node = SingleEngine()
    ready = node.deliver("n2", 3, snapshot_chunk=chunk(data=b"state after tem"))
    assert ready.install is None
    assert not ready.outbox[-1][1].append_reply.success


def reset_if_different(journal: Journal, snapshot: StoredSnapshot | None) -> None:
    """As the library does it."""
    if snapshot and journal[1][1] != snapshot.index:
        validation.reset_to_snapshot(journal, snapshot)


@fails_without(reconciling=[(stepper, "reconcile", reset_if_different)])
def test_d4_entries_after_the_snapshot_survive_a_crash_before_compaction() -> None:
    cluster = Cluster(1)
    cluster.commit(b"a")
    member = cluster.members[NodeName("n1")]
    member.engine.save(StateSnapshot(LogIndex(member.applied), member.applied_term, member.state))
    cluster.commit(b"b")
    cluster.stop(member.name, power=True)
    cluster.start(member.name)
    cluster.until(lambda: member.commands == [b"b"])


def match_unchecked(log: EntryList, commit_index: int, append: peer_pb2.Append) -> LogMatch:
    """Passes the append to the library unchanged."""
    previous = validation.entry_at(log, append.previous_index)
    assert previous
    entries = [(entry.command, entry.index, entry.raft_term) for entry in append.entries]
    end = entries[-1][1] if entries else log[-1][1]
    return LogMatch(previous, entries, append.commit_index, end)


@fails_without(log_matching=[(validation, "match_append", match_unchecked)])
def test_d5_a_repeated_append_truncates_nothing() -> None:
    node = SingleEngine()
    node.append("n2", 1, (1, 0), 1, 1)
    assert node.append("n2", 1, (3, 1), 1, 1).next_index == 6
    node.append("n2", 1, (1, 0), 1, 1)
    assert node.engine.status().last_index == 5


@fails_without(log_matching=[(validation, "match_append", match_unchecked)])
def test_d5_only_what_was_proven_equal_is_acknowledged_and_committed() -> None:
    node = SingleEngine()
    node.append("n2", 1, (1, 0), 1, 1, 1)
    answer = node.append("n3", 2, (2, 1), commit=4)
    assert answer.next_index == 3
    assert node.engine.status().commit_index == 2


def acknowledge_as_the_library_does(core: SyncObj, peer: NodeName, index: int) -> None:
    message = {"type": "next_node_idx", "next_node_idx": index + 1, "reset": False, "success": True}
    core._SyncObj__onMessageReceived(core.peers[peer], message)


@fails_without(pipelining=[(SyncObj, "handle_ack", acknowledge_as_the_library_does)])
def test_d5_entries_in_flight_are_not_resent() -> None:
    cluster = Cluster(3)
    leader = cluster.wait_for_leader()
    cluster.run(0.2)
    for link in cluster.links.values():
        link.delay_s = 0.02
    before = len(cluster.sent)
    for i in range(20):
        cluster.propose(leader, b"%d" % i)
        cluster.run(0.002)
    cluster.run(0.2)
    sent = sum(len(message.append.entries) for _, _, message in cluster.sent[before:])
    assert sent == 20 * 2


def ignore_terms(
    self: Replicator, peer: NodeName, raft_term: int, reply: peer_pb2.AppendReply
) -> None:
    ON_APPEND_REPLY(self, peer, self.core.term(), reply)


ON_APPEND_REPLY = Replicator._on_append_reply


@fails_without(reply_terms=[(Replicator, "_on_append_reply", ignore_terms)])
def test_d6_an_answer_from_an_earlier_leadership_commits_nothing() -> None:
    node = SingleEngine()
    earlier = node.become_leader()
    node.engine.propose(b"a")
    node.step()
    node.run(0.3)  # No peer replies: it steps down.
    node.become_leader()
    late = peer_pb2.AppendReply(success=True, next_index=5, sequence=2)
    node.deliver("n2", earlier, append_reply=late)
    assert node.engine.status().commit_index == 1


@pytest.mark.slow
@fails_without(rollback_check=[(validation, "check_rollback", nothing)])
def test_d12_a_disk_that_was_rolled_back_stops_its_node() -> None:
    cluster = Cluster(3)
    leader = cluster.wait_for_leader()
    member = next(member for member in cluster.members.values() if member.name != leader)
    before = copy.deepcopy(member.disk)
    cluster.commit(b"a", b"b")
    cluster.run(0.2)
    cluster.stop(member.name)
    member.disk = before
    cluster.start(member.name)
    with pytest.raises(StorageError, match="rolled back"):
        cluster.run(1.0)


@fails_without(rollback_check=[(validation, "check_rollback", nothing)])
def test_d12_a_snapshot_does_not_hide_a_disk_that_was_rolled_back() -> None:
    """The leader has compacted its log, so it sends the node a snapshot instead of entries."""
    cluster = Cluster(3, settings=EngineSettings(tail_kept=2, free_bytes_min=0))
    leader = cluster.wait_for_leader()
    member = next(member for member in cluster.members.values() if member.name != leader)
    before = copy.deepcopy(member.disk)
    cluster.commit(b"a", b"b")
    cluster.run(0.2)
    cluster.stop(member.name)
    cluster.commit(*[b"%d" % i for i in range(15)])
    cluster.snapshot(leader)
    cluster.run(0.2)
    member.disk = before
    cluster.start(member.name)
    with pytest.raises(StorageError, match="rolled back"):
        cluster.run(1.0)


def keep_two(self: Stepper) -> None:
    """As the library does it."""
    position = self._compact_to - 1 - self._journal[0][1]
    if position > 0:
        self._journal.deleteEntriesTo(position)


@fails_without(tail=[(Stepper, "_compact", keep_two)])
def test_d13_a_node_that_missed_little_needs_no_snapshot() -> None:
    cluster = Cluster(3)
    cluster.commit(b"first")
    cluster.run(0.2)
    late = next(name for name in cluster.members if name != cluster.leader())
    cluster.stop(late)
    cluster.commit(*[b"%d" % i for i in range(15)])
    cluster.snapshot(cluster.leader())
    cluster.run(0.1)
    cluster.start(late)
    cluster.until(lambda: cluster.members[late].applied > 15)
    assert cluster.members[late].installs == 0


def trust_leader_commit(
    self: SyncObj, leader: NodeName, raft_term: int, match: LogMatch | None
) -> None:
    if match is not None:
        HANDLE_APPEND(self, leader, raft_term, match)
    else:
        message = {"type": "append_entries", "term": raft_term, "commit_index": 10}
        self._SyncObj__onMessageReceived(self.peers[leader], message)


HANDLE_APPEND = SyncObj.handle_append


@fails_without(own_commit=[(SyncObj, "handle_append", trust_leader_commit)])
def test_d14_a_snapshot_chunk_commits_no_local_entries() -> None:
    node = SingleEngine()
    node.append("n2", 1, (1, 0), 1, 1)
    part = chunk(total_bytes=1000)
    assert [entry.index for entry in node.deliver("n3", 3, snapshot_chunk=part).committed] == []
    assert node.engine.status().commit_index == 1


@fails_without(newer_only=[(validation, "needs_snapshot", lambda *_: True)])
def test_d15_a_late_snapshot_rolls_nothing_back() -> None:
    node = SingleEngine()
    assert node.deliver("n2", 3, snapshot_chunk=chunk()).install
    node.append("n2", 3, (10, 3), 3, 3, commit=12)
    ready = node.deliver("n2", 3, snapshot_chunk=chunk())
    assert ready.install is None
    assert ready.outbox[-1][1].append_reply.next_index == 11
    assert node.engine.status().last_index == 12


@fails_without(volatile_commit=[(Journal, "getRaftCommitIndex", lambda _: 3)])
def test_d18_after_a_restart_a_node_commits_nothing_alone() -> None:
    node = SingleEngine()
    node.append("n2", 1, (1, 0), 1, 1)
    node.cut_power()
    assert [entry.index for entry in node.step().committed] == [1]


def one_back(log: EntryList, index: int, raft_term: int) -> validation.LogEntry:
    """As the library does it."""
    return log[min(max(index - 1 - log[0][1], 0), len(log) - 1)]


@pytest.mark.slow
@fails_without(skipping_terms=[(validation, "last_possible_match", one_back)])
def test_d20_a_long_divergent_tail_is_repaired_in_a_few_round_trips() -> None:
    cluster = Cluster(3)
    old = cluster.wait_for_leader()
    cluster.run(0.2)
    cluster.cut(old)
    for i in range(4000):
        cluster.propose(old, b"lost %d" % i)
    cluster.run(0.1)
    assert cluster.status(old).last_index > 4000
    cluster.until(lambda: cluster.status(old).role is RaftRole.FOLLOWER and cluster.leader())
    cluster.commit(*[b"kept %d" % i for i in range(4000)])
    for link in cluster.links.values():
        link.delay_s = 0.01
    before = len(cluster.sent)
    cluster.heal()
    for i in range(30):  # The leader does not wait for answers.
        cluster.propose(cluster.leader(), b"more %d" % i)
        cluster.run(0.001)
    cluster.until(lambda: cluster.members[old].applied > 4000, limit_s=1.0)
    sent = [message for _, to, message in cluster.sent[before:] if to == old]
    assert sum(len(message.append.entries) for message in sent) < 2 * 4100
