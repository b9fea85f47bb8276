"""The engine as its node sees it."""

import pytest

from coord.core.ids import LogIndex, NodeName
from coord.engine.port import RaftRole, StateSnapshot
from coord.engine.raft import stepper
from coord.engine.raft.progress import IN_FLIGHT_BYTES
from coord.engine.settings import EngineSettings
from coord.errors import BrokenInvariant, ConfigError, StorageError, TooMuch
from coord.store.v1.peer_pb2 import AppendReply
from tests.engine.cluster import Cluster
from tests.engine.lone import Lone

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


def test_a_single_node_leads_itself_from_its_first_step() -> None:
    lone = Lone(size=1)
    assert [entry.index for entry in lone.step().committed] == [1, 2]
    number = lone.engine.propose(b"a")
    ready = lone.step()
    assert ready.placed == [(number, 3, 1)]
    assert [(entry.index, entry.command) for entry in ready.committed] == [(3, b"a")]


def test_a_command_is_sent_in_its_step_and_committed_with_the_first_answer() -> None:
    lone = Lone()
    raft_term = lone.lead()
    number = lone.engine.propose(b"a")
    ready = lone.step()
    assert ready.placed == [(number, 3, raft_term)]
    assert ready.appended == [(3, raft_term)]
    assert {(to, message.append.entries[-1].index) for to, message in ready.outbox} == {
        ("n2", 3),
        ("n3", 3),
    }
    answer = AppendReply(success=True, next_index=4, sequence=ready.outbox[0][1].append.sequence)
    ready = lone.hear("n2", raft_term, append_reply=answer)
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


def test_what_was_not_made_durable_cannot_be_stepped_over() -> None:
    lone = Lone(size=1)
    lone.engine.step()
    with pytest.raises(BrokenInvariant, match="made durable"):
        lone.engine.step()


def test_proposals_are_bounded_in_size_and_number(monkeypatch: pytest.MonkeyPatch) -> None:
    lone = Lone(size=1, max_command_bytes=100)
    with pytest.raises(TooMuch, match="above the limit of 100"):
        lone.engine.propose(bytes(101))
    monkeypatch.setattr(stepper, "PROPOSALS_MAX", 2)
    lone.engine.propose(b"a")
    lone.engine.propose(b"b")
    with pytest.raises(TooMuch, match="wait already"):
        lone.engine.propose(b"c")


def test_election_timeouts_shorter_than_three_heartbeats_are_refused() -> None:
    with pytest.raises(ConfigError, match="3 \\* 50"):
        EngineSettings(election_min_ms=100)


# ---- handing over ----


def test_leadership_is_handed_over_within_a_few_round_trips_even_under_load() -> None:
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


def test_a_leader_whose_disk_is_nearly_full_hands_over() -> None:
    cluster = Cluster(3, settings=EngineSettings(tail_kept=20, free_bytes_min=1 << 20))
    leader = cluster.wait_for_leader()
    cluster.commit(b"with room")
    cluster.members[leader].disk.capacity_bytes = 1 << 19
    cluster.until(lambda: cluster.leader() not in (leader, None))
    cluster.run(0.3)
    assert cluster.wait_for_leader() != leader
    cluster.commit(b"under another leader")


def test_leadership_stays_where_nobody_can_take_it() -> None:
    cluster = Cluster(3)
    leader = cluster.wait_for_leader()
    cluster.run(0.2)
    follower, other = (name for name in cluster.members if name != leader)
    assert not cluster.members[follower].engine.transfer_leadership()
    cluster.stop(other)
    cluster.run(0.3)
    assert not cluster.members[leader].engine.transfer_leadership(other)
    assert cluster.members[leader].engine.transfer_leadership()


def test_a_leader_whose_successor_fails_leads_on() -> None:
    lone = Lone()
    raft_term = lone.lead()
    lone.hear("n2", raft_term, append_reply=AppendReply(success=True, next_index=3, sequence=1))
    assert lone.engine.transfer_leadership(N2)
    lone.engine.propose(b"a")
    assert lone.step().dropped
    for sequence in range(2, 8):
        answer = AppendReply(success=True, next_index=3, sequence=sequence)
        lone.hear("n2", raft_term, append_reply=answer)
        lone.step(after_s=0.05)
    lone.engine.propose(b"b")
    assert lone.step().placed


# ---- snapshots ----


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


def test_behind_a_snapshot_the_log_keeps_so_many_entries_and_no_more_than_so_many_bytes() -> None:
    for tail_bytes, kept in ((1 << 20, 20), (500, 5), (0, 1)):
        lone = Lone(size=1, tail_kept=20, tail_bytes=tail_bytes)
        lone.step()
        for _ in range(60):
            lone.engine.propose(bytes(125))
            lone.step()
        lone.engine.save(StateSnapshot(LogIndex(50), 1, b"state"))
        lone.engine.compact(LogIndex(50))
        lone.step()
        assert lone.engine.status().first_index == 50 - kept


def test_a_long_log_is_cut_in_parts(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(stepper, "COMPACT_PER_STEP", 20)
    lone = Lone(size=1, tail_kept=5)
    lone.step()
    for _ in range(60):
        lone.engine.propose(b"x")
        lone.step()
    lone.engine.save(StateSnapshot(LogIndex(50), 1, b"state"))
    lone.engine.compact(LogIndex(50))
    firsts = []
    for _ in range(4):
        lone.step()
        firsts.append(lone.engine.status().first_index)
    assert firsts == [21, 41, 45, 45]


def test_an_older_snapshot_never_replaces_a_newer_one() -> None:
    lone = Lone(size=1)
    lone.step()
    for command in (b"a", b"b"):
        lone.engine.propose(command)
        lone.step()
    lone.engine.save(StateSnapshot(LogIndex(4), 1, b"newer"))
    lone.engine.save(StateSnapshot(LogIndex(3), 1, b"older"))
    lone.start()
    assert lone.engine.status().commit_index == 4


def test_a_node_whose_snapshot_is_damaged_does_not_start() -> None:
    lone = Lone(size=1)
    lone.step()
    lone.engine.save(StateSnapshot(LogIndex(2), 1, b"state"))
    lone.disk.flip("snapshot", 60)
    with pytest.raises(StorageError, match="damaged"):
        lone.start()


# ---- a slow follower ----


def test_a_follower_that_does_not_answer_is_not_flooded() -> None:
    lone = Lone()
    raft_term = lone.lead()
    sent = 0
    for i in range(60):
        lone.engine.propose(bytes(1 << 20))
        lone.hear("n2", raft_term, append_reply=AppendReply(sequence=i))
        sent += sum(
            len(entry.command)
            for to, message in lone.step().outbox
            if to == "n3"
            for entry in message.append.entries
        )
    assert lone.engine.status().role is RaftRole.LEADER
    assert sent <= IN_FLIGHT_BYTES + 4 * (1 << 20)
