"""Which node answers, and how far it had come: the part that all responses share."""

from coord.api.v1 import types_pb2
from coord.node.port import Coordinator, Header


class Headers:
    """The ResponseHeader of this moment, built again only when a fact in it has changed."""

    def __init__(self, coordinator: Coordinator) -> None:
        self._coordinator = coordinator
        self._facts: Header | None = None
        self._told = types_pb2.ResponseHeader()

    def now(self) -> types_pb2.ResponseHeader:
        """Shared by all who ask: copy it into a message, never change it."""
        facts = self._coordinator.header()
        if facts != self._facts:
            self._facts = facts
            self._told = types_pb2.ResponseHeader(
                cluster_id=facts.cluster_id,
                node=facts.node,
                applied_index=facts.applied_index,
                raft_term=facts.raft_term,
                leader=facts.leader or "",
            )
        return self._told
