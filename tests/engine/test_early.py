"""A leader's entries are on their way to the others while its own disk writes them."""

from coord.core.ids import NodeName
from coord.core.nodes import Node
from coord.engine.port import Ready
from coord.engine.raft.stepper import Stepper
from coord.engine.raft.syncobj import SyncObj
from coord.sim.env.disk import PowerLoss
from coord.store.v1 import peer_pb2
from tests.engine.cluster import Cluster
from tests.engine.lone import Lone
from tests.engine.safeguards import needs

N1, N2 = NodeName("n1"), NodeName("n2")


def test_entries_leave_before_the_sync_and_commit_after_it() -> None:
    lone = Lone()
    raft_term = lone.lead()
    lone.engine.propose(b"a")
    ready = lone.engine.step()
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
    lone.engine.receive(N2, peer_pb2.Raft(raft_term=raft_term, append_reply=reply))
    lone.engine.sync()
    assert lone.engine.step().committed, "an answer that came during the sync counts after it"


def test_a_followers_word_waits_for_its_disk() -> None:
    lone = Lone()
    append = peer_pb2.Append(previous_index=1)
    append.entries.add(index=2, raft_term=5)
    lone.engine.receive(N2, peer_pb2.Raft(raft_term=5, append=append))
    ready = lone.engine.step()
    assert ready.must_sync
    assert ready.outbox
    assert not ready.early


def all_at_once(self: Stepper, core: SyncObj, ready: Ready) -> None:
    ready.early, ready.outbox = ready.outbox, []


@needs(own_disk_first=[(Stepper, "_release_appends_early", all_at_once)])
def test_a_leader_that_is_the_majority_tells_nobody_what_its_disk_may_still_lose() -> None:
    """Its learner would apply an entry that never was."""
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
