"""Who a simulated node is, and whom it lets in: the daemon's own rules, on its simulated disk."""

from collections.abc import Sequence

from coord.core.ids import NodeName
from coord.core.nodes import FEATURE_LEVEL, Node, Roster
from coord.core.state import State
from coord.daemon.join_guard import JoinGuard
from coord.engine.storage.identity import Identity, open_identity
from coord.errors import StorageError
from coord.ports import Disk, RandomSource
from coord.store.v1 import peer_pb2

CLUSTER = "sim"

ACTIVE = -1
"""`SimNode.status` of a node that is, or is becoming, a normal part of the cluster."""
REMOVING = -2
"""`SimNode.status` of a node that shall be removed: until then another loss is too many."""
DAMAGED = -3
"""Of a node that may have to be replaced: it depends on whether it starts."""
SPARE = -4
"""Of a machine on which no node was ever started."""
ROLLED_BACK = -5
"""Of a node that started from a copy of its disk: whoever restored that watches it."""


class SimIdentity:
    """Of one machine, until it gets another node."""

    admission: JoinGuard
    stored: Identity

    def __init__(
        self,
        name: NodeName,
        initial_nodes: Sequence[NodeName],
        *,
        joins: bool,
        cluster_id: str = CLUSTER,
    ) -> None:
        """`joins`: an operator says that this node is new to a cluster that runs."""
        self._name = name
        self._cluster_id = cluster_id
        self._peers = [other for other in initial_nodes if other != name]
        self._joins = joins
        self._started = False
        self.observer = False
        """It shall never vote."""
        self.emptied = False
        """The disk was, and nobody said so."""

    @property
    def incarnation(self) -> bytes:
        return self.stored.incarnation if self._started else b""

    def incarnation_of(self, node: Node) -> bytes:
        """The incarnation that this node knows another one by."""
        return self.admission.incarnation(node) if self._started else b""

    def open(self, disk: Disk, rng: RandomSource) -> None:
        """Raises StorageError if the node may not take part with this disk."""
        self.stored = open_identity(
            disk, rng, cluster_id=self._cluster_id, node=self._name, create=True
        )
        # Whoever installs a cluster vouches for its nodes once.
        self.admission = JoinGuard(
            disk, self._peers, first_start=not self._started, joins=self._joins
        )
        if not self.admission.admitted.is_set():
            raise StorageError(f"{self._name} is new, and waits until it has met all others")
        self._started = True

    def replacement(self) -> "SimIdentity":
        """For the node that takes this one's place, on a new disk."""
        successor = SimIdentity(self._name, self._peers, joins=True, cluster_id=self._cluster_id)
        successor.observer = self.observer
        return successor

    def mark_emptied(self) -> None:
        """Somebody exchanged the disk."""
        self._joins, self.emptied = False, True

    def hello(self) -> peer_pb2.Hello:
        return peer_pb2.Hello(
            node=self._name,
            incarnation=self.stored.incarnation,
            epoch=self.admission.roster.epoch,
            feature_level=FEATURE_LEVEL,
            origin=self.admission.origin,
        )

    def check_peer(self, hello: peer_pb2.Hello, state: State) -> str | None:
        """Why there is no link with whoever says this."""
        self.admission.update_roster(state, Roster)
        if hello.incarnation in state.roster.removed:
            return "it was removed from the cluster"
        return self.admission.check_peer(NodeName(hello.node), hello)
