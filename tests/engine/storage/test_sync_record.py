"""The sync record tells a lost end of the journal from a torn write."""

import itertools
from contextlib import suppress

import pytest

from coord.daemon.quarantine import check_quarantine, has_diverged_state, store_finding
from coord.engine.interface import Contradiction
from coord.engine.storage import journal as journal_module
from coord.engine.storage import sync_record
from coord.engine.storage.identity import open_identity
from coord.engine.storage.journal import Journal
from coord.engine.stored_log import read_log
from coord.errors import ConfigError, StorageError
from coord.node.state_check import StateDiverged
from tests.support.engine.journals import content, filled, opened, segments
from tests.support.randomness import SeededRandom
from tools.sim.env.disk import MemoryDisk, PowerLoss

FILLERS = {"cut": lambda size: b"", "zeros": bytes, "garbage": SeededRandom(1).token}


def lose_end(disk, count, filler=bytes):
    name = segments(disk)[-1]
    disk.replace(name, disk.read(name)[:-count] + filler(count))


def write_as_earlier_release(disk, *indexes):
    """Without fsync, the frames are those of an earlier release, and the record stays behind."""
    journal = Journal(disk, fsync=False)
    journal.load()
    journal._record = None
    for index in indexes:
        journal.add(b"by an earlier release", index, 3)
        journal.sync()


@pytest.mark.parametrize("filler", FILLERS)
def test_a_lost_end_of_any_length_is_noticed(filler):
    disk = MemoryDisk()
    entries = filled(disk)[:]
    for count in range(1, disk.size(segments(disk)[-1]) + 1):
        damaged = disk.copy()
        lose_end(damaged, count, FILLERS[filler])
        journal = opened(damaged)
        assert journal.abstaining, count
        assert content(journal) == (entries[: len(journal)], 4, None)


@pytest.mark.parametrize("remove", [True, False])
def test_a_missing_or_empty_last_segment_is_noticed(monkeypatch, remove):
    monkeypatch.setattr(journal_module, "SEGMENT_BYTES", 300)
    disk = MemoryDisk()
    filled(disk, syncs=30)
    last = segments(disk)[-1]
    disk.remove(last) if remove else disk.replace(last, b"")
    journal = opened(disk)
    assert journal.abstaining
    assert 20 < len(journal) < 30
    assert content(opened(disk)) == content(journal)


def test_a_lost_vote_cannot_be_given_again():
    disk = MemoryDisk()
    journal = filled(disk)
    journal.setCurrentTerm(9, "n3")
    journal.sync()
    lose_end(disk, 5)
    assert content(opened(disk)) == (journal[:], 10, None)


def test_only_an_entry_of_the_new_term_ends_the_abstention():
    disk = MemoryDisk()
    filled(disk)
    lose_end(disk, 5)
    journal = opened(disk)
    for index in range(5, 20):
        journal.add(b"", index, 3)
    journal.sync()
    assert journal.abstaining
    journal.add(b"", 20, 4)
    assert journal.abstaining
    journal.sync()
    assert not journal.abstaining
    disk.crash(SeededRandom(1))
    assert not opened(disk).abstaining


def test_no_power_loss_during_the_repair_ends_the_abstention():
    for seed in range(200):
        disk, rng = MemoryDisk(), SeededRandom(seed)
        journal = filled(disk)
        journal.setRaftCommitIndex(6)
        journal.add(b"", 6, 3)
        journal.sync()
        lose_end(disk, 60)
        for operations in (seed % 20, seed // 10):
            disk.cut_power_after(operations)
            with suppress(PowerLoss):
                opened(disk)
            disk.crash(rng)
            check_quarantine(disk)
        journal = opened(disk)
        assert journal.abstaining, seed
        assert journal.committed == 0, "the lost writes may have replaced the entries that remain"
        assert journal.getCurrentTerm() > 3


@pytest.mark.parametrize("filler", FILLERS)
@pytest.mark.parametrize("whole", [True, False], ids=["whole journal", "its end"])
def test_a_node_starts_again_after_an_interruption_at_each_step_of_the_repair(filler, whole):
    def start(disk):
        open_identity(disk, SeededRandom(1), cluster_id="c", node="n1", create=True)
        check_quarantine(disk)
        return opened(disk)

    damaged = MemoryDisk()
    start(damaged)
    filled(damaged)
    lose_end(damaged, damaged.size(segments(damaged)[-1]) if whole else 5, FILLERS[filler])
    for steps in itertools.count():
        for seed in (None, *range(10)):  # The process is killed, or the power fails.
            disk, finished = damaged.copy(), False
            disk.cut_power_after(steps)
            with suppress(PowerLoss):
                start(disk)
                finished = True
            disk.close() if seed is None else disk.crash(SeededRandom(seed))
            journal = start(disk)
            assert (journal.abstaining, len(journal)) == (True, 0 if whole else 4), (steps, seed)
            assert journal.getCurrentTerm() > 3
            assert content(start(disk)) == content(journal)
        if finished:
            break
    assert steps > 10


@pytest.mark.parametrize("error", [Contradiction("found"), StateDiverged("found")])
def test_a_finding_stops_an_abstaining_node_too(error):
    disk = MemoryDisk()
    filled(disk)
    lose_end(disk, 5)
    opened(disk)
    assert not has_diverged_state(disk)
    store_finding(disk, error)
    assert has_diverged_state(disk) == isinstance(error, StateDiverged)
    with pytest.raises(ConfigError, match=r"'diverged': (finding about the log: )?found"):
        check_quarantine(disk)


@pytest.mark.parametrize("record", ["missing", "zeros", "old"])
def test_a_lost_record_matters_only_if_the_journal_is_damaged_too(record):
    disk = MemoryDisk()
    journal = filled(disk)
    old = disk.read(sync_record.NAME)
    for index in (6, 7, 8):
        journal.add(b"later", index, 3)
        journal.sync()
    disk.replace(sync_record.NAME, old if record == "old" else bytes(len(old)))
    if record == "missing":
        disk.remove(sync_record.NAME)

    both = disk.copy()
    lose_end(both, 5)
    with pytest.raises(StorageError, match=r"damaged.*node replace"):
        opened(both)

    reopened = opened(disk)
    assert (content(reopened), reopened.abstaining) == (content(journal), False)
    lose_end(disk, 5)
    assert opened(disk).abstaining


@pytest.mark.parametrize("was_upgraded", [False, True])
def test_the_journal_of_an_earlier_release_may_end_in_a_torn_write(was_upgraded):
    disk = MemoryDisk()
    if was_upgraded:
        filled(disk)
    write_as_earlier_release(disk, *range(6 if was_upgraded else 1, 10))

    two_frames = disk.copy()
    lose_end(two_frames, 70)
    with pytest.raises(StorageError, match="damaged"):
        opened(two_frames)

    lose_end(disk, 5)
    journal = opened(disk)
    assert (len(journal), journal.abstaining) == (8, False)


def test_without_fsync_nothing_is_claimed():
    disk = MemoryDisk()
    filled(disk)
    journal = Journal(disk, fsync=False)
    journal.open()
    journal.add(b"not durable", 6, 3)
    journal.sync()
    assert sync_record.read_record(disk) is None


def test_a_backup_reports_a_lost_end_and_refuses_other_damage(caplog):
    disk = MemoryDisk()
    filled(disk)
    lose_end(disk, 5)
    assert len(read_log(disk)[1].entries) == 4
    assert "Acknowledged changes are missing" in caplog.text
    disk.flip(segments(disk)[-1], 100)
    with pytest.raises(StorageError, match="damaged"):
        read_log(disk)
