"""The format of the journal's segment files, and how damage is distinguished from a torn write.

    segment  frames, one per sync; the file is append-only
    frame    magic, length, crc32 of the body, crc32 of (segment, offset, length, crc32 of the body)
    body     records

A frame is valid only in the file and at the offset where it was written. A segment's first record
holds the end offset and the final state of its predecessor. So a missing or truncated file is
detected, and a torn write at the end of the predecessor is ignored.
"""

import struct
from dataclasses import dataclass
from typing import NamedTuple
from zlib import crc32

from coord.errors import StorageError

PREFIX = "journal-"
FORMAT = 1
NO_INDEX = -1
"""First and next index of a journal that was reset: its next entry may have any index."""

IS_START, IS_ENTRY, IS_TRUNCATE, IS_COMPACT, IS_RESET, IS_VOTE, IS_MARK, IS_CONTINUED = range(1, 9)
"""The first byte of a record."""

ENTRY = struct.Struct("<BQQI")
"""Index, raft term, length of the command, which follows."""
AT = struct.Struct("<BQ")
"""Everything from this index on is dropped, or everything before it."""
RECORDED = bytes([IS_MARK, IS_MARK])
"""Ends each frame of a node that keeps a sync record, so that the loss of that file is noticed. A
mark is a record without content. Earlier releases skip marks, and write at most one per frame."""

_MAGIC = b"\x89cJ\n"
_FRAME = struct.Struct("<4sIII")
_POSITION = struct.Struct("<QQII")
_START = struct.Struct("<BHQIqq")
_VOTE = struct.Struct("<BQH")
_NO_VOTE = 0xFFFF

REMEDY = (
    "If the other nodes are a healthy majority, run `coordctl node replace NAME`, then start "
    "this node with an empty data directory. Do not start it with the remaining files"
)


@dataclass(slots=True)
class Segment:
    number: int
    size: int = 0
    end: int = 0
    """The end of the valid frames. A torn write may follow, and is ignored."""
    last_index: int = NO_INDEX
    """This segment holds no live entry above this index."""

    @property
    def name(self) -> str:
        return f"{PREFIX}{self.number:010d}"


Contents = dict[int, bytes]
"""The contents of each segment by number, during replay."""


class JournalState(NamedTuple):
    """The journal's state that carries over from one segment to the next."""

    term: int = 0
    vote: str | None = None
    first: int = NO_INDEX
    next: int = NO_INDEX


class Frame(NamedTuple):
    body: bytes
    crc: int
    end: int


class SegmentStart(NamedTuple):
    """A segment's first record."""

    state: JournalState
    previous_end: int
    previous_crc: int
    end: int


def encode_frame(segment: Segment, body: bytes) -> tuple[bytes, int]:
    """The frame that holds `body` at the end of `segment`, and its crc."""
    body_crc = crc32(body)
    crc = crc32(_POSITION.pack(segment.number, segment.size, len(body), body_crc))
    return _FRAME.pack(_MAGIC, len(body), body_crc, crc) + body, crc


def frame_at(contents: Contents, segment: Segment, offset: int) -> Frame | None:
    """The frame at `offset`, if it is valid and was written for that position."""
    data = contents[segment.number]
    header = _header_at(data, segment.number, offset)
    if header is None:
        return None
    length, body_crc, crc = header
    end = offset + _FRAME.size + length
    body = data[offset + _FRAME.size : end]
    return Frame(body, crc, end) if len(body) == length and crc32(body) == body_crc else None


def check_torn_tail(contents: Contents, segment: Segment, offset: int) -> None:
    """Raises StorageError if a frame follows the bad one at `offset`. A frame is written only after
    the previous one is durable, so the bad one is then damaged and not torn."""
    data = contents[segment.number]
    at = data.find(_MAGIC, offset + 1)
    while at >= 0:
        if _header_at(data, segment.number, at) is not None:
            raise damaged(segment, offset)
        at = data.find(_MAGIC, at + 1)


def is_followed(contents: Contents, segment: Segment, offset: int) -> bool:
    """Whether the file continues after the frame at `offset`, which then was not the last write."""
    data = contents[segment.number]
    header = _header_at(data, segment.number, offset)
    return header is not None and offset + _FRAME.size + header[0] < len(data)


def _header_at(data: bytes, number: int, offset: int) -> tuple[int, int, int] | None:
    if len(data) - offset < _FRAME.size:
        return None
    magic, length, body_crc, crc = _FRAME.unpack_from(data, offset)
    good = magic == _MAGIC and crc == crc32(_POSITION.pack(number, offset, length, body_crc))
    return (length, body_crc, crc) if good else None


def start_record(previous_end: int, previous_crc: int, state: JournalState) -> bytes:
    start = _START.pack(IS_START, FORMAT, previous_end, previous_crc, state.first, state.next)
    return start + vote_record(state.term, state.vote)


def start_of(contents: Contents, segment: Segment) -> SegmentStart:
    frame = frame_at(contents, segment, 0)
    if frame is None:
        raise damaged(segment, 0)
    return read_start(segment, frame.body)


def read_start(segment: Segment, body: bytes) -> SegmentStart:
    if body[:3] != struct.pack("<BH", IS_START, FORMAT):
        raise unknown_format(segment)
    _, _, previous_end, previous_crc, first, next_index = _START.unpack_from(body)
    term, vote, end = read_vote(body, _START.size)
    return SegmentStart(
        JournalState(term, vote, first, next_index), previous_end, previous_crc, end
    )


def vote_record(term: int, vote: str | None) -> bytes:
    name = b"" if vote is None else vote.encode()
    return _VOTE.pack(IS_VOTE, term, _NO_VOTE if vote is None else len(name)) + name


def read_vote(body: bytes, at: int) -> tuple[int, str | None, int]:
    """Term, vote, and where the next record begins."""
    _, term, length = _VOTE.unpack_from(body, at)
    at += _VOTE.size
    if length == _NO_VOTE:
        return term, None, at
    return term, body[at : at + length].decode(), at + length


def damaged(segment: Segment, offset: int) -> StorageError:
    return StorageError(
        f"the journal is damaged: {segment.name} at byte {offset}, in data that may have been "
        f"acknowledged. {REMEDY}",
        file=segment.name,
        offset=offset,
    )


def missing(number: int) -> StorageError:
    name = Segment(number).name
    return StorageError(
        f"the journal is damaged: {name} is missing, or its start is unreadable. {REMEDY}",
        file=name,
    )


def unknown_format(segment: Segment) -> StorageError:
    return StorageError(
        f"{segment.name} was written by a newer coord. Start that version or a newer one",
        file=segment.name,
    )
