"""Which nodes the cluster consists of, and how one list of them may follow another.

A roster is replicated like everything else, and numbered: its epoch grows by one with each change.
Two rules make changes safe while the cluster works:

- one voter comes or goes at a time. Then every majority of the old voters and every majority of the
  new ones have a node in common, so the two can never decide differently;
- a node begins as a learner: it gets all entries, and counts for nothing. It becomes a voter with a
  second change, once it has what the others have.

A node is its name AND the epoch at which it came (`since`). Whoever comes back under an old name
with an emptied disk is another node: what it says never counts for the one that it replaced.
"""

from collections.abc import Iterable
from dataclasses import dataclass, replace
from enum import IntEnum

from coord.core.ids import NodeName

FEATURE_LEVEL = 3
"""What this version can read and write. 1: the nodes are those of the configuration. 2: rosters.
3: `State.feature_level`, and the rules and fields that depend on it."""
REMOVED_KEPT = 1000
"""Incarnations of removed nodes that are remembered."""
NODES_MAX = 64
"""The leader sends every entry to each of them."""


class NodeRole(IntEnum):
    VOTER = 0
    LEARNER = 1
    """Catches up, then becomes a voter by itself."""
    OBSERVER = 2
    """Has everything and serves everybody, but never votes."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Node:
    """One coordinator process. Addresses are host:port."""

    name: NodeName
    role: NodeRole = NodeRole.VOTER
    since: int = 0
    """The epoch at which it came; 0: it was there from the beginning."""
    incarnation: bytes = b""
    """Of its data directory; empty: not known yet."""
    peer: str = ""
    api: str = ""
    http: str = ""
    zone: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class Roster:
    epoch: int = 0
    """0: as the cluster was founded; nobody has written it down."""
    level: int = 0
    """Features that every node must know (see FEATURE_LEVEL)."""
    nodes: tuple[Node, ...] = ()
    removed: tuple[bytes, ...] = ()
    """Incarnations that never take part again."""

    def node(self, name: str) -> Node | None:
        return next((node for node in self.nodes if node.name == name), None)

    @property
    def voters(self) -> frozenset[tuple[NodeName, int]]:
        return frozenset((n.name, n.since) for n in self.nodes if n.role is NodeRole.VOTER)

    # ---- the rosters that may follow this one ----

    def with_node(self, node: Node) -> "Roster":
        """`node` comes, or takes the place of the one that had its name."""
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
        """The learner `name` has caught up; from now on only this incarnation is it."""
        nodes = tuple(
            replace(node, role=NodeRole.VOTER, incarnation=incarnation)
            if node.name == name
            else node
            for node in self.nodes
        )
        return replace(self, epoch=self.epoch + 1, nodes=nodes)


def initial_roster(names: Iterable[NodeName]) -> Roster:
    """Of a cluster that has never changed its nodes."""
    return Roster(nodes=tuple(Node(name=name) for name in sorted(set(names))))


def why_invalid_change(old: Roster, new: Roster) -> str:
    """Why `new` may not follow `old`; empty: it may."""
    names = [node.name for node in new.nodes]
    if new.epoch != old.epoch + 1:
        return f"the nodes were changed meanwhile (epoch {old.epoch}): look, and try again"
    if len(set(names)) != len(names) or len(names) > NODES_MAX:
        return f"a cluster has at most {NODES_MAX} nodes, each with a name of its own"
    if not new.voters:
        return "the last voting node cannot go"
    if len(old.voters ^ new.voters) > 1:
        return "only one voting node can come or go at a time"
    if any(node.incarnation in new.removed for node in new.nodes):
        return "a removed node cannot come back with the same data directory"
    before = {(node.name, node.since) for node in old.nodes}
    for node in new.nodes:
        if (node.name, node.since) in before:
            continue
        if node.role is NodeRole.VOTER or node.since != new.epoch:
            return f"node '{node.name}' must learn before it votes"
    return ""
