"""Heartbeats that change nothing are answered at once; whatever else is said waits for a step."""

from coord.core.ids import NodeName
from coord.engine.port import RaftRole
from coord.store.v1 import peer_pb2
from tests.engine.cluster import Cluster
from tests.engine.lone import Lone

LEADER = NodeName("n2")


def heartbeat(index: int, *, commit: int = 0) -> peer_pb2.Raft:
    append = peer_pb2.Append(previous_index=index, previous_term=1, commit_index=commit, sequence=9)
    return peer_pb2.Raft(raft_term=1, append=append)


def follower() -> Lone:
    """Has entries up to 3 of term 1, of which none is known to be committed."""
    lone = Lone()
    lone.follow(LEADER, 1, (1, 0), 1, 1)
    return lone


def test_a_heartbeat_without_news_is_answered_without_a_step() -> None:
    lone = follower()
    answer = lone.engine.receive(LEADER, heartbeat(3))
    assert answer is not None
    reply = answer.append_reply
    assert (reply.success, reply.next_index, reply.sequence) == (True, 4, 9)
    assert not lone.engine.has_input


def test_news_wait_for_a_step() -> None:
    lone = follower()
    assert lone.engine.receive(LEADER, heartbeat(3, commit=3)) is None
    assert lone.engine.has_input
    assert lone.engine.receive(LEADER, heartbeat(3)) is None, "nothing overtakes what is noted"


def test_nothing_is_answered_before_the_log_is_on_disk() -> None:
    lone = follower()
    append = heartbeat(3)
    append.append.entries.add(index=4, raft_term=1, command=b"\0entry")
    lone.engine.receive(LEADER, append)
    assert lone.engine.step().must_sync
    assert lone.engine.receive(LEADER, heartbeat(4)) is None
    lone.engine.sync()
    assert lone.engine.receive(LEADER, heartbeat(4)) is None, "the one before comes first"


def test_an_idle_cluster_takes_steps_only_to_send_heartbeats() -> None:
    cluster = Cluster()
    cluster.run(5)
    before = {name: member.steps for name, member in cluster.members.items()}
    cluster.run(10)
    for name, member in cluster.members.items():
        engine = member.engine
        assert engine
        steps = member.steps - before[name]
        periods = 10_000 / cluster.settings.append_period_ms
        if engine.status().role is RaftRole.LEADER:
            assert steps <= 1.1 * periods
        else:
            assert steps <= 0.5 * periods
