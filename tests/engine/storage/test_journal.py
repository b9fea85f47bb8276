"""The journal under power loss, damage and disk errors."""

from contextlib import suppress

import pytest

from coord.engine.storage import journal as journal_module
from coord.engine.storage.journal import Journal
from coord.errors import BrokenInvariant, StorageError
from tests.support.engine.journals import content, filled, opened, segments
from tests.support.randomness import SeededRandom
from tools.sim.env.disk import MemoryDisk, PowerLoss


@pytest.fixture
def small_segments(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(journal_module, "SEGMENT_BYTES", 300)


def test_only_synced_changes_survive() -> None:
    disk = MemoryDisk()
    journal = filled(disk, syncs=3)
    journal.add(b"never synced", 4, 3)
    assert journal.dirty
    assert content(opened(disk)) == (
        [(b"command 1", 1, 3), (b"command 2", 2, 3), (b"command 3", 3, 3)],
        3,
        "n2",
    )


def test_it_reads_like_a_list() -> None:
    journal = filled(MemoryDisk(), syncs=5)
    assert len(journal) == 5
    assert journal[0][1:] == (1, 3)
    assert journal[-1][1:] == (5, 3)
    assert [entry[1] for entry in journal[1:3]] == [2, 3]
    assert journal[9:] == []
    with pytest.raises(IndexError):
        journal[5]


def test_truncation_compaction_and_reset_are_kept_too() -> None:
    disk = MemoryDisk()
    journal = filled(disk, syncs=6)
    journal.deleteEntriesFrom(4)
    journal.add(b"another 5", 5, 4)
    journal.deleteEntriesTo(2)
    journal.sync()
    assert [entry[1:] for entry in opened(disk)[:]] == [(3, 3), (4, 3), (5, 4)]
    journal.clear()
    journal.add(b"from a snapshot", 90, 4)
    journal.sync()
    assert content(opened(disk)) == ([(b"from a snapshot", 90, 4)], 3, "n2")


def test_no_vote_and_an_empty_vote_are_distinct() -> None:
    disk = MemoryDisk()
    journal = opened(disk)
    for vote in ("n1", None, ""):
        journal.setCurrentTerm(7, vote)
        journal.sync()
        assert opened(disk).getVotedForNodeId() == vote


def test_the_library_gets_no_stored_commit_index() -> None:
    journal = filled(MemoryDisk())
    journal.setRaftCommitIndex(5)
    assert journal.getRaftCommitIndex() == 1


def test_one_sync_writes_one_frame_and_then_the_record_however_much_changed() -> None:
    disk = MemoryDisk()
    journal = filled(disk)
    operations: list[str] = []
    disk.before = lambda operation, _name: operations.append(operation)
    for index in range(6, 100):
        journal.add(b"x", index, 3)
    journal.setCurrentTerm(4, None)
    journal.sync()
    journal.sync()
    assert operations == ["append", "sync", "overwrite", "sync"]


def test_an_entry_out_of_order_is_a_broken_invariant() -> None:
    journal = filled(MemoryDisk(), syncs=3)
    for index in (3, 5):
        with pytest.raises(BrokenInvariant, match="4 comes next"):
            journal.add(b"", index, 3)


@pytest.mark.usefixtures("small_segments")
def test_compaction_gives_back_space_without_rewriting() -> None:
    disk = MemoryDisk()
    journal = filled(disk, syncs=60)
    before = journal.size_bytes
    assert len(disk.names()) > 5
    journal.deleteEntriesTo(55)
    journal.sync()
    assert journal.size_bytes < before / 3
    assert journal.size_bytes == sum(disk.size(name) for name in segments(disk))
    assert [entry[1] for entry in opened(disk)[:]] == [56, 57, 58, 59, 60]


@pytest.mark.usefixtures("small_segments")
def test_entries_replaced_after_a_truncation_do_not_hold_back_old_segments() -> None:
    disk = MemoryDisk()
    journal = filled(disk, syncs=40)
    journal.clear()
    journal.add(b"", 1000, 4)
    journal.sync()
    journal.setCurrentTerm(5, None)
    journal.sync()
    assert len(segments(disk)) <= 2


@pytest.mark.slow
@pytest.mark.usefixtures("small_segments")
def test_power_loss_between_any_two_disk_operations_loses_nothing_synced() -> None:
    outcomes = set()
    for seed in range(250):
        rng, disk = SeededRandom(seed), MemoryDisk()
        journal = opened(disk)
        synced = content(journal)
        for _restart in range(4):
            disk.cut_power_after(int(rng.fraction() * 50))
            attempted = synced
            with suppress(PowerLoss):
                while True:
                    _change(journal, rng)
                    attempted = content(journal)
                    journal.sync()
                    synced = attempted
            if rng.fraction() < 0.7:
                disk.crash(rng)
            else:
                disk.close()  # The process was killed; its writes are in the page cache only.
            disk.cut_power_after(int(rng.fraction() * 20))  # Sometimes during the recovery too.
            with suppress(PowerLoss):
                opened(disk)
            disk.crash(rng)
            journal = opened(disk)
            assert not journal.abstaining, f"seed {seed}"
            recovered = content(journal)
            assert recovered in (synced, attempted), f"seed {seed}"
            outcomes.add((recovered == synced, recovered == attempted))
            synced = recovered
    assert {(True, False), (False, True)} <= outcomes


def _change(journal: Journal, rng: SeededRandom) -> None:
    """Applies random changes, as an engine might in one step."""
    for _ in range(1 + int(rng.fraction() * 4)):
        what = rng.fraction()
        position = int(rng.fraction() * (len(journal) + 1))
        if what < 0.65 and len(journal):
            command = rng.token(int(rng.fraction() * 60))
            journal.add(command, journal[-1][1] + 1, journal.getCurrentTerm())
        elif what < 0.72 and position:
            journal.deleteEntriesFrom(position)
        elif what < 0.8 and position < len(journal):
            journal.deleteEntriesTo(position)
        elif what < 0.9:
            journal.setCurrentTerm(journal.getCurrentTerm() + 1, "n1" if what < 0.85 else None)
        elif what < 0.95:
            journal.setRaftCommitIndex(journal.committed + 1)
            journal.onOneSecondTimer()
        else:
            journal.clear()
            journal.add(b"reset", 1 + int(rng.fraction() * 50), journal.getCurrentTerm())


@pytest.mark.usefixtures("small_segments")
def test_a_flipped_bit_in_any_file_is_noticed_or_harmless() -> None:
    disk = MemoryDisk()
    expected = content(filled(disk, syncs=15))
    outcomes = set()
    for name in disk.names():
        for offset in range(disk.size(name)):
            damaged = disk.copy()
            damaged.flip(name, offset)
            try:
                journal = opened(damaged)
            except StorageError:
                outcomes.add("refused")
                continue
            outcomes.add(journal.abstaining)
            assert journal.abstaining or content(journal) == expected
            assert journal[:] == expected[0][: len(journal)]
    assert outcomes == {"refused", True, False}


def test_going_idle_records_the_last_commit_with_one_more_sync() -> None:
    disk = MemoryDisk()
    journal = filled(disk)
    journal.setRaftCommitIndex(5)
    operations: list[str] = []
    disk.before = lambda operation, _name: operations.append(operation)
    _go_idle(journal)
    _go_idle(journal)
    assert operations == ["overwrite", "sync"]
    assert opened(disk).committed == 5


def _go_idle(journal: Journal) -> None:
    """Two seconds without anything to write."""
    for _ in range(2):
        journal.onOneSecondTimer()
        journal.sync()


def test_a_torn_last_write_is_dropped_and_the_journal_continues() -> None:
    disk = MemoryDisk()
    journal = filled(disk, syncs=3)
    [name] = segments(disk)
    whole = disk.size(name)
    journal.add(b"torn" * 20, 4, 3)
    disk.cut_power_after(1)
    with pytest.raises(PowerLoss):
        journal.sync()
    disk.close()
    disk.truncate(name, whole + 30)
    again = opened(disk)
    assert (len(again), again.abstaining) == (3, False)
    again.add(b"another", 4, 4)
    again.sync()
    assert opened(disk)[-1] == (b"another", 4, 4)


@pytest.mark.usefixtures("small_segments")
def test_a_missing_earlier_segment_is_refused_by_name() -> None:
    for missing in range(5):
        disk = MemoryDisk()
        filled(disk, syncs=30)
        names = segments(disk)
        assert len(names) == 6
        disk.remove(names[missing])
        with pytest.raises(StorageError, match=f"{names[missing]} is missing"):
            opened(disk)


@pytest.mark.usefixtures("small_segments")
def test_segments_of_another_node_are_refused() -> None:
    local, other = MemoryDisk(), MemoryDisk()
    filled(local, syncs=30)
    journal = opened(other)
    for index in range(1, 31):
        journal.add(b"command %d" % index, index, 4)
        journal.sync()
    name = local.names()[3]
    local.truncate(name, 0)
    local.append(name, other.read(name))
    with pytest.raises(StorageError, match="damaged"):
        opened(local)


def test_the_first_disk_error_is_permanent() -> None:
    for operation in ("append", "sync"):
        disk = MemoryDisk()
        journal = filled(disk)
        disk.failing.add(operation)
        journal.add(b"", 6, 3)
        with pytest.raises(StorageError, match=r"cannot be written.*Input/output error"):
            journal.sync()
        disk.failing.clear()  # Even if the disk seems to work again.
        with pytest.raises(StorageError):
            journal.sync()
        with pytest.raises(StorageError):
            journal.add(b"", 7, 3)
        with pytest.raises(StorageError):
            journal.setCurrentTerm(9, None)


def test_a_full_disk_is_reported_and_loses_nothing_synced() -> None:
    disk = MemoryDisk()
    journal = filled(disk)
    expected = content(journal)
    disk.capacity_bytes = disk.size(disk.names()[0]) + 50
    journal.add(b"too much" * 20, 6, 3)
    with pytest.raises(StorageError, match=r"No space left.*free space"):
        journal.sync()
    disk.capacity_bytes *= 100
    assert content(opened(disk)) == expected


def test_a_directory_in_use_or_unreadable_is_refused() -> None:
    disk = MemoryDisk()
    filled(disk)
    disk.failing.add("read")
    with pytest.raises(StorageError, match="cannot be read"):
        opened(disk)
    disk.in_use = True
    with pytest.raises(StorageError, match="in use"):
        opened(disk)
