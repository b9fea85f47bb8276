"""Tracks the cluster's nodes and their addresses, for the peer transport and the authorizer.

Until the first membership change, the nodes come from the configuration file. After it they come
from the replicated cluster configuration (`Roster`), and the file only supplies other addresses to
try.
"""

from collections.abc import Iterator, Mapping
from dataclasses import replace

from coord.config.schema import Config, nodes_digest
from coord.core.ids import LogIndex, NodeName
from coord.core.levels import FEATURE_LEVEL
from coord.core.nodes import Node, Roster
from coord.core.state import State
from coord.daemon.join_guard import JoinGuard
from coord.engine.transport.peers import PeerLinks, Verdict
from coord.node.replica import check_feature_level
from coord.server.rpc.auth import Authorizer
from coord.store.v1 import peer_pb2


class PeerAddresses(Mapping[NodeName, str]):
    """The peer address of each node. If the roster and the file differ, lookups alternate between
    them, because an operator may have moved a node and updated only the file."""

    def __init__(self, roster: Roster, configured: Mapping[NodeName, str]) -> None:
        self._candidates = {
            node.name: sorted({node.peer, configured.get(node.name, "")} - {""}) or [""]
            for node in roster.nodes
        }
        self._lookups = 0

    def __getitem__(self, name: NodeName) -> str:
        candidates = self._candidates[name]
        self._lookups += 1
        return candidates[self._lookups % len(candidates)]

    def __iter__(self) -> Iterator[NodeName]:
        return iter(self._candidates)

    def __len__(self) -> int:
        return len(self._candidates)


class Peers:
    links: PeerLinks

    def __init__(
        self,
        config: Config,
        name: NodeName,
        guard: JoinGuard,
        authorizer: Authorizer,
        incarnation: bytes,
    ) -> None:
        self._config = config
        self.name = name
        self._guard = guard
        self._initial_roster: Roster | None = None
        self._authorizer = authorizer
        names = [] if guard.joins else [name, *guard.others]
        self.hello = peer_pb2.Hello(
            cluster_id=config.cluster.id,
            incarnation=incarnation,
            nodes_digest=nodes_digest(names) if names else b"",
            feature_level=FEATURE_LEVEL,
            origin=guard.origin,
        )
        """The handshake message that this node sends on each new connection."""

    def check_peer(self, peer: NodeName, hello: peer_pb2.Hello) -> Verdict:
        """See `JoinGuard.check_peer`."""
        self._initial_roster = None  # The guard may learn the peer's incarnation.
        return self._guard.check_peer(peer, hello)

    def initial_roster(self) -> Roster:
        """The initial nodes, which apply until the log has a cluster configuration. Cached, because
        it is read after every applied entry."""
        if self._guard.joins:
            return Roster()
        if self._initial_roster is None:
            names = {self.name, *self._guard.others}
            self._initial_roster = Roster(nodes=tuple(map(self._initial_node, sorted(names))))
        return self._initial_roster

    def _initial_node(self, name: NodeName) -> Node:
        node = Node(name=name)
        incarnation = self._guard.incarnation(node)
        if name == self.name:
            incarnation = self.hello.incarnation
        configured = next((entry for entry in self._config.nodes if entry.name == name), None)
        if configured is None:
            return replace(node, incarnation=incarnation)
        return Node(
            name=name,
            incarnation=incarnation,
            peer=configured.peer,
            api=configured.api,
            http=configured.http,
            zone=configured.zone,
        )

    def peer_connected(self, peer: NodeName) -> None:
        self._guard.peer_connected(peer)
        self.hello.origin = self._guard.origin

    def set_roster_from_log(self, roster: Roster, index: LogIndex) -> None:
        """Uses the configuration in the log until the state has caught up with it. Removed nodes
        are not notified yet, because their removal may not be committed."""
        self._guard.set_roster_from_log(roster, index)
        if roster.epoch:
            self._apply_roster(replace(roster, removed=()))

    def update_roster(self, state: State) -> None:
        """Adopts the applied cluster configuration if it has changed."""
        if self._guard.update_roster(state, self.initial_roster):
            self._apply_roster(self._guard.roster)

    def _apply_roster(self, roster: Roster) -> None:
        check_feature_level(roster.level)
        self.hello.epoch = roster.epoch
        self.hello.nodes_digest = b""
        self._authorizer.set_nodes(node.name for node in roster.nodes)
        configured = {node.name: node.peer for node in self._config.nodes}
        self.links.update_peers(PeerAddresses(roster, configured), roster.removed)
