"""Builds Raft logs and Append messages from a list of terms."""

from coord.engine.raft.validation import LogEntry
from coord.store.v1.peer_pb2 import Append
from coord.store.v1.peer_pb2 import LogEntry as Sent


def log(*terms: int, first: int = 1) -> list[LogEntry]:
    return [(b"%d" % term, first + i, term) for i, term in enumerate(terms)]


def append(previous: tuple[int, int], *terms: int, commit: int = 0) -> Append:
    entries = [
        Sent(index=previous[0] + 1 + i, raft_term=term, command=b"%d" % term)
        for i, term in enumerate(terms)
    ]
    return Append(
        previous_index=previous[0], previous_term=previous[1], entries=entries, commit_index=commit
    )
