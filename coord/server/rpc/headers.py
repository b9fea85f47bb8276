"""The header of every response: the node, its applied index, the Raft term and the leader."""

from collections.abc import Sequence
from typing import Final

from coord.api.v1 import types_pb2
from coord.core.events import Event
from coord.node.interface import Coordinator, Header
from coord.server.node_list import build_node_list
from coord.system.polling import pause
from coord.system.timeouts import scaled

REFRESH_S: Final = 1.0
"""The node list is polled, because snapshots and nodes' reports change it without an event."""


class Headers:
    """Caches the ResponseHeader and rebuilds it only when one of its fields has changed."""

    def __init__(self, coordinator: Coordinator) -> None:
        self._coordinator = coordinator
        self._header: Header | None = None
        self._message = types_pb2.ResponseHeader()
        self.receipt = coordinator.receipt
        self.node_list = build_node_list(coordinator)
        """Replaced by a new object when it changes, and never modified."""

    async def follow_nodes(self) -> None:
        """Keeps `node_list` current until it is cancelled."""
        unsubscribe = self._coordinator.subscribe(self._on_events)
        try:
            while True:
                self._refresh_node_list()
                await pause(scaled(REFRESH_S))
        finally:
            unsubscribe()

    def _on_events(self, events: Sequence[Event]) -> None:
        if self._coordinator.state.roster.epoch != self.node_list.epoch:
            self._refresh_node_list()

    def _refresh_node_list(self) -> None:
        if (latest := build_node_list(self._coordinator)) != self.node_list:
            self.node_list = latest

    def with_receipt(self) -> types_pb2.ResponseHeader:
        header = types_pb2.ResponseHeader()
        header.CopyFrom(self.now())
        header.receipt = self.receipt()
        return header

    def with_nodes(self) -> types_pb2.ResponseHeader:
        """The current header, including the receipt and the node list."""
        header = self.with_receipt()
        header.node_list.CopyFrom(self.node_list)
        return header

    def now(self) -> types_pb2.ResponseHeader:
        """The current header. The object is shared: copy it into a message and never modify it."""
        header = self._coordinator.header()
        uid = self._coordinator.state.settings.cluster_uid
        if header != self._header or uid != self._message.cluster_uid:
            if header.cluster_id != self._message.cluster_id:
                self._refresh_node_list()  # It has the cluster's ancestors.
            self._header = header
            self._message = types_pb2.ResponseHeader(
                cluster_id=header.cluster_id,
                cluster_uid=uid,
                node=header.node,
                applied_index=header.applied_index,
                raft_term=header.raft_term,
                leader=header.leader or "",
            )
        return self._message
