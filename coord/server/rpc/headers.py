"""The header of every response: the node, its applied index, the Raft term and the leader."""

from coord.api.v1 import types_pb2
from coord.node.port import Coordinator, Header


class Headers:
    """Caches the ResponseHeader and rebuilds it only when one of its fields has changed."""

    def __init__(self, coordinator: Coordinator) -> None:
        self._coordinator = coordinator
        self._header: Header | None = None
        self._message = types_pb2.ResponseHeader()

    def now(self) -> types_pb2.ResponseHeader:
        """The current header. The object is shared: copy it into a message and never modify it."""
        header = self._coordinator.header()
        if header != self._header:
            self._header = header
            self._message = types_pb2.ResponseHeader(
                cluster_id=header.cluster_id,
                node=header.node,
                applied_index=header.applied_index,
                raft_term=header.raft_term,
                leader=header.leader or "",
            )
        return self._message
