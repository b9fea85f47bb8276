"""What a node may conclude from another's message."""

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
from coord.engine.storage.snapshot import Snapshot
from coord.errors import BrokenInvariant, StorageError
from coord.sim.env.disk import MemoryDisk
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


def test_new_entries_at_the_end_pass_as_they_are() -> None:
    fitting = match_append(log(0, 1), 1, append((2, 1), 1, 2))
    assert fitting == LogMatch((b"1", 2, 1), [(b"1", 3, 1), (b"2", 4, 2)], 0, 4)


def test_entries_that_are_here_already_are_left_out() -> None:
    fitting = match_append(log(0, 1, 1), 1, append((1, 0), 1, 1, 2))
    assert fitting == LogMatch((b"1", 3, 1), [(b"2", 4, 2)], 0, 4)


def test_an_old_message_proves_no_more_than_it_contains() -> None:
    fitting = match_append(log(0, 1, 1, 1, 1), 1, append((1, 0), 1, commit=9))
    assert fitting == LogMatch((b"1", 5, 1), [], 2, 2)


def test_entries_of_another_leader_give_way() -> None:
    fitting = match_append(log(0, 1, 1, 1), 2, append((2, 1), 3))
    assert fitting == LogMatch((b"1", 2, 1), [(b"3", 3, 3)], 0, 3)


def test_committed_entries_never_give_way() -> None:
    with pytest.raises(BrokenInvariant, match="another entry 3"):
        match_append(log(0, 1, 1, 1), 3, append((2, 1), 3))
    with pytest.raises(BrokenInvariant, match="another entry 3"):
        match_append(log(0, 1, 1, 1), 3, append((3, 2), 3))


def test_what_was_compacted_here_is_the_same_everywhere() -> None:
    mine = log(2, 2, first=10)
    assert match_append(mine, 11, append((7, 1), 1, 2)) == LogMatch(mine[1], [], 0, 9)
    assert match_append(mine, 11, append((8, 1), 2, 2, 2, 3)) == LogMatch(
        mine[1], [(b"3", 12, 3)], 0, 12
    )


def test_where_logs_do_not_meet_the_last_possible_agreement_is_named() -> None:
    assert match_append(log(0, 1, 1, 4, 4), 1, append((9, 3))) == LogMismatch(3, 1)
    assert match_append(log(0, 1, 1, 4, 4), 1, append((4, 3))) == LogMismatch(3, 1)
    assert match_append(log(0, 1), 1, append((9, 3))) == LogMismatch(2, 1)


def test_the_leader_goes_on_where_both_may_agree() -> None:
    mine = log(0, 1, 1, 3, 3)
    assert next_to_try(mine, 3, 2) == 4
    assert next_to_try(mine, 5, 1) == 4
    assert next_to_try(mine, 1, 0) == 2


def test_a_follower_before_our_first_entry_needs_a_snapshot() -> None:
    mine = log(3, 3, first=10)
    assert next_to_try(mine, 4, 1) == 10
    assert next_to_try(mine, 12, 2) == 10


def test_a_message_with_a_gap_is_not_whole() -> None:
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


SNAPSHOT = Snapshot(4, 2, 3, 1, b"2", b"")


def test_entries_behind_the_snapshot_are_kept() -> None:
    mine = journal(*log(0, 1, 1, 2, 2))
    reconcile(mine, SNAPSHOT)
    assert mine[:] == log(0, 1, 1, 2, 2)


@pytest.mark.parametrize("terms", [(), (0, 1), (0, 1, 1, 1, 1)])
def test_a_log_that_never_had_the_snapshots_entry_begins_anew(terms: tuple[int, ...]) -> None:
    mine = journal(*log(*terms))
    reconcile(mine, SNAPSHOT)
    assert [entry[1:] for entry in mine[:]] == [(3, 1), (4, 2)]


@pytest.mark.parametrize("snapshot", [None, SNAPSHOT])
def test_a_log_that_begins_behind_the_snapshot_is_refused(snapshot: Snapshot | None) -> None:
    with pytest.raises(StorageError, match="begins at entry 5"):
        reconcile(journal(*log(2, 2, first=5)), snapshot)
