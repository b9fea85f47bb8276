"""Log matching, compared with its definition on all small logs."""

from itertools import combinations_with_replacement, product

import pytest

from coord.engine.raft import validation
from coord.engine.raft.validation import LogMismatch
from coord.engine.storage.journal import Journal
from coord.engine.storage.snapshot import StoredSnapshot
from coord.errors import BrokenInvariant, StorageError
from coord.store.v1.peer_pb2 import SnapshotChunk
from tests.support.engine.entries import append, log
from tools.sim.env.disk import MemoryDisk

TERMS = [terms for size in (1, 2, 3, 6) for terms in combinations_with_replacement((1, 2, 3), size)]


def test_the_last_possible_match_and_the_next_index_follow_their_definition():
    for terms, first, index, term in product(TERMS, (1, 3), range(10), range(5)):
        entries = log(*terms, first=first)
        possible = [entry for entry in entries if entry[1] <= index and entry[2] <= term]
        assert validation.last_possible_match(entries, index, term) == [entries[0], *possible][-1]
        assert validation.next_to_try(entries, index, term) == first + len(possible)
        at_index = [entry for entry in entries if entry[1] == index] or [None]
        assert validation.entry_at(entries, index) == at_index[0]


def test_an_append_yields_exactly_the_entries_that_the_log_lacks():
    leader = log(1, 1, 2, 2, 3)
    for terms, first, previous, count in product(TERMS, (1, 2), range(1, 6), range(4)):
        own, sent = log(1, *terms)[first - 1 :], leader[previous : previous + count]
        common = [entry for entry in own if entry in leader]
        if common != own[: len(common)] or not common:
            continue  # Raft cannot produce this pair of logs.
        message = append(leader[previous - 1][1:], *(entry[2] for entry in sent), commit=3)
        result = validation.match_append(own, first, message)
        if previous > common[-1][1]:
            assert result == LogMismatch(
                *validation.last_possible_match(own, previous, message.previous_term)[1:]
            )
        else:
            new, acked = [entry for entry in sent if entry not in own], previous + len(sent)
            assert result == (common[-1] if new else own[-1], new, min(3, acked), acked)


def test_a_log_that_is_merely_short_contradicts_nothing():
    assert validation.match_append(log(1, 1), 9, append((3, 1))) == LogMismatch(2, 1)


@pytest.mark.parametrize(
    "change",
    [
        {"previous_index": 2},
        {"previous_term": 1},
        {"commit_index": 3},
        {"acked_index": 4},
        {"entries": [{"index": 4}]},
    ],
)
def test_any_news_makes_an_append_more_than_a_heartbeat(change):
    message = append((3, 2), commit=2)
    message.acked_index = 3
    assert validation.is_heartbeat(log(0, 1, 2), 2, message)
    message.MergeFrom(type(message)(**change))
    assert not validation.is_heartbeat(log(0, 1, 2), 2, message)


@pytest.mark.parametrize(
    ("indexes", "contiguous"),
    [([], True), ([5], True), ([5, 6, 7], True), ([6], False), ([4, 6], False), ([5, 6, 8], False)],
)
def test_entries_must_follow_the_previous_index(indexes, contiguous):
    message = append((4, 1))
    for index in indexes:
        message.entries.add(index=index)
    assert validation.is_contiguous(message) is contiguous


@pytest.mark.parametrize(
    ("index", "term", "needed"),
    [(1, 9, False), (2, 9, False), (3, 2, False), (3, 9, True), (4, 2, True)],
)
def test_a_snapshot_is_needed_only_for_an_uncommitted_entry_that_the_log_lacks(index, term, needed):
    chunk = SnapshotChunk(last_index=index, last_term=term)
    assert validation.needs_snapshot(log(1, 2, first=2), 2, chunk) is needed


@pytest.mark.parametrize(
    ("last_index", "term", "acked", "rolled_back"),
    [(5, 3, 5, False), (4, 3, 5, True), (5, 2, 5, True), (5, 2, 0, False), (5, 4, 5, False)],
)
def test_a_rollback_shows_in_the_log_or_in_the_term(last_index, term, acked, rolled_back):
    if rolled_back:
        with pytest.raises((StorageError, BrokenInvariant), match="acknowledged entry 5"):
            validation.check_rollback(last_index, term, acked, 3)
    else:
        assert validation.check_rollback(last_index, term, acked, 3) is None


def journal_of(entries):
    journal = Journal(MemoryDisk())
    journal.open()
    for entry in entries:
        journal.add(*entry)
    return journal


@pytest.mark.parametrize(
    ("entries", "previous", "expected"),
    [
        (log(2, 3, first=2), 1, log(2, 3, first=2)),
        ([], 1, [(b"", 1, 1), (b"last", 2, 2)]),
        (log(1, 1, 1), 0, [(b"last", 2, 2)]),
    ],
)
def test_a_journal_continues_its_snapshot(entries, previous, expected):
    journal = journal_of(entries)
    validation.reconcile(journal, StoredSnapshot(2, 2, previous, previous, b"last", b"state"))
    assert journal[:] == expected


def test_a_gap_of_one_entry_before_the_log_is_refused():
    with pytest.raises(StorageError, match="begins at entry 2"):
        validation.reconcile(journal_of(log(1, first=2)), None)
    with pytest.raises(StorageError, match="snapshot ends at 2"):
        validation.reconcile(journal_of(log(1, first=3)), StoredSnapshot(2, 1, 1, 1, b"", b""))
