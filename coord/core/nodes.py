"""The cluster configuration (`Roster`) and the rules for changing it.

The configuration is replicated, and its epoch increases by one with each change. Two rules make
changes safe in a running cluster:

- Only one voter is added or removed at a time. Every majority of the old voters then overlaps every
  majority of the new ones, so the two cannot decide differently.
- A new node starts as a learner, which receives all entries but does not vote. A second change
  makes it a voter once it has caught up.

The identity of a node is its name together with the epoch at which it joined (`since`). A node that
rejoins under an old name with an empty disk is a different node, and its votes and acknowledgements
never count for the one that it replaced.
"""

from collections.abc import Iterable
from dataclasses import dataclass, replace
from enum import IntEnum

from coord.core.ids import NodeName

REMOVED_KEPT = 1000
"""How many incarnations of removed nodes are remembered."""
NODES_MAX = 64
"""Limited because the leader sends every entry to every node."""


class NodeRole(IntEnum):
    VOTER = 0
    LEARNER = 1
    """Becomes a voter automatically once it has caught up."""
    OBSERVER = 2
    """Replicates the log and serves clients, but never votes."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Node:
    """One coordinator process. Addresses are host:port."""

    name: NodeName
    role: NodeRole = NodeRole.VOTER
    since: int = 0
    """The epoch at which the node joined. 0: it is one of the initial nodes."""
    incarnation: bytes = b""
    """The random ID of the node's data directory. Empty: not known yet."""
    peer: str = ""
    api: str = ""
    http: str = ""
    zone: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class Roster:
    """The cluster configuration: which nodes belong to the cluster, and in which role."""

    epoch: int = 0
    """0: the initial configuration, which is not stored in the log."""
    level: int = 0
    """The feature level that every node must support (see `coord.core.levels`)."""
    nodes: tuple[Node, ...] = ()
    removed: tuple[bytes, ...] = ()
    """Incarnations that may never rejoin."""

    def node(self, name: str) -> Node | None:
        return next((node for node in self.nodes if node.name == name), None)

    @property
    def voters(self) -> frozenset[tuple[NodeName, int]]:
        return frozenset((n.name, n.since) for n in self.nodes if n.role is NodeRole.VOTER)

    # ---- configuration changes ----

    def with_node(self, node: Node) -> "Roster":
        """Adds `node` as a learner or observer, replacing any node of the same name."""
        epoch = self.epoch + 1
        rest = self.without_node(node.name)
        role = NodeRole.OBSERVER if node.role is NodeRole.OBSERVER else NodeRole.LEARNER
        return replace(rest, nodes=(*rest.nodes, replace(node, role=role, since=epoch)))

    def without_node(self, name: NodeName) -> "Roster":
        gone = tuple(n.incarnation for n in self.nodes if n.name == name and n.incarnation)
        return replace(
            self,
            epoch=self.epoch + 1,
            nodes=tuple(node for node in self.nodes if node.name != name),
            removed=(*self.removed, *gone)[-REMOVED_KEPT:],
        )

    def with_voter(self, name: NodeName, incarnation: bytes) -> "Roster":
        """Promotes the learner `name` to a voter, and binds the name to this incarnation."""
        nodes = tuple(
            replace(node, role=NodeRole.VOTER, incarnation=incarnation)
            if node.name == name
            else node
            for node in self.nodes
        )
        return replace(self, epoch=self.epoch + 1, nodes=nodes)


def initial_roster(names: Iterable[NodeName]) -> Roster:
    """The configuration of a cluster whose membership has never changed."""
    return Roster(nodes=tuple(Node(name=name) for name in sorted(set(names))))


def why_invalid_change(old: Roster, new: Roster) -> str:
    """Why `new` cannot replace `old`. Empty if the change is valid."""
    names = [node.name for node in new.nodes]
    if new.epoch != old.epoch + 1:
        return f"the cluster configuration changed meanwhile (epoch {old.epoch}); try again"
    if len(set(names)) != len(names) or len(names) > NODES_MAX:
        return f"a cluster has at most {NODES_MAX} nodes, each with a unique name"
    if not new.voters:
        return "the last voting node cannot be removed"
    if len(old.voters ^ new.voters) > 1:
        return "only one voting node can be added or removed at a time"
    if any(node.incarnation in new.removed for node in new.nodes):
        return "a removed node cannot rejoin with the same data directory"
    before = {(node.name, node.since) for node in old.nodes}
    for node in new.nodes:
        if (node.name, node.since) in before:
            continue
        if node.role is NodeRole.VOTER or node.since != new.epoch:
            return f"node '{node.name}' must join as a learner before it can vote"
    return ""
