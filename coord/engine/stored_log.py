"""Reads a node's log without running Raft, and so without knowing what is committed."""

import logging

from coord.core.ids import LogIndex
from coord.engine.interface import LogTail, RaftEntry
from coord.engine.raft.validation import reconcile
from coord.engine.storage.journal import Journal
from coord.engine.storage.snapshot import SnapshotStore
from coord.interfaces import Disk

log = logging.getLogger("coord.engine")

COMMAND = b"\x00"
"""The library's type byte at the start of an entry that holds a command."""


def command_of(stored: bytes) -> bytes:
    """The command in a journal entry. Empty for the engine's own no-ops."""
    return stored[1:] if stored[:1] == COMMAND else b""


def tail_of(journal: Journal, after: int) -> LogTail:
    if not len(journal):
        return LogTail((), 0)
    entries = [
        RaftEntry(LogIndex(index), raft_term, command_of(stored))
        for stored, index, raft_term in journal[max(0, after + 1 - journal.first_index) :]
    ]
    return LogTail(entries, journal[-1][2])


def read_log(disk: Disk) -> tuple[bytes | None, LogTail]:
    """The snapshot's payload, if there is one, and the entries that a starting node would find
    after it. Writes nothing. Raises OSError, and StorageError for damage other than a lost end:
    that leaves an earlier state, which may be the best that there is."""
    journal = Journal(disk)
    journal.load()
    if journal.loss:
        journal.check_only_end_is_lost()
        log.warning(f"{journal.loss}. Acknowledged changes are missing: prefer another node's data")
    snapshot = SnapshotStore(disk).load()
    reconcile(journal, snapshot)  # Only in memory, because the journal is never synced.
    if snapshot is None:
        return None, tail_of(journal, 0)
    return snapshot.payload, tail_of(journal, snapshot.index)
