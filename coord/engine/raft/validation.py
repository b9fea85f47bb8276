"""Log matching, and other checks that messages must pass before PySyncObj sees them.

These are functions over a log, with no state of their own. D-numbers refer to the library defects
listed in docs/development/raft.md.
"""

from dataclasses import dataclass
from typing import NamedTuple, Protocol

from coord.engine.interface import Contradiction, RolledBack
from coord.engine.storage.journal import Journal
from coord.engine.storage.snapshot import StoredSnapshot
from coord.errors import StorageError
from coord.store.v1 import peer_pb2

LogEntry = tuple[bytes, int, int]
"""(command, index, raft term), in the library's order."""

CONTRADICTION_REMEDY = (
    "This data directory may have the only copy of them: save it with `coordctl backup save "
    "--data-dir`. Then restore the cluster from that backup or from one of the other nodes, which "
    "makes terms unique again. If a majority still runs, `coordctl node replace NAME` accepts the "
    "loss instead"
)


class EntryList(Protocol):
    """Consecutive entries, indexed by list position. There is always at least one."""

    def __len__(self) -> int: ...

    def __getitem__(self, position: int, /) -> LogEntry: ...


class LogMatch(NamedTuple):
    """An append that matches the local log, reduced to what the library may see."""

    previous: LogEntry
    entries: list[LogEntry]
    """Only the new entries. Local entries that they overwrite were never committed."""
    commit_index: int
    """The leader's commit index, capped at `acked_index`."""
    acked_index: int
    """The local log is proven equal to the leader's up to this index, and no further."""


@dataclass(frozen=True, slots=True)
class LogMismatch:
    """The append does not match. The logs may match at `index`, whose term here is `raft_term`."""

    index: int
    raft_term: int


def entry_at(log: EntryList, index: int) -> LogEntry | None:
    position = index - log[0][1]
    return log[position] if 0 <= position < len(log) else None


def last_possible_match(log: EntryList, index: int, raft_term: int) -> LogEntry:
    """The last entry at or before `index` with a term of at most `raft_term`, else the first.

    A log that contains (index, raft term) can match this one only up to that entry. Terms never
    decrease along a log, so this is a binary search.
    """
    low, high = 0, min(max(index - log[0][1], 0), len(log) - 1)
    while low < high:
        middle = (low + high + 1) // 2
        if log[middle][2] <= raft_term:
            low = middle
        else:
            high = middle - 1
    return log[low]


def next_to_try(log: EntryList, index: int, raft_term: int) -> int:
    """The next index for a follower whose log can match only up to (index, raft term). If the
    result is not after this log's first entry, the follower needs a snapshot."""
    possible = last_possible_match(log, index, raft_term)
    return possible[1] + 1 if possible[1] <= index and possible[2] <= raft_term else possible[1]


def match_append(
    log: EntryList, commit_index: int, append: peer_pb2.Append
) -> LogMatch | LogMismatch:
    """Matches the current leader's append against the local log (D5, D14).

    The library would truncate everything after `previous_index`, even identical entries, and
    acknowledge its whole log. Raises Contradiction if the leader contradicts a committed entry.
    """
    first, last = log[0][1], log[-1][1]
    acked = append.previous_index + len(append.entries)
    # Compacted entries were committed, so every leader has the same ones.
    skipped = max(0, first - append.previous_index)
    if not skipped:
        at_previous = entry_at(log, append.previous_index)
        if at_previous is None or at_previous[2] != append.previous_term:
            _check_not_committed(append.previous_index, commit_index, last)
            possible = last_possible_match(log, append.previous_index, append.previous_term)
            return LogMismatch(possible[1], possible[2])
    for entry in append.entries[skipped:]:
        local = entry_at(log, entry.index)
        if local is None:
            break
        if local[2] != entry.raft_term:
            _check_not_committed(entry.index, commit_index, last)
            break
        skipped += 1
    entries = [(entry.command, entry.index, entry.raft_term) for entry in append.entries[skipped:]]
    previous = log[entries[0][1] - 1 - first] if entries else log[-1]
    return LogMatch(previous, entries, min(append.commit_index, acked), acked)


def is_heartbeat(log: EntryList, commit_index: int, append: peer_pb2.Append) -> bool:
    """The append brings nothing new and matches the end of the log, as most appends do."""
    last = log[-1]
    return (
        append.previous_index == last[1]
        and append.previous_term == last[2]
        and append.commit_index <= commit_index
        and append.acked_index <= last[1]
        and not append.entries
        and not append.HasField("part")
    )


def is_contiguous(append: peer_pb2.Append) -> bool:
    """Its entries follow `previous_index` without a gap."""
    count = len(append.entries)
    return not count or (
        append.entries[0].index == append.previous_index + 1
        and append.entries[-1].index == append.previous_index + count
    )


def needs_snapshot(log: EntryList, commit_index: int, chunk: peer_pb2.SnapshotChunk) -> bool:
    """False for a late or repeated snapshot, which would undo newer commits (D15)."""
    local = entry_at(log, chunk.last_index)
    return chunk.last_index > commit_index and (local is None or local[2] != chunk.last_term)


def check_snapshot(log: EntryList, commit_index: int, chunk: peer_pb2.SnapshotChunk) -> None:
    """Raises Contradiction if the snapshot's last entry differs from a committed one."""
    local = entry_at(log, chunk.last_index)
    if local is not None and local[2] != chunk.last_term:
        _check_not_committed(chunk.last_index, commit_index, log[-1][1])


def _check_not_committed(index: int, commit_index: int, last_index: int) -> None:
    if index <= min(commit_index, last_index):
        raise Contradiction(
            f"the leader's entry {index} differs from the one committed here (commit index "
            f"{commit_index}): another node lost part of its disk, and the cluster has lost "
            f"acknowledged changes. {CONTRADICTION_REMEDY}"
        )


def check_rollback(last_index: int, raft_term: int, acked_index: int, sent_in: int) -> None:
    """Raises RolledBack if this node has less than it acknowledged in term `sent_in` (D12)."""
    if last_index < acked_index or (raft_term < sent_in and acked_index):
        raise RolledBack(
            f"this node's disk is at entry {last_index} of raft term {raft_term}, but in term "
            f"{sent_in} it had acknowledged entry {acked_index}: the disk was rolled back. "
            "Give the node its original disk, or run `coordctl node replace NAME` and start it "
            "with an empty data directory",
            acked=acked_index,
        )


def reconcile(journal: Journal, snapshot: StoredSnapshot | None) -> None:
    """Makes the journal continue the snapshot, after a crash at any point (D4).

    Entries after the snapshot are kept, because they may have been acknowledged. If the journal
    ends before the snapshot or has another entry at its index, the crash interrupted the
    installation of a leader's snapshot, and the old log is discarded. Raises StorageError if
    entries between the two are missing.
    """
    first = journal.first_index if len(journal) else None
    if snapshot is None:
        if first is not None and first > 1:
            raise StorageError(
                f"the log begins at entry {first}, but the snapshot of the earlier entries is "
                "missing. Remove this node from the cluster, empty its data directory and add it "
                "again"
            )
        return
    if first is not None and first > snapshot.index:
        raise StorageError(
            f"the log begins at entry {first}, but the snapshot ends at {snapshot.index}: it was "
            "replaced by an older one. Remove this node from the cluster, empty its data "
            "directory and add it again"
        )
    local = entry_at(journal, snapshot.index) if first is not None else None
    if local is None or local[2] != snapshot.raft_term:
        reset_to_snapshot(journal, snapshot)


def reset_to_snapshot(journal: Journal, snapshot: StoredSnapshot) -> None:
    """Replaces the log with the snapshot's last two entries, which the library needs."""
    journal.clear()
    if snapshot.previous_index > 0:
        journal.add(b"", snapshot.previous_index, snapshot.previous_term)
    journal.add(snapshot.command, snapshot.index, snapshot.raft_term)
