"""Answers that come once more, at the worst moment: when the next question is asked.

TCP delivers nothing twice, but an answer may lie in a buffer until its question is over. Whoever
counts it then has a vote, or an acknowledgement, that nobody gave in this term (D6).
"""

from coord.core.ids import NodeName
from coord.store.v1 import peer_pb2

ANSWERED_BY = {
    "vote_request": "vote_reply",
    "append": "append_reply",
    "snapshot_chunk": "append_reply",
}


class Echoes:
    """The last answer of each kind on each way between two nodes."""

    def __init__(self) -> None:
        self._last: dict[tuple[NodeName, NodeName, str, bool], peer_pb2.Envelope] = {}

    def old_answer(
        self, start: NodeName, end: NodeName, envelope: peer_pb2.Envelope
    ) -> peer_pb2.Envelope | None:
        """What `end` had answered to the last such question, if this message is one."""
        raft = envelope.raft
        kind = raft.WhichOneof("kind") or ""
        pre = raft.vote_request.pre or raft.vote_reply.pre
        if kind in ANSWERED_BY:
            return self._last.get((end, start, ANSWERED_BY[kind], pre))
        self._last[start, end, kind, pre] = envelope
        return None
