"""A leader sends entries to its followers while it writes them to its own disk."""

from coord.core.ids import NodeName
from coord.core.nodes import Node
from coord.engine.interface import Ready
from coord.engine.raft.stepper import Stepper
from coord.engine.raft.syncobj import SyncObj
from coord.store.v1 import peer_pb2
from tests.support.engine.cluster import Cluster
from tests.support.engine.safeguards import fails_without
from tests.support.engine.single_engine import SingleEngine
from tools.sim.env.disk import PowerLoss

N1, N2 = NodeName("n1"), NodeName("n2")


def test_entries_leave_before_the_sync_and_commit_after_it() -> None:
    node = SingleEngine()
    raft_term = node.become_leader()
    node.engine.propose(b"a")
    ready = node.engine.step()
    assert ready.must_sync
    assert {(to, m.append.entries[-1].command[1:]) for to, m in ready.early} == {
        ("n2", b"a"),
        ("n3", b"a"),
    }
    assert not ready.outbox
    append = ready.early[0][1].append
    reply = peer_pb2.AppendReply(
        success=True, next_index=append.entries[-1].index + 1, sequence=append.sequence
    )
    node.engine.receive(N2, peer_pb2.Raft(raft_term=raft_term, append_reply=reply))
    node.engine.sync()
    assert node.engine.step().committed, "a reply received during the sync counts after it"


def test_a_followers_ack_waits_for_its_sync() -> None:
    node = SingleEngine()
    append = peer_pb2.Append(previous_index=1)
    append.entries.add(index=2, raft_term=5)
    node.engine.receive(N2, peer_pb2.Raft(raft_term=5, append=append))
    ready = node.engine.step()
    assert ready.must_sync
    assert ready.outbox
    assert not ready.early


def all_at_once(self: Stepper, core: SyncObj, ready: Ready) -> None:
    ready.early, ready.outbox = ready.outbox, []


@fails_without(own_disk_first=[(Stepper, "_release_appends_early", all_at_once)])
def test_a_single_voter_sends_no_commit_before_its_own_sync() -> None:
    """Otherwise its learner would apply an entry that the leader then loses."""
    cluster = Cluster(1)
    cluster.change(lambda roster: roster.with_node(Node(name=N2)))
    cluster.join(N2)
    cluster.commit(b"a")
    cluster.run(0.5)

    def fail(operation: str, name: str) -> None:
        raise PowerLoss

    cluster.members[N1].disk.before = fail
    cluster.propose(N1, b"lost")
    cluster.run(0.5)
    assert cluster.members[N1].engine is None
    cluster.start(N1)
    cluster.commit(b"b")
    cluster.run(0.5)
