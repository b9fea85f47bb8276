"""The journal against a plain list, at its boundaries, and the details of its errors."""

import random
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from coord.engine.storage import journal as module
from coord.engine.storage import segments as formats
from coord.engine.storage import sync_record
from coord.engine.storage.journal import Journal
from coord.engine.storage.segments import JournalState, Segment, encode_frame, start_record
from coord.errors import BrokenInvariant, StorageError
from tests.support.engine.journals import content, filled, opened, segments
from tools.sim.env.disk import MemoryDisk

FIRST, SECOND = Segment(1).name, Segment(2).name


@pytest.mark.parametrize("seed", range(8))
def test_random_changes_leave_what_they_leave_in_a_list_also_after_a_restart(monkeypatch, seed):
    monkeypatch.setattr(module, "SEGMENT_BYTES", 150)
    rng, disk = random.Random(seed), MemoryDisk()
    journal, entries, next_index, term, vote = opened(disk), [], None, 0, None
    for _ in range(120):
        change = rng.choices(["add", "from", "to", "clear", "vote", "restart"], [12, 2, 2, 1, 1, 4])
        position = rng.randint(0, len(entries))
        match change[0]:
            case "add":
                next_index = next_index or rng.choice([1, 2, 50])
                entries.append((rng.randbytes(rng.choice([0, 1, 30])), next_index, term))
                journal.add(*entries[-1])
                next_index += 1
            case "from":
                journal.deleteEntriesFrom(position)
                next_index = next_index and next_index - len(entries[position:])
                del entries[position:]
            case "to":
                journal.deleteEntriesTo(position)
                del entries[:position]
            case "clear":
                journal.clear()
                entries, next_index = [], None
            case "vote":
                term, vote = term + rng.randint(0, 1), rng.choice([None, "", "n2"])
                journal.setCurrentTerm(term, vote)
            case "restart":
                journal.sync()
                assert journal.size_bytes == sum(map(disk.size, segments(disk)))
                journal = opened(disk)
                assert journal.size_bytes == sum(map(disk.size, segments(disk)))
        assert content(journal) == (entries, term, vote)
        if rng.random() < 0.5:
            journal.sync()


@pytest.mark.parametrize(("room", "files"), [(0, 2), (1, 1)])
def test_a_full_segment_is_continued_and_removed_with_its_last_entry(monkeypatch, room, files):
    disk = MemoryDisk()
    journal = filled(disk, syncs=2)
    monkeypatch.setattr(module, "SEGMENT_BYTES", journal.size_bytes + room)
    journal.add(b"", 3, 3)
    journal.sync()
    assert len(segments(disk)) == files
    monkeypatch.undo()
    for is_kept in (True, files == 1):
        journal = opened(disk)
        journal.deleteEntriesTo(1)
        journal.sync()
        assert (FIRST in disk.names()) is is_kept


@pytest.mark.parametrize("drop", [Journal.clear, lambda journal: journal.deleteEntriesFrom(0)])
def test_segments_whose_entries_were_all_dropped_are_removed(monkeypatch, drop):
    monkeypatch.setattr(module, "SEGMENT_BYTES", 1)
    disk = MemoryDisk()
    journal = filled(disk)
    drop(journal)
    journal.sync()
    assert len(segments(disk)) == 1


def test_a_change_without_effect_writes_nothing_and_an_impossible_one_is_refused():
    journal = filled(MemoryDisk(), syncs=2)
    journal.deleteEntriesFrom(2)
    journal.deleteEntriesTo(0)
    journal.setCurrentTerm(3, "n2")
    for position in (-1, 3):
        with pytest.raises(BrokenInvariant, match=f"truncation at {position} of 2"):
            journal.deleteEntriesFrom(position)
        with pytest.raises(BrokenInvariant, match=f"compaction to {position} of 2"):
            journal.deleteEntriesTo(position)
    with pytest.raises(BrokenInvariant, match="entry 4 was added where 3"):
        journal.add(b"", 4, 3)
    assert journal.dirty is False


def test_a_sync_is_timed_with_the_clock_if_there_is_one():
    journal = Journal(MemoryDisk(), clock=SimpleNamespace(engine_s=Mock(side_effect=[2.0, 2.25])))
    assert (journal.last_sync_ms, journal.committed, journal.since) == (0, 0, 0)
    journal.open()
    assert (journal.last_sync_ms, filled(MemoryDisk()).last_sync_ms) == (250, 0)


def test_the_sync_record_keeps_term_commit_and_identity():
    disk = MemoryDisk()
    journal = filled(disk, syncs=2)
    journal.since = 4
    for index in (2, 1):
        journal.setRaftCommitIndex(index)
    for is_due in (False, True):
        journal.onOneSecondTimer()
        assert journal.dirty is is_due
    journal.sync()
    for _ in range(2):
        journal.onOneSecondTimer()
    assert not journal.dirty
    assert sync_record.read_record(disk) == (1, disk.size(FIRST), 3, 2, 4)
    assert (opened(disk).committed, opened(disk).since) == (2, 4)


def written(*bodies, number=1, disk=None):
    """A disk with one more segment of these frames, and the offset of each."""
    disk, segment, offsets = disk or MemoryDisk(), Segment(number), []
    for body in bodies:
        offsets.append(segment.size)
        disk.append(segment.name, encode_frame(segment, body)[0])
        segment.size = disk.size(segment.name)
    return disk, offsets


def refusal(disk, text):
    with pytest.raises(StorageError, match=text) as refused:
        opened(disk)
    return refused.value.facts


START = start_record(0, 0, JournalState())
ENTRY = formats.ENTRY.pack(formats.IS_ENTRY, 1, 1, 0)


@pytest.mark.parametrize(
    "bodies", [[START, b"\x63"], [START, START], [START + START], [START[:1] + b"\x02" + START[2:]]]
)
def test_records_of_a_newer_format_are_not_skipped(bodies):
    assert refusal(written(*bodies)[0], "newer coord") == {"file": FIRST}


def test_damage_is_named_by_file_and_offset():
    disk, offsets = written(START + ENTRY, ENTRY)
    assert refusal(disk, "is damaged") == {"file": FIRST, "offset": str(offsets[1])}
    disk, offsets = written(START, ENTRY, b"\x07")
    disk.flip(FIRST, offsets[1])
    assert refusal(disk, "is damaged") == {"file": FIRST, "offset": str(offsets[1])}
    disk.flip(FIRST, 0)
    assert refusal(disk, "is damaged") == {"file": FIRST, "offset": "0"}


def test_a_segment_must_continue_exactly_where_its_predecessor_ended():
    end, crc = len(encode_frame(Segment(1), START)[0]), encode_frame(Segment(1), START)[1]
    for start, file, offset in (
        (start_record(end + 1, crc, JournalState()), FIRST, end),
        (start_record(end - 1, crc, JournalState()), FIRST, end),
        (start_record(end, crc + 1, JournalState()), SECOND, 0),
        (start_record(end, crc, JournalState(term=1)), SECOND, 0),
    ):
        disk, _ = written(start, number=2, disk=written(START)[0])
        assert refusal(disk, "is damaged") == {"file": file, "offset": str(offset)}


def test_a_missing_segment_is_named():
    assert refusal(written(START, bytes([formats.IS_CONTINUED]))[0], "missing") == {"file": SECOND}
    later, _ = written(start_record(0, 0, JournalState(first=1, next=2)), number=2)
    assert refusal(later, "missing") == {"file": FIRST}
    later.replace(SECOND, b"torn")
    assert refusal(later, "is damaged") == {"file": SECOND, "offset": "0"}


@pytest.mark.parametrize(("operation", "text"), [("read", "be read"), ("sync", "be written")])
def test_a_disk_error_at_the_start_is_quoted(operation, text):
    disk, _ = written(START)
    setattr(disk, operation, Mock(side_effect=OSError("bad sector")))
    assert refusal(disk, f"cannot {text}: bad sector") == {}


@pytest.mark.parametrize("is_followed", [False, True])
def test_a_command_that_looks_like_a_frame_neither_proves_nor_hides_damage(is_followed):
    lookalike = encode_frame(Segment(1), b"")[0]
    entry = formats.ENTRY.pack(formats.IS_ENTRY, 1, 1, 2 * len(lookalike)) + 2 * lookalike
    disk, offsets = written(START, entry, *[b"\x07"] * is_followed)
    disk.flip(FIRST, offsets[1])
    if is_followed:
        assert refusal(disk, "is damaged") == {"file": FIRST, "offset": str(offsets[1])}
    else:
        assert content(opened(disk)) == ([], 0, None)


@pytest.mark.parametrize("covered", [False, True])
def test_the_loss_of_the_last_segment_is_repairable_only_if_the_sync_record_covers_it(covered):
    disk, offsets = written(START, bytes([formats.IS_CONTINUED]))
    position = (2, 1) if covered else (1, offsets[1])
    sync_record.write_record(disk, sync_record.SyncRecord(*position, 0, 0, 0))
    if covered:
        assert opened(disk).abstaining
    else:
        assert refusal(disk, "missing") == {"file": SECOND}
