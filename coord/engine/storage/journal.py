# ruff: noqa: N802, N803 - PySyncObj dictates the method and parameter names.
"""The write-ahead journal: one node's Raft log, term and vote.

All changes since the last `sync` are written as one atomic frame, and a frame is written only after
the previous one is durable. `segments.py` defines the frames and files. At a start, the sync record
(`sync_record.py`) decides what a bad or missing end of the journal means:

- After the recorded position it is a torn write, which was never acknowledged. It is dropped.
- Before that position, acknowledged data is lost. The node keeps what precedes the damage and
  abstains from elections until a leader has refilled its log; see `_abstain`.
- If the record is lost too, or the damage is in an earlier segment, the node refuses to start.

Every segment file starts with the state that the earlier ones led to. So compaction writes a small
record and then removes whole files that hold no live entry; nothing is ever rewritten.

There is no mmap, because a full disk would raise a signal instead of an error and the order of
writes would be unknown. Term and vote have no file of their own, because two files can disagree.
"""

import logging
from typing import overload

from coord.engine.storage import sync_record
from coord.engine.storage.segments import (
    AT,
    ENTRY,
    IS_COMPACT,
    IS_CONTINUED,
    IS_ENTRY,
    IS_MARK,
    IS_RESET,
    IS_START,
    IS_TRUNCATE,
    IS_VOTE,
    NO_INDEX,
    PREFIX,
    RECORDED,
    REMEDY,
    Contents,
    Frame,
    JournalState,
    Segment,
    check_torn_tail,
    damaged,
    encode_frame,
    frame_at,
    is_followed,
    missing,
    read_start,
    read_vote,
    start_of,
    start_record,
    unknown_format,
    vote_record,
)
from coord.engine.storage.sync_record import SyncRecord, read_record, write_record
from coord.errors import BrokenInvariant, StorageError
from coord.interfaces import Clock, Disk

log = logging.getLogger("coord.engine")

ABSTAINING = "abstaining"
"""This file exists from the discovery of a loss until a leader has refilled the log."""
MARKER = "diverged"
"""No node starts on a directory with this file; see `daemon.quarantine`."""
NO_DOWNGRADE = (
    b"this node has lost acknowledged entries and must not vote. Start it with coord 0.2.0 or "
    b"later, which removes this file when a leader has refilled the log\n"
)
"""Stored data: the marker that releases up to 0.7.0 wrote while abstaining. It stops no start."""
ABSTENTION_REMEDY = (
    "That needs a majority of the voters without this node, so start the others. If there can be "
    "no such majority, run `coordctl backup save --stale`, and restore that backup"
)

SEGMENT_BYTES = 8 << 20
"""A new segment starts once the last one has this size. This keeps files few, and lets compaction
free all but the last 8 MiB."""

Entry = tuple[bytes, int, int]
"""(command, index, raft term), in PySyncObj's order."""


class Journal:
    """A list of entries backed by a disk. Changes are durable after `sync`, not before.

    Not thread-safe; `sync` may run in another thread while no other method is called. After the
    first disk error the contents of the disk are unknown, so every later sync raises StorageError.
    """

    def __init__(self, disk: Disk, *, fsync: bool = True, clock: Clock | None = None) -> None:
        self.last_sync_ms = 0.0
        """How long the last sync took (0 without a clock)."""
        self.loss = ""
        """Set by `load`: which acknowledged data is missing, if any."""
        self.abstaining = False
        """The log may lack acknowledged entries, so the node must not take part in elections."""
        self.committed = 0
        """The highest index that was known to be committed, also before a restart."""
        self.since = 0
        """Stored in the sync record, where it survives the loss of the entry that assigned it."""
        self._disk = disk
        self._fsync = fsync
        self._clock = clock
        self._entries: list[Entry] = []
        self._term = 0
        self._vote: str | None = None
        self._first = NO_INDEX
        self._next = NO_INDEX
        self._durable = JournalState()
        """The state as of the last sync: what a new segment begins with."""
        self._pending: list[bytes] = []
        self._segments: list[Segment] = []
        self._last_crc = 0
        self._roll = False
        self._record: SyncRecord | None = None
        self._record_due = False
        self._frame_ends = ((0, 0), (0, 0))
        """During replay: the positions after the last two valid frames."""
        self._expects_record = False
        """During replay: the last valid frame was written by a node that keeps a sync record."""
        self._refill_term = 0
        self._quiet = False
        self._failure: StorageError | None = None

    @property
    def first_index(self) -> int:
        """The log index of the oldest entry. Raises IndexError if there is none."""
        return self._entries[0][1]

    @property
    def last_index(self) -> int:
        """The log index of the newest entry. Raises IndexError if there is none."""
        return self._entries[-1][1]

    # ---- PySyncObj's journal interface ----

    def __len__(self) -> int:
        return len(self._entries)

    @overload
    def __getitem__(self, item: int) -> Entry: ...

    @overload
    def __getitem__(self, item: slice) -> list[Entry]: ...

    def __getitem__(self, item: int | slice) -> Entry | list[Entry]:
        return self._entries[item]

    def add(self, command: bytes, idx: int, term: int) -> None:
        """Indexes must be consecutive; only the first one after `clear` is free."""
        if idx != self._next and self._next != NO_INDEX:
            raise BrokenInvariant(f"journal: entry {idx} was added where {self._next} comes next")
        self._add_record(ENTRY.pack(IS_ENTRY, idx, term, len(command)) + command)
        self._apply_entry(command, idx, term)

    def clear(self) -> None:
        """Removes all entries. Term and vote stay."""
        if self._next != NO_INDEX:
            self._add_record(bytes([IS_RESET]))
            self._apply_reset()

    def deleteEntriesFrom(self, entryFrom: int) -> None:
        """Drops the entries from list position `entryFrom` on."""
        if not 0 <= entryFrom <= len(self._entries):
            raise BrokenInvariant(f"journal: truncation at {entryFrom} of {len(self._entries)}")
        if entryFrom < len(self._entries):
            index = self._entries[entryFrom][1]
            self._add_record(AT.pack(IS_TRUNCATE, index))
            self._apply_truncate(index)

    def deleteEntriesTo(self, entryTo: int) -> None:
        """Drops the entries before list position `entryTo`."""
        if not 0 <= entryTo <= len(self._entries):
            raise BrokenInvariant(f"journal: compaction to {entryTo} of {len(self._entries)}")
        if entryTo > 0:
            index = self._entries[entryTo - 1][1] + 1
            self._add_record(AT.pack(IS_COMPACT, index))
            self._apply_compact(index)

    def setCurrentTerm(self, term: int, votedForNodeId: str | None) -> None:
        if (term, votedForNodeId) != (self._term, self._vote):
            self._add_record(vote_record(term, votedForNodeId))
            self._term, self._vote = term, votedForNodeId

    def getCurrentTerm(self) -> int:
        return self._term

    def getVotedForNodeId(self) -> str | None:
        return self._vote

    def setRaftCommitIndex(self, raftCommitIndex: int) -> None:
        self.committed = max(self.committed, raftCommitIndex)

    def getRaftCommitIndex(self) -> int:
        """Only a leader tells a node what to apply. `committed` serves to check that leader."""
        return 1

    def onOneSecondTimer(self) -> None:
        """After a second without writes, records the last commit (with the next sync)."""
        if self._quiet and self._record and self._record.committed < self.committed:
            self._record_due = True
        self._quiet = True

    def _destroy(self) -> None:
        """Called by the library on shutdown. The disk is closed by the code that opened it."""

    def _add_record(self, record: bytes) -> None:
        if self._failure is not None:
            raise self._failure
        self._pending.append(record)

    # ---- writing ----

    @property
    def dirty(self) -> bool:
        """There is something to sync."""
        return bool(self._pending) or self._record_due

    @property
    def size_bytes(self) -> int:
        return sum(segment.size for segment in self._segments)

    def sync(self) -> None:
        """Makes all changes durable with one write and one fdatasync, and then the sync record
        with another. Once the disk has failed, this and every later call raise StorageError."""
        if self._failure is not None:
            raise self._failure
        if not self.dirty:
            return
        started_s = self._clock.engine_s() if self._clock else 0.0
        try:
            if self._pending or self._roll:
                self._write(b"".join(self._pending) + (RECORDED if self._fsync else b""))
            self._write_record()
            if self.abstaining and self._entries and self._entries[-1][2] >= self._refill_term:
                self._end_abstention()
        except Exception as error:
            self._failure = _unwritable(error)
            raise self._failure from error
        if self._clock:
            self.last_sync_ms = (self._clock.engine_s() - started_s) * 1000.0

    def _write(self, body: bytes) -> None:
        last = self._segments[-1] if self._segments else None
        if last is None or self._roll or self._is_complete(last):
            self._begin_segment(last, body)
        else:
            self._last_crc = self._append(last, body)
            self._sync_file(last)
        self._pending.clear()
        self._durable = self._state()
        self._segments[-1].last_index = self._next - 1 if self._next != NO_INDEX else NO_INDEX
        self._remove_segments()

    def _is_complete(self, segment: Segment) -> bool:
        """While no file can be created, the last segment keeps growing."""
        if segment.size < SEGMENT_BYTES:
            return False
        inodes = self._disk.free_inodes()
        return inodes is None or inodes > 1  # A snapshot may take one at any moment.

    def _write_record(self) -> None:
        """Without fsync nothing is known to be durable, so there is no record."""
        self._record_due = self._quiet = False
        if self._fsync:
            last = self._segments[-1]
            self._record = SyncRecord(last.number, last.end, self._term, self.committed, self.since)
            write_record(self._disk, self._record)

    def _begin_segment(self, last: Segment | None, body: bytes) -> None:
        """The start record and the first records share one frame, so they are written
        atomically."""
        segment = Segment(last.number + 1 if last else 1)
        start = start_record(last.end if last else 0, self._last_crc, self._durable)
        self._last_crc = self._append(segment, start + body)
        self._sync_file(segment)
        if self._fsync:
            self._disk.sync_names()
        self._segments.append(segment)
        self._roll = False
        if last is not None:
            # Record the successor in the old segment, so that its loss would be detected.
            self._append(last, bytes([IS_CONTINUED]))
            self._sync_file(last)

    def _append(self, segment: Segment, body: bytes) -> int:
        frame, crc = encode_frame(segment, body)
        self._disk.append(segment.name, frame)
        segment.size += len(frame)
        segment.end = segment.size
        return crc

    def _sync_file(self, segment: Segment) -> None:
        if self._fsync:
            self._disk.sync(segment.name)

    def _remove_segments(self) -> None:
        """Removals need no sync: a segment that reappears is replayed, or lies before a gap."""
        while len(self._segments) > 1 and self._segments[0].last_index < max(self._first, 0):
            self._disk.remove(self._segments.pop(0).name)

    # ---- recovery ----

    def open(self) -> None:
        """Replays the journal, or creates an empty one. Raises StorageError if it is damaged in a
        way that a leader cannot repair."""
        try:
            self._disk.lock()
            obsolete = self.load()
        except OSError as error:
            raise StorageError(f"the journal cannot be read: {error}. {REMEDY}") from error
        try:
            self._repair(obsolete)
        except OSError as error:
            raise _unwritable(error) from error

    def load(self) -> list[Segment]:
        """Replays the journal without locking or writing, and returns the obsolete segments."""
        names = [name for name in self._disk.names() if name.startswith(PREFIX)]
        segments = [Segment(int(name.removeprefix(PREFIX))) for name in names]
        contents = {segment.number: self._disk.read(segment.name) for segment in segments}
        record = self._record = read_record(self._disk)
        obsolete: list[Segment] = []
        if segments and frame_at(contents, segments[-1], 0) is None:
            # Torn during creation. If it had been acknowledged, its predecessor would record it.
            check_torn_tail(contents, segments[-1], 0)
            obsolete.append(segments.pop())
            if not segments and obsolete[0].number > 1:
                raise damaged(obsolete[0], 0)
        for i in range(len(segments) - 1, 0, -1):
            if segments[i - 1].number + 1 != segments[i].number:
                # Left over from a compaction. Otherwise entries are missing: checked below.
                obsolete += segments[:i]
                del segments[:i]
                break
        self._segments = segments
        for i, segment in enumerate(segments):
            self._replay(contents, segment, segments[i + 1] if i + 1 < len(segments) else None)
        if self._first != NO_INDEX and self._next - self._first != len(self._entries):
            raise missing(segments[0].number - 1)
        self._durable = self._state()
        if record:
            self.since = record.since
            if self._was_synced(self._frame_ends[-1]):
                self.loss = (
                    f"the journal is damaged: it was synced up to byte {record.end} of "
                    f"{Segment(record.segment).name}, but its end is missing or unreadable"
                )
            elif ABSTAINING not in self._disk.names():
                self.committed = record.committed
        return obsolete

    def check_only_end_is_lost(self) -> None:
        """After `load`: raises StorageError if it dropped intact frames that follow the damage."""
        for last in self._segments[-1:]:
            check_torn_tail({last.number: self._disk.read(last.name)}, last, last.end)

    def _was_synced(self, position: tuple[int, int]) -> bool:
        """Whether the sync record proves that there was a frame at (segment, offset)."""
        return self._record is not None and position < self._record.position

    def _repair(self, obsolete: list[Segment]) -> None:
        if self.loss or ABSTAINING in self._disk.names():
            self._abstain()
        elif self._roll:
            log.info("dropped the journal's last write, which was interrupted")
        for segment in obsolete:
            if self._segments:
                self._disk.remove(segment.name)
            else:
                # It is written again below. No node starts from a directory without any segment.
                self._disk.truncate(segment.name, 0)
                self._sync_file(segment)
        if self._segments and self._fsync:
            # A killed process may have left its last write in the page cache only.
            self._disk.sync(self._segments[-1].name)
            self._disk.sync_names()
        # Leave a bad end behind first: together with a torn record it would look like damage.
        self._roll |= bool(self.loss) or not self._segments
        self._record_due = True
        self.sync()
        if self._fsync:
            self._disk.sync_names()
        elif sync_record.NAME in self._disk.names():
            self._disk.remove(sync_record.NAME)
            self._record = None

    def _abstain(self) -> None:
        """Moves to a term in which this node has promised nothing, and waits for an entry of it.

        The lost data may include a vote, and a leader of the old term still counts the lost
        entries as this node's. The new term makes that leader step down. Its
        successor is elected without this node, so it has every committed entry, and they all come
        before the first entry of its term.
        """
        if self.loss and self._record:
            self._disk.append(ABSTAINING, f"{self.loss}\n".encode())
            self._disk.sync(ABSTAINING)
            self._disk.sync_names()
            self.setCurrentTerm(max(self._term, self._record.term) + 1, None)
        self.abstaining, self._refill_term = True, self._term
        log.error(
            "this node has lost acknowledged entries, and abstains from elections until a leader "
            "has refilled its log",
            extra={"why": self.loss or "found at an earlier start", "remedy": ABSTENTION_REMEDY},
        )

    def _end_abstention(self) -> None:
        for name in (MARKER, ABSTAINING):
            if name in self._disk.names():
                self._disk.remove(name)
                self._disk.sync_names()
        self.abstaining = False
        log.warning("a leader has refilled the log, and this node votes again; check its disk")

    def _replay(self, contents: Contents, segment: Segment, successor: Segment | None) -> None:
        size = len(contents[segment.number])
        stop = start_of(contents, successor).previous_end if successor else size
        offset = 0
        while offset < stop:
            frame = frame_at(contents, segment, offset)
            if frame is None:
                if successor:
                    raise damaged(segment, offset)
                self._check_bad_end(contents, segment, offset)
                self._roll = True
                break
            if frame.body == bytes([IS_CONTINUED]):
                if successor or not self._was_synced((segment.number + 1, 0)):
                    raise missing(segment.number + 1)
                break
            self._apply(segment, offset, frame)
            offset = frame.end
            self._frame_ends = (self._frame_ends[-1], (segment.number, offset))
        if successor and offset != stop:
            raise damaged(segment, offset)
        segment.size, segment.end = size, offset
        segment.last_index = self._next - 1 if self._next != NO_INDEX else NO_INDEX

    def _check_bad_end(self, contents: Contents, segment: Segment, offset: int) -> None:
        """Raises StorageError unless the bad frame is a torn write, or the sync record covers all
        that was lost with it."""
        record = self._record
        if record and self._was_synced((segment.number, offset)):
            if record.segment == segment.number:
                check_torn_tail(contents, segment, record.end)
            return
        check_torn_tail(contents, segment, offset)
        # A crash can leave the record one frame behind.
        is_current = record is not None and record.position >= self._frame_ends[0]
        if not is_current and (self._expects_record or is_followed(contents, segment, offset)):
            raise damaged(segment, offset)

    def _apply(self, segment: Segment, offset: int, frame: Frame) -> None:
        body, at, marks = frame.body, 0, 0
        while at < len(body):
            kind = body[at]
            if kind == IS_ENTRY:
                _, index, term, length = ENTRY.unpack_from(body, at)
                at += ENTRY.size + length
                if index != self._next and self._next != NO_INDEX:
                    raise damaged(segment, offset)
                self._apply_entry(body[at - length : at], index, term)
            elif kind == IS_VOTE:
                self._term, self._vote, at = read_vote(body, at)
            elif kind == IS_TRUNCATE:
                self._apply_truncate(AT.unpack_from(body, at)[1])
                at += AT.size
            elif kind == IS_COMPACT:
                self._apply_compact(AT.unpack_from(body, at)[1])
                at += AT.size
            elif kind == IS_START and at == offset == 0:
                at = self._apply_start(segment, body)
            elif kind == IS_RESET:
                self._apply_reset()
                at += 1
            elif kind == IS_MARK:
                at, marks = at + 1, marks + 1
            else:
                raise unknown_format(segment)
        self._last_crc = frame.crc
        self._expects_record = marks == len(RECORDED)

    def _apply_start(self, segment: Segment, body: bytes) -> int:
        """The first segment's start record sets the state; later ones must match it."""
        start = read_start(segment, body)
        if segment is self._segments[0]:
            self._term, self._vote, self._first, self._next = start.state
        elif (start.state, start.previous_crc) != (self._state(), self._last_crc):
            raise damaged(segment, 0)
        return start.end

    # ---- applying records, both when writing and during replay ----

    def _state(self) -> JournalState:
        return JournalState(self._term, self._vote, self._first, self._next)

    def _apply_entry(self, command: bytes, index: int, term: int) -> None:
        self._entries.append((command, index, term))
        if self._next == NO_INDEX:
            self._first = index
        self._next = index + 1

    def _apply_truncate(self, index: int) -> None:
        """During replay the oldest entries may be missing, so positions count from the end."""
        keep = len(self._entries) - (self._next - index)
        del self._entries[max(keep, 0) :]
        self._next = index
        for segment in self._segments:
            segment.last_index = min(segment.last_index, index - 1)

    def _apply_compact(self, index: int) -> None:
        keep = self._next - index
        del self._entries[: max(len(self._entries) - keep, 0)]
        self._first = index

    def _apply_reset(self) -> None:
        self._entries.clear()
        self._first = self._next = NO_INDEX
        for segment in self._segments:
            segment.last_index = NO_INDEX


def _unwritable(error: Exception) -> StorageError:
    return StorageError(
        f"the journal cannot be written: {error}. This node stops, because the contents of the "
        "disk are now unknown. Check the disk's health and free space, then start the node again"
    )
