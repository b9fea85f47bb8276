"""Random fault schedules that include membership changes."""

import pytest

from coord.core.ids import NodeName
from coord.core.nodes import Node, NodeRole, Roster
from coord.engine.interface import RaftRole
from coord.errors import Conflict, Unavailable
from tests.support.engine.cluster import Cluster
from tests.support.engine.faults import FaultInjector

pytestmark = pytest.mark.slow

SEEDS = range(12)
ROUNDS = 80


class MembershipFaults(FaultInjector):
    """Adds membership changes, proposed at any node that considers itself the leader."""

    def __init__(self, cluster: Cluster) -> None:
        super().__init__(cluster)
        self.emptied: NodeName | None = None
        """The node that lost its disk and is not a voter again yet. Raft tolerates only one."""
        self.changes = 0
        self.kinds += [*[self.add] * 2, self.remove, self.replace, *[self.promote] * 6]

    def propose_nodes(self, leader: NodeName, roster: Roster) -> bool:
        try:
            self.cluster.set_nodes(leader, roster)
        except (Conflict, Unavailable):
            return False
        self.changes += 1
        return True

    def leaders(self) -> list[NodeName]:
        return [
            name
            for name, status in self.cluster.statuses().items()
            if status.role is RaftRole.LEADER
        ]

    def add(self) -> None:
        for leader in self.leaders()[:1]:
            roster = self.cluster.roster(leader)
            if len(roster.nodes) < 6:
                name = NodeName(f"n{len(self.cluster.members) + 1}")
                if self.propose_nodes(leader, roster.with_node(Node(name=name))):
                    self.cluster.join(name)

    def remove(self) -> None:
        """The removed node is not stopped: its process keeps running."""
        for leader in self.leaders():
            roster = self.cluster.roster(leader)
            name = self.rng.one_of([node.name for node in roster.nodes])
            if len(roster.voters) > 2 and self.emptied is None:
                self.propose_nodes(leader, roster.without_node(name))

    def replace(self) -> None:
        """A disk is emptied, and the node rejoins at once, even before it is added again."""
        leader = self.cluster.leader()
        if leader is None or self.emptied or len(self.cluster.roster(leader).voters) < 3:
            return
        voters = sorted(name for name, _ in self.cluster.roster(leader).voters)
        self.emptied = self.rng.one_of([name for name in voters if name != leader])
        self.cluster.join(self.emptied)

    def promote(self) -> None:
        for leader in self.leaders():
            roster = self.cluster.roster(leader)
            lost = roster.node(self.emptied) if self.emptied else None
            if lost and lost.role is NodeRole.VOTER and not self.is_itself(lost):
                self.propose_nodes(leader, roster.with_node(Node(name=lost.name)))
            for node in roster.nodes:
                if node.role is NodeRole.LEARNER:
                    self.propose_nodes(leader, roster.with_voter(node.name, b"%d" % node.since))
            status = self.cluster.status(leader)
            settled = status.noop_index <= status.commit_index >= self.index(leader)
            if self.emptied and settled and (lost is None or self.is_itself(lost)):
                self.emptied = None

    def index(self, name: NodeName) -> int:
        return self.cluster.members[name].engine._replicator.membership.index

    def is_itself(self, node: Node) -> bool:
        """The voter is the node with the new disk, not its predecessor."""
        member = self.cluster.members[node.name]
        return (
            node.role is NodeRole.VOTER
            and member.engine is not None
            and member.engine._replicator.membership.since == node.since
        )

    def end(self) -> None:
        self.cluster.heal()
        for name, member in self.cluster.members.items():
            member.disk.before, member.loses_power = None, False
            if member.engine is None:
                self.cluster.start(name)
        self.cluster.reconnect()
        self.cluster.commit(b"still works")
        roster = self.cluster.roster(self.cluster.wait_for_leader())
        lost = roster.node(self.emptied) if self.emptied else None
        if (
            lost
            and self.cluster.members[lost.name].engine._replicator.membership.since != lost.since
        ):
            self.cluster.change(lambda roster: roster.with_node(Node(name=lost.name)))
        for name in [name for name in self.cluster.members if roster.node(name) is None]:
            self.cluster.forget(name)
        super().end()


@pytest.mark.parametrize("seed", SEEDS)
def test_membership_changes_under_faults_lose_nothing_and_never_diverge(seed: int) -> None:
    cluster = Cluster(3 if seed % 2 else 4, seed=f"nodes {seed}")
    injector = MembershipFaults(cluster)
    injector.run(ROUNDS)
    injector.end()
