"""A simulated node's identity and peer admission: the daemon's code on a simulated disk."""

from collections.abc import Sequence

from coord.core.ids import NodeName
from coord.core.levels import FEATURE_LEVEL
from coord.core.nodes import Node, Roster
from coord.core.state import State
from coord.daemon.join_guard import JoinGuard
from coord.engine.storage.identity import NodeIdentity, open_identity
from coord.errors import StorageError
from coord.interfaces import Disk, RandomSource
from coord.store.v1 import peer_pb2

CLUSTER = "sim"

ACTIVE = -1
"""`SimNode.status` of a node that is, or is becoming, a normal part of the cluster."""
REMOVING = -2
"""The node is being removed. Until that is done, no other node may be lost."""
DAMAGED = -3
"""Its disk was tampered with. It is replaced if it refuses to start."""
SPARE = -4
"""A machine on which no node has been started yet."""
ROLLED_BACK = -5
"""It was started from an old copy of its disk, and the fault is watching the result."""


class SimIdentity:
    """The identity of one node incarnation. Replacing the node creates a new one."""

    join_guard: JoinGuard
    stored: NodeIdentity

    def __init__(
        self,
        name: NodeName,
        initial_nodes: Sequence[NodeName],
        *,
        joins: bool,
        cluster_id: str = CLUSTER,
    ) -> None:
        """`joins`: the operator starts this node as a new member of a running cluster."""
        self._name = name
        self._cluster_id = cluster_id
        self._peers = [other for other in initial_nodes if other != name]
        self._joins = joins
        self._started = False
        self.observer = False
        """The node joins as an observer and never votes."""
        self.emptied = False
        """The disk was emptied without a `node replace`."""

    @property
    def incarnation(self) -> bytes:
        return self.stored.incarnation if self._started else b""

    def incarnation_of(self, node: Node) -> bytes:
        """The incarnation that this node has on record for another node."""
        return self.join_guard.incarnation(node) if self._started else b""

    def open(self, disk: Disk, rng: RandomSource) -> None:
        """Raises StorageError if the node may not join the cluster with this disk."""
        self.stored = open_identity(
            disk, rng, cluster_id=self._cluster_id, node=self._name, create=True
        )
        # Only at the first start does the operator confirm that an empty disk is expected.
        self.join_guard = JoinGuard(
            disk, self._peers, first_start=not self._started, joins=self._joins
        )
        if not self.join_guard.admitted.is_set():
            raise StorageError(f"{self._name} is new and must first connect to all its peers")
        self._started = True

    def replacement(self) -> "SimIdentity":
        """The identity of the node that replaces this one, on a new disk."""
        successor = SimIdentity(self._name, self._peers, joins=True, cluster_id=self._cluster_id)
        successor.observer = self.observer
        return successor

    def mark_emptied(self) -> None:
        """The disk was swapped for an empty one."""
        self._joins, self.emptied = False, True

    def hello(self) -> peer_pb2.Hello:
        return peer_pb2.Hello(
            node=self._name,
            incarnation=self.stored.incarnation,
            epoch=self.join_guard.roster.epoch,
            feature_level=FEATURE_LEVEL,
            origin=self.join_guard.origin,
        )

    def check_peer(self, hello: peer_pb2.Hello, state: State) -> str | None:
        """Returns the reason to reject the peer that sent `hello`, or None."""
        self.join_guard.update_roster(state, Roster)
        if hello.incarnation in state.roster.removed:
            return "it was removed from the cluster"
        reason = self.join_guard.check_peer(NodeName(hello.node), hello)
        assert isinstance(reason, str | None), "the guard has no thread"
        return reason
