"""What PySyncObj must never be shown, and what nodes may conclude from each other's messages.

Pure functions over a log. `syncobj.py` asks them before it hands a message to the library;
D-numbers are those of the package's docstring.
"""

from dataclasses import dataclass
from typing import NamedTuple, Protocol

from coord.engine.storage.journal import Journal
from coord.engine.storage.snapshot import Snapshot
from coord.errors import BrokenInvariant, StorageError
from coord.store.v1 import peer_pb2

LogEntry = tuple[bytes, int, int]
"""(command, index, raft term), in the library's order."""


class Log(Protocol):
    """Entries without a gap, by list position. There is always at least one."""

    def __len__(self) -> int: ...

    def __getitem__(self, position: int, /) -> LogEntry: ...


class LogMatch(NamedTuple):
    """An append whose entries continue our log, reduced to what the library may see."""

    previous: LogEntry
    entries: list[LogEntry]
    """New ones only. If one of them stands where we have another, ours were never committed."""
    commit_index: int
    """Committed AND known to be the same here."""
    acked_index: int
    """Up to here, and no further, our log is proven equal to the leader's."""


@dataclass(frozen=True, slots=True)
class LogMismatch:
    """The logs do not meet there. They may at `index`, where our entry has `raft_term`."""

    index: int
    raft_term: int


def entry_at(log: Log, index: int) -> LogEntry | None:
    position = index - log[0][1]
    return log[position] if 0 <= position < len(log) else None


def last_possible_match(log: Log, index: int, raft_term: int) -> LogEntry:
    """Our last entry that is neither behind `index` nor of a newer term, or our first.

    Where another log has (index, raft term), the two can only be equal up to there. Terms never
    fall along a log, so this is a binary search.
    """
    low, high = 0, min(max(index - log[0][1], 0), len(log) - 1)
    while low < high:
        middle = (low + high + 1) // 2
        if log[middle][2] <= raft_term:
            low = middle
        else:
            high = middle - 1
    return log[low]


def next_to_try(log: Log, index: int, raft_term: int) -> int:
    """Which entry to send next to a follower whose log can only agree with ours up to (index, raft
    term). Not behind our first: it needs a snapshot."""
    possible = last_possible_match(log, index, raft_term)
    return possible[1] + 1 if possible[1] <= index and possible[2] <= raft_term else possible[1]


def match_append(log: Log, commit_index: int, append: peer_pb2.Append) -> LogMatch | LogMismatch:
    """Judges a present leader's entries (D5, D14).

    The library would cut off everything behind `previous_index`, even where it is the same, and
    acknowledge whatever its log ends with. Raises BrokenInvariant where the leader contradicts what
    was committed.
    """
    first, last = log[0][1], log[-1][1]
    acked = append.previous_index + len(append.entries)
    # What was compacted here had been committed: every leader has the same.
    known = max(0, first - append.previous_index)
    if not known:
        meeting = entry_at(log, append.previous_index)
        if meeting is None or meeting[2] != append.previous_term:
            _refuse_to_cut(append.previous_index, commit_index, last)
            possible = last_possible_match(log, append.previous_index, append.previous_term)
            return LogMismatch(possible[1], possible[2])
    for entry in append.entries[known:]:
        mine = entry_at(log, entry.index)
        if mine is None:
            break
        if mine[2] != entry.raft_term:
            _refuse_to_cut(entry.index, commit_index, last)
            break
        known += 1
    entries = [(entry.command, entry.index, entry.raft_term) for entry in append.entries[known:]]
    previous = log[entries[0][1] - 1 - first] if entries else log[-1]
    return LogMatch(previous, entries, min(append.commit_index, acked), acked)


def is_heartbeat(log: Log, commit_index: int, append: peer_pb2.Append) -> bool:
    """It brings nothing new, and meets our log at its very end: most appends are so."""
    last = log[-1]
    return (
        append.previous_index == last[1]
        and append.previous_term == last[2]
        and append.commit_index <= commit_index
        and append.acked_index <= last[1]
        and not append.entries
    )


def is_contiguous(append: peer_pb2.Append) -> bool:
    """Its entries follow `previous_index` without a gap."""
    count = len(append.entries)
    return not count or (
        append.entries[0].index == append.previous_index + 1
        and append.entries[-1].index == append.previous_index + count
    )


def needs_snapshot(log: Log, commit_index: int, chunk: peer_pb2.SnapshotChunk) -> bool:
    """A snapshot that is late, or repeated, would undo what was committed since (D15)."""
    mine = entry_at(log, chunk.last_index)
    return chunk.last_index > commit_index and (mine is None or mine[2] != chunk.last_term)


def _refuse_to_cut(index: int, commit_index: int, last_index: int) -> None:
    if index <= min(commit_index, last_index):
        raise BrokenInvariant(
            f"the leader has another entry {index} than the one that was committed here (up to "
            f"{commit_index}): one of the two nodes lost part of its disk, or belongs to another "
            "cluster"
        )


def check_rollback(last_index: int, raft_term: int, acked_index: int, sent_in: int) -> None:
    """The leader of term `sent_in` says what this node has acknowledged to him (D12)."""
    if last_index < acked_index or (raft_term < sent_in and acked_index):
        raise StorageError(
            f"this node's disk is at entry {last_index} of raft term {raft_term}, but in term "
            f"{sent_in} it had acknowledged entry {acked_index}: the disk was rolled back. "
            "Remove this node from the cluster, empty its data directory and add it again as a new "
            "node"
        )


def reconcile(journal: Journal, snapshot: Snapshot | None) -> None:
    """Makes the journal continue the snapshot, whatever a crash left of the two (D4).

    Entries behind the snapshot are kept: they may have been acknowledged. Only where the journal
    ends before the snapshot, or has another entry in its place, the power went while a leader's
    snapshot was taken over, and the old log counts for nothing. Raises StorageError if something
    between is missing.
    """
    first = journal[0][1] if len(journal) else None
    if snapshot is None:
        if first is not None and first > 1:
            raise StorageError(
                f"the log begins at entry {first}, and the snapshot with all before it is missing. "
                "Remove this node from the cluster, empty its data directory and add it again"
            )
        return
    if first is not None and first > snapshot.index:
        raise StorageError(
            f"the log begins at entry {first}, but the snapshot ends at {snapshot.index}: an older "
            "one was put in its place. Remove this node from the cluster, empty its data directory "
            "and add it again"
        )
    mine = entry_at(journal, snapshot.index) if first is not None else None
    if mine is None or mine[2] != snapshot.raft_term:
        reset_to_snapshot(journal, snapshot)


def reset_to_snapshot(journal: Journal, snapshot: Snapshot) -> None:
    """The log becomes the snapshot's last two entries: what the library needs to go on from."""
    journal.clear()
    if snapshot.previous_index > 0:
        journal.add(b"", snapshot.previous_index, snapshot.previous_term)
    journal.add(snapshot.command, snapshot.index, snapshot.raft_term)
