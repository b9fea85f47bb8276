"""Heartbeats between nodes that change nothing, and their answers: heard without a step.

Of all that an idle cluster's nodes say to each other, nearly everything is of this kind, and a step
for it would come to the same. Whatever is new in any way, be it a term, an entry or a commit index,
takes the long way (`replicator.receive`).
"""

from typing import TYPE_CHECKING

from coord.core.ids import NodeName
from coord.engine.raft import validation as guard
from coord.store.v1 import peer_pb2

if TYPE_CHECKING:
    from coord.engine.raft.replication import Replicator


def hear(
    replicator: "Replicator", peer: NodeName, message: peer_pb2.Raft
) -> tuple[bool, peer_pb2.Raft | None]:
    """Whether it was such a message, and is dealt with; and the answer to it, if it wants one.

    To be called between steps, with nothing noted for the next one and everything on disk.
    """
    replicator.observe()
    replicator.backoff.received(peer)
    match message.WhichOneof("kind"):
        case "append" if _is_heartbeat(replicator, peer, message.raft_term, message.append):
            return True, _answer(replicator, peer, message)
        case "append_reply" if _is_idle(replicator, peer, message):
            reply, progress = message.append_reply, replicator.progress[peer]
            progress.answered(reply.sequence)
            replicator.core.heard(peer, progress.answered_s)
            replicator.core.acknowledged(peer, reply.next_index - 1)
            return True, None
        case _:
            return False, None


def _is_heartbeat(
    replicator: "Replicator", peer: NodeName, raft_term: int, append: peer_pb2.Append
) -> bool:
    """From the leader that this node follows, who has nothing new to say."""
    core = replicator.core
    return (
        core.leader() == peer
        and raft_term == core.term()
        and core.is_connected(peer)
        and guard.is_heartbeat(replicator.journal, core.commit_index(), append)
    )


def _answer(replicator: "Replicator", peer: NodeName, message: peer_pb2.Raft) -> peer_pb2.Raft:
    replicator.elections.heard(peer)
    replicator.core.postpone_election()
    append = message.append
    reply = peer_pb2.AppendReply(
        success=True, next_index=append.previous_index + 1, sequence=append.sequence
    )
    since = replicator.electorate.since
    return peer_pb2.Raft(raft_term=message.raft_term, since=since, append_reply=reply)


def _is_idle(replicator: "Replicator", peer: NodeName, message: peer_pb2.Raft) -> bool:
    """It only says that the peer lives, and has what is committed already."""
    reply, core = message.append_reply, replicator.core
    progress = replicator.progress.get(peer)
    return (
        reply.success
        and core.leading()
        and message.raft_term == core.term()
        and reply.next_index - 1 <= core.commit_index()
        and progress is not None
        and progress.sending is None
        and replicator.successor is None
        and core.next_index(peer) > replicator.journal[-1][1]
        and replicator.electorate.counts(peer, message.since)
    )
