"""Log matching, and reconciling the journal with the snapshot."""

import pytest

from coord.engine.raft.validation import (
    LogEntry,
    LogMatch,
    LogMismatch,
    check_rollback,
    is_contiguous,
    match_append,
    next_to_try,
    reconcile,
)
from coord.engine.storage.journal import Journal
from coord.engine.storage.snapshot import StoredSnapshot
from coord.errors import BrokenInvariant, StorageError
from tests.support.engine.entries import append, log
from tools.sim.env.disk import MemoryDisk


def test_new_entries_at_the_end_pass_unchanged() -> None:
    match = match_append(log(0, 1), 1, append((2, 1), 1, 2))
    assert match == LogMatch((b"1", 2, 1), [(b"1", 3, 1), (b"2", 4, 2)], 0, 4)


def test_entries_already_in_the_log_are_skipped() -> None:
    match = match_append(log(0, 1, 1), 1, append((1, 0), 1, 1, 2))
    assert match == LogMatch((b"1", 3, 1), [(b"2", 4, 2)], 0, 4)


def test_an_old_message_proves_no_more_than_it_contains() -> None:
    match = match_append(log(0, 1, 1, 1, 1), 1, append((1, 0), 1, commit=9))
    assert match == LogMatch((b"1", 5, 1), [], 2, 2)


def test_uncommitted_entries_of_another_leader_are_overwritten() -> None:
    match = match_append(log(0, 1, 1, 1), 2, append((2, 1), 3))
    assert match == LogMatch((b"1", 2, 1), [(b"3", 3, 3)], 0, 3)


def test_committed_entries_are_never_overwritten() -> None:
    with pytest.raises(BrokenInvariant, match="entry 3 differs"):
        match_append(log(0, 1, 1, 1), 3, append((2, 1), 3))
    with pytest.raises(BrokenInvariant, match="entry 3 differs"):
        match_append(log(0, 1, 1, 1), 3, append((3, 2), 3))


def test_compacted_entries_are_assumed_to_match() -> None:
    local = log(2, 2, first=10)
    assert match_append(local, 11, append((7, 1), 1, 2)) == LogMatch(local[1], [], 0, 9)
    assert match_append(local, 11, append((8, 1), 2, 2, 2, 3)) == LogMatch(
        local[1], [(b"3", 12, 3)], 0, 12
    )


def test_a_mismatch_names_the_last_possible_match() -> None:
    assert match_append(log(0, 1, 1, 4, 4), 1, append((9, 3))) == LogMismatch(3, 1)
    assert match_append(log(0, 1, 1, 4, 4), 1, append((4, 3))) == LogMismatch(3, 1)
    assert match_append(log(0, 1), 1, append((9, 3))) == LogMismatch(2, 1)


def test_the_leader_resumes_at_the_last_possible_match() -> None:
    local = log(0, 1, 1, 3, 3)
    assert next_to_try(local, 3, 2) == 4
    assert next_to_try(local, 5, 1) == 4
    assert next_to_try(local, 1, 0) == 2


def test_a_follower_before_our_first_entry_needs_a_snapshot() -> None:
    local = log(3, 3, first=10)
    assert next_to_try(local, 4, 1) == 10
    assert next_to_try(local, 12, 2) == 10


def test_an_append_with_a_gap_is_not_contiguous() -> None:
    message = append((2, 1), 1, 1)
    assert is_contiguous(message)
    del message.entries[0]
    assert not is_contiguous(message)


def test_a_disk_that_has_less_than_it_acknowledged_was_rolled_back() -> None:
    check_rollback(5, 3, 5, 3)
    check_rollback(5, 2, 0, 3)
    with pytest.raises(StorageError, match="rolled back"):
        check_rollback(4, 3, 5, 3)
    with pytest.raises(StorageError, match="rolled back"):
        check_rollback(9, 2, 5, 3)


def journal(*entries: LogEntry) -> Journal:
    found = Journal(MemoryDisk())
    found.open()
    for entry in entries:
        found.add(*entry)
    return found


SNAPSHOT = StoredSnapshot(4, 2, 3, 1, b"2", b"")


def test_entries_after_the_snapshot_are_kept() -> None:
    local = journal(*log(0, 1, 1, 2, 2))
    reconcile(local, SNAPSHOT)
    assert local[:] == log(0, 1, 1, 2, 2)


@pytest.mark.parametrize("terms", [(), (0, 1), (0, 1, 1, 1, 1)])
def test_a_log_without_the_snapshots_entry_is_reset(terms: tuple[int, ...]) -> None:
    local = journal(*log(*terms))
    reconcile(local, SNAPSHOT)
    assert [entry[1:] for entry in local[:]] == [(3, 1), (4, 2)]


@pytest.mark.parametrize("snapshot", [None, SNAPSHOT])
def test_a_log_that_begins_after_the_snapshot_is_refused(snapshot: StoredSnapshot | None) -> None:
    with pytest.raises(StorageError, match="begins at entry 5"):
        reconcile(journal(*log(2, 2, first=5)), snapshot)
