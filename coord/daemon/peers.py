"""What this node knows of the others: who they are, where they are, whom it lets in.

Until the cluster has changed its nodes for the first time that is what the configuration says. From
then on it is the replicated list, and a file that names others is only a hint at where they are.
"""

from collections.abc import Iterator, Mapping
from dataclasses import replace

from coord.config.schema import Config, config_digest
from coord.core.ids import LogIndex, NodeName
from coord.core.nodes import FEATURE_LEVEL, Node, Roster
from coord.core.state import State
from coord.daemon.join_guard import JoinGuard
from coord.engine.transport.peers import PeerLinks
from coord.node.replica import check_feature_level
from coord.server.rpc.auth import Authorizer
from coord.store.v1 import peer_pb2


class Addresses(Mapping[NodeName, str]):
    """Where to call each node. If list and file differ, each is tried in turn: an operator may have
    moved a node, and written it into the file only."""

    def __init__(self, roster: Roster, configured: Mapping[NodeName, str]) -> None:
        self._known = {
            node.name: sorted({node.peer, configured.get(node.name, "")} - {""}) or [""]
            for node in roster.nodes
        }
        self._turn = 0

    def __getitem__(self, name: NodeName) -> str:
        known = self._known[name]
        self._turn += 1
        return known[self._turn % len(known)]

    def __iter__(self) -> Iterator[NodeName]:
        return iter(self._known)

    def __len__(self) -> int:
        return len(self._known)


class Neighbours:
    links: PeerLinks

    def __init__(
        self,
        config: Config,
        name: NodeName,
        admission: JoinGuard,
        authorizer: Authorizer,
        incarnation: bytes,
    ) -> None:
        self._config = config
        self.name = name
        self._admission = admission
        self.check_peer = admission.check_peer
        self._authorizer = authorizer
        names = [] if admission.joins else [name, *admission.others]
        self.hello = peer_pb2.Hello(
            cluster_id=config.cluster.id,
            incarnation=incarnation,
            config_digest=config_digest(config, names) if names else b"",
            feature_level=FEATURE_LEVEL,
            origin=admission.origin,
        )
        """What this node tells of itself, with each new link."""

    def founders(self) -> Roster:
        """The nodes, as long as nobody has written them down."""
        if self._admission.joins:
            return Roster()
        names = {self.name, *self._admission.others}
        return Roster(nodes=tuple(map(self._founder, sorted(names))))

    def _founder(self, name: NodeName) -> Node:
        node = Node(name=name)
        incarnation = self._admission.incarnation(node)
        if name == self.name:
            incarnation = self.hello.incarnation
        found = next((found for found in self._config.nodes if found.name == name), None)
        if found is None:
            return replace(node, incarnation=incarnation)
        return Node(
            name=name,
            incarnation=incarnation,
            peer=found.peer,
            api=found.api,
            http=found.http,
            zone=found.zone,
        )

    def peer_connected(self, peer: NodeName) -> None:
        self._admission.peer_connected(peer)
        self.hello.origin = self._admission.origin

    def set_roster_from_log(self, roster: Roster, index: LogIndex) -> None:
        """What this node's log says, until the state has come that far. Nobody is told yet that he
        was removed: that may not be committed."""
        self._admission.set_roster_from_log(roster, index)
        if roster.epoch:
            self._take_up(replace(roster, removed=()))

    def update_roster(self, state: State) -> None:
        """Takes up the list of nodes that was applied, if it is a new one."""
        if self._admission.update_roster(state, self.founders):
            self._take_up(self._admission.roster)

    def _take_up(self, roster: Roster) -> None:
        check_feature_level(roster.level)
        self.hello.epoch = roster.epoch
        self.hello.config_digest = b""
        self._authorizer.set_nodes(node.name for node in roster.nodes)
        configured = {node.name: node.peer for node in self._config.nodes}
        self.links.update_peers(Addresses(roster, configured), roster.removed)
