"""The engine, through the interface that the node uses."""

import pytest

from coord.core.commands import Renew
from coord.core.ids import LogIndex, NodeName
from coord.engine.interface import StateSnapshot
from coord.engine.raft import stepper
from coord.engine.raft.progress import IN_FLIGHT_BYTES, FollowerProgress
from coord.engine.settings import EngineSettings
from coord.errors import BrokenInvariant, ConfigError, StorageError, TooMuch
from coord.store.v1.peer_pb2 import AppendReply
from coord.wire.commands import encode_command
from tests.support.engine.cluster import Cluster
from tests.support.engine.safeguards import fails_without
from tests.support.engine.single_engine import SingleEngine

N2 = NodeName("n2")


def test_three_nodes_elect_one_leader_and_agree() -> None:
    cluster = Cluster(3)
    cluster.commit(b"a", b"b", b"c")
    cluster.run(0.2)
    assert [member.commands for member in cluster.members.values()] == [[b"a", b"b", b"c"]] * 3
    assert len(cluster.leaders) == 1


def test_what_was_acknowledged_survives_a_power_cut_of_all() -> None:
    cluster = Cluster(3)
    cluster.commit(b"a", b"b")
    for name in cluster.members:
        cluster.stop(name, power=True)
    for name in cluster.members:
        cluster.start(name)
    cluster.commit(b"c")
    cluster.run(0.2)
    assert [member.commands for member in cluster.members.values()] == [[b"a", b"b", b"c"]] * 3


def test_a_single_node_is_leader_from_its_first_step() -> None:
    node = SingleEngine(size=1)
    assert [entry.index for entry in node.step().committed] == [1, 2]
    number = node.engine.propose(b"a")
    ready = node.step()
    assert ready.placed == [(number, 3, 1)]
    assert [(entry.index, entry.command) for entry in ready.committed] == [(3, b"a")]


def test_a_command_is_sent_in_its_step_and_committed_with_the_first_answer() -> None:
    node = SingleEngine()
    raft_term = node.become_leader()
    number = node.engine.propose(b"a")
    ready = node.step()
    assert ready.placed == [(number, 3, raft_term)]
    assert ready.appended == [(3, raft_term)]
    assert {(to, message.append.entries[-1].index) for to, message in ready.outbox} == {
        ("n2", 3),
        ("n3", 3),
    }
    answer = AppendReply(success=True, next_index=4, sequence=ready.outbox[0][1].append.sequence)
    ready = node.deliver("n2", raft_term, append_reply=answer)
    assert [entry.index for entry in ready.committed] == [2, 3]
    assert {message.append.commit_index for _, message in ready.outbox} == {3}


def test_an_idle_cluster_steps_only_for_heartbeats() -> None:
    cluster = Cluster(3)
    cluster.wait_for_leader()
    cluster.run(0.5)
    before = sum(member.steps for member in cluster.members.values())
    cluster.run(10.0)
    steps = sum(member.steps for member in cluster.members.values()) - before
    assert steps <= 10 * 20 * 5 + 10  # A heartbeat: the leader, two followers, two answers.


def test_a_step_before_the_previous_sync_is_refused() -> None:
    node = SingleEngine(size=1)
    node.engine.step()
    with pytest.raises(BrokenInvariant, match="before sync"):
        node.engine.step()


def test_proposals_are_bounded_in_size_and_number(monkeypatch: pytest.MonkeyPatch) -> None:
    node = SingleEngine(size=1, max_command_bytes=100)
    with pytest.raises(TooMuch, match="above the limit of 100"):
        node.engine.propose(bytes(101))
    monkeypatch.setattr(stepper, "PROPOSALS_MAX", 2)
    node.engine.propose(b"a")
    node.engine.propose(b"b")
    with pytest.raises(TooMuch, match="already queued"):
        node.engine.propose(b"c")


def test_election_timeouts_shorter_than_three_heartbeats_are_refused() -> None:
    with pytest.raises(ConfigError, match="3 \\* 50"):
        EngineSettings(election_min_ms=100)


# ---- leadership transfer ----


def test_leadership_is_transferred_within_a_few_round_trips_under_load() -> None:
    cluster = Cluster(3)
    old = cluster.wait_for_leader()
    cluster.run(0.2)
    for i in range(50):
        cluster.propose(old, b"%d" % i)
    other = next(name for name in cluster.members if name != old)
    assert cluster.members[old].engine.transfer_leadership(other)
    cluster.until(lambda: cluster.leader() == other, limit_s=0.02)
    cluster.run(0.5)
    assert len(cluster.leaders) == 2


def test_a_leader_whose_disk_is_nearly_full_transfers_leadership() -> None:
    cluster = Cluster(3, settings=EngineSettings(tail_kept=20, free_bytes_min=1 << 20))
    leader = cluster.wait_for_leader()
    cluster.commit(b"with space")
    cluster.members[leader].disk.capacity_bytes = 1 << 19
    cluster.until(lambda: cluster.leader() not in (leader, None))
    cluster.run(0.3)
    assert cluster.wait_for_leader() != leader
    cluster.commit(b"under another leader")


def test_a_transfer_is_refused_if_no_peer_can_take_over() -> None:
    cluster = Cluster(3)
    leader = cluster.wait_for_leader()
    cluster.run(0.2)
    follower, other = (name for name in cluster.members if name != leader)
    assert not cluster.members[follower].engine.transfer_leadership()
    cluster.stop(other)
    cluster.run(0.3)
    assert not cluster.members[leader].engine.transfer_leadership(other)
    assert cluster.members[leader].engine.transfer_leadership()


def test_a_leader_continues_after_a_failed_transfer() -> None:
    node = SingleEngine()
    raft_term = node.become_leader()
    node.deliver("n2", raft_term, append_reply=AppendReply(success=True, next_index=3, sequence=1))
    assert node.engine.transfer_leadership(N2)
    node.engine.propose(b"a")
    assert node.step().dropped
    for sequence in range(2, 8):
        answer = AppendReply(success=True, next_index=3, sequence=sequence)
        node.deliver("n2", raft_term, append_reply=answer)
        node.step(after_s=0.05)
    node.engine.propose(b"b")
    assert node.step().placed


# ---- snapshots ----


@pytest.mark.slow
def test_a_large_snapshot_arrives_over_a_link_that_loses_messages() -> None:
    settings = EngineSettings(tail_kept=2, free_bytes_min=0)
    cluster = Cluster(3, settings=settings, snapshot_every=5, payload_bytes=5 << 20)
    late = next(name for name in cluster.members if name != cluster.wait_for_leader())
    cluster.stop(late)
    for i in range(20):
        cluster.commit(b"%d" % i)
    for (a, b), link in cluster.links.items():
        link.lost = 0.3 if late in (a, b) else 0.0
    cluster.start(late)
    cluster.until(lambda: cluster.members[late].applied > 20)
    assert cluster.members[late].installs == 1
    assert cluster.leader() is not None


def test_after_a_restart_only_what_follows_the_snapshot_is_applied() -> None:
    cluster = Cluster(3)
    cluster.commit(b"a")
    cluster.run(0.2)
    name = next(iter(cluster.members))
    cluster.snapshot(name)
    cluster.commit(b"b")
    cluster.stop(name)
    cluster.start(name)
    cluster.until(lambda: cluster.members[name].commands == [b"b"])


def test_the_tail_kept_before_a_snapshot_is_limited_by_count_and_size() -> None:
    for tail_bytes, kept in ((1 << 20, 20), (500, 5), (0, 1)):
        node = SingleEngine(size=1, tail_kept=20, tail_bytes=tail_bytes)
        node.step()
        for _ in range(60):
            node.engine.propose(bytes(125))
            node.step()
        node.engine.save(StateSnapshot(LogIndex(50), 1, b"state"))
        node.engine.compact(LogIndex(50))
        node.step()
        assert node.engine.status().first_index == 50 - kept


def test_a_long_log_is_compacted_over_several_steps(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(stepper, "COMPACT_PER_STEP", 20)
    node = SingleEngine(size=1, tail_kept=5)
    node.step()
    for _ in range(60):
        node.engine.propose(b"x")
        node.step()
    node.engine.save(StateSnapshot(LogIndex(50), 1, b"state"))
    node.engine.compact(LogIndex(50))
    firsts = []
    for _ in range(4):
        node.step()
        firsts.append(node.engine.status().first_index)
    assert firsts == [21, 41, 45, 45]


def test_an_older_snapshot_never_replaces_a_newer_one() -> None:
    node = SingleEngine(size=1)
    node.step()
    for command in (b"a", b"b"):
        node.engine.propose(command)
        node.step()
    node.engine.save(StateSnapshot(LogIndex(4), 1, b"newer"))
    node.engine.save(StateSnapshot(LogIndex(3), 1, b"older"))
    node.start()
    assert node.engine.status().commit_index == 4


def test_a_node_whose_snapshot_is_damaged_does_not_start() -> None:
    node = SingleEngine(size=1)
    node.step()
    node.engine.save(StateSnapshot(LogIndex(2), 1, b"state"))
    node.disk.flip("snapshot", 60)
    with pytest.raises(StorageError, match="damaged"):
        node.start()


# ---- a slow follower ----


@pytest.mark.slow
@fails_without(in_flight_limit=[(FollowerProgress, "full", False)])
def test_a_follower_that_does_not_answer_is_not_flooded() -> None:
    node = SingleEngine()
    raft_term = node.become_leader()
    sent = {"n2": 0, "n3": 0}
    reply, handles = AppendReply(), (1 << 40,) * 80_000
    for _ in range(20):
        node.engine.propose(encode_command(Renew(handles=handles, sequences=handles)))
        for to, message in node.deliver("n2", raft_term, append_reply=reply).outbox:
            append = message.append
            sent[to] += sum(len(entry.command) for entry in append.entries)
            if to == "n2":
                next_index = append.previous_index + len(append.entries) + 1
                reply = AppendReply(success=True, next_index=next_index, sequence=append.sequence)
    assert sent["n2"] >= 2 * IN_FLIGHT_BYTES
    assert IN_FLIGHT_BYTES <= sent["n3"] <= IN_FLIGHT_BYTES + (2 << 20)
