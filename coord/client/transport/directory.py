"""The addresses that a client has learned from the cluster. Does no I/O.

Nodes list the addresses at which they listen, which a client behind NAT or a proxy may be unable to
reach. So an address is used only after a background connection to it has succeeded.
"""

import asyncio
import re
from collections.abc import Callable, Sequence
from typing import Any

from coord.api.v1 import types_pb2
from coord.client.transport.binding import ClusterBinding, expected_cluster
from coord.core.identity import ClusterIdentity
from coord.core.nodes import NODES_MAX
from coord.errors import InvalidArgument
from coord.interfaces import MemberMs

_HOST_AND_PORT = re.compile(r"(\[[0-9a-fA-F:.]+\]|[\w.-]+):[0-9]{1,5}")
_NOT_HOSTS = ("0.0.0.0:", "[::]:", "unix:", "unix-abstract:")
"""Wildcards, and names that gRPC would take for a scheme."""
_LOOPBACK = ("127.", "localhost:", "[::1]:")
"""For a client on another host these would be some other program, which must not get its token."""


class NodeDirectory:
    """The latest node list, and which of its addresses this client can reach."""

    def __init__(
        self,
        configured: Sequence[str],
        *,
        enabled: bool = True,
        expected: ClusterIdentity = ClusterIdentity(),
    ) -> None:
        self.enabled = enabled
        self.cluster = ClusterBinding(configured, expected)
        self.cluster.on_change = lambda: self.on_change()
        self.survey: asyncio.Task[None] | None = None
        """The latest survey, which all clients of this directory share."""
        self.unanswered: Sequence[str] = ()
        """The endpoints that did not answer it."""
        self.next_survey_ms: MemberMs | None = None
        self.cluster_id = ""
        """Empty until a node has sent its list."""
        self.reachable: tuple[str, ...] = ()
        """The learned addresses that may be used. Never includes a configured endpoint."""
        self.removed: frozenset[str] = frozenset()
        """The configured endpoints whose nodes have left the cluster."""
        self.version = 0
        """Increases when `reachable` or `removed` may have changed."""
        self.on_change: Callable[[], object] = lambda: None
        self._configured = frozenset(configured)
        self._latest = types_pb2.NodeList()
        self._listed: dict[str, str] = {}
        """Node name -> address."""
        self._leads_to: dict[str, str] = {}
        """Configured endpoint -> the listed address of the node that last answered there."""
        self._connected: set[str] = set()

    @classmethod
    def of(
        cls, configured: Sequence[str], discover: "bool | NodeDirectory", cluster: str = ""
    ) -> "NodeDirectory":
        """Takes the SDK's arguments. Internal callers pass a directory as `discover`, to share what
        their clients learn. Raises InvalidArgument."""
        if not isinstance(discover, NodeDirectory):
            return cls(configured, enabled=discover, expected=expected_cluster(cluster))
        if cluster:
            raise InvalidArgument("members that share a connection get `cluster` from it")
        return discover

    @property
    def untested(self) -> list[str]:
        """The learned addresses to which no connection has succeeded yet."""
        return [address for address in self._learned() if address not in self._connected]

    def is_configured(self, endpoint: str) -> bool:
        return endpoint in self._configured

    def update(self, endpoint: str, header: types_pb2.ResponseHeader) -> bool:
        """Takes the node list from a response. Returns whether anything has changed."""
        if not (self.enabled and header.cluster_id and header.node_list.nodes):
            return False
        if header.cluster_id != self.cluster_id:
            self.cluster_id, self._latest = header.cluster_id, types_pb2.NodeList()
            self._leads_to.clear()
            self._connected.clear()
        received = header.node_list
        changed = received.epoch >= self._latest.epoch and received != self._latest
        if changed:
            self._latest.CopyFrom(received)
            local = any(
                one.removeprefix("dns:///").startswith(_LOOPBACK) for one in self._configured
            )
            ignored = _NOT_HOSTS if local else (*_NOT_HOSTS, *_LOOPBACK)
            self._listed = {
                node.name: node.api
                for node in received.nodes[:NODES_MAX]
                if _HOST_AND_PORT.fullmatch(node.api) and not node.api.startswith(ignored)
            }
            self._connected &= set(self._listed.values())
            for address in self._configured.intersection(self._listed.values()):
                self._leads_to[address] = address
        own = self._listed.get(header.node)
        if own and endpoint in self._configured and self._leads_to.get(endpoint) != own:
            self._leads_to[endpoint], changed = own, True
        if changed:
            self._publish()
        return changed

    def mark_reachable(self, address: str) -> None:
        self._connected.add(address)
        self._publish()

    def snapshot(self) -> dict[str, Any]:
        """What `restore` needs, as JSON."""
        return {
            "configured": sorted(self._configured),
            "cluster": self.cluster.snapshot(),
            "cluster_id": self.cluster_id,
            "nodes": self._listed,
            "reachable": list(self.reachable),
        }

    def restore(self, snapshot: dict[str, Any]) -> None:
        """Restores only the cluster if other endpoints are configured now. Any list from a node
        replaces the restored one. Raises KeyError, TypeError or ValueError if the snapshot is
        malformed."""
        listed_by = snapshot["cluster_id"]
        # Stored data: the state files of 0.1.0 have only the ID.
        if stored := snapshot.get("cluster") or (listed_by and {"id": listed_by}):
            self.cluster.restore(stored)
        same_cluster = self.cluster.identity.id == listed_by
        if same_cluster and snapshot["configured"] == sorted(self._configured):
            header = types_pb2.ResponseHeader(cluster_id=listed_by)
            for name, api in dict(snapshot["nodes"]).items():
                header.node_list.nodes.add(name=name, api=api)
            reachable = set(snapshot["reachable"])
            if self.update("", header):
                self._connected = reachable
                self._publish()

    def _learned(self) -> list[str]:
        """Omits second addresses of configured nodes: a hedge must go to a different node."""
        known = self._configured.union(self._leads_to.values())
        return [address for address in dict.fromkeys(self._listed.values()) if address not in known]

    def _publish(self) -> None:
        listed = set(self._listed.values())
        self.reachable = tuple(address for address in self._learned() if address in self._connected)
        # An endpoint that differs from its node's address may be a proxy, which outlives the node.
        self.removed = frozenset(
            endpoint
            for endpoint, address in self._leads_to.items()
            if endpoint == address and address not in listed
        )
        self.version += 1
        self.on_change()
