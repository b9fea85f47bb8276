"""The sync record: how far the journal was durable when the node last acknowledged anything.

By itself, a bad last frame may be a torn write or damage, and a journal that was cut at a frame
boundary looks intact. So the record has a file of its own. It is written after each sync of the
journal, and synced before the node sends a vote or an acknowledgement. It therefore covers all that
was acknowledged, and never more than is durable.

The record is overwritten in place, so a power loss can destroy it. But the journal is complete at
that moment: a power loss tears the journal or the record, never both.

Stored data: 0.1.0 wrote no record. One that it left behind is still true, but covers less.
"""

import struct
from typing import NamedTuple
from zlib import crc32

from coord.interfaces import Disk

NAME = "synced"

_MAGIC = b"\x89cW\n"
_FIELDS = struct.Struct("<4sQQQQQ")
_CRC_BYTES = 4


class SyncRecord(NamedTuple):
    segment: int
    end: int
    """The journal is durable up to this offset of that segment."""
    term: int
    """The node has neither voted nor acknowledged an entry in a later Raft term."""
    committed: int
    """The entries up to this index were known to be committed."""
    since: int
    """What identified the node in its replies; see `raft.membership`."""

    @property
    def position(self) -> tuple[int, int]:
        return self.segment, self.end


def read_record(disk: Disk) -> SyncRecord | None:
    """None if the file is missing, torn or damaged."""
    data = disk.read(NAME) if NAME in disk.names() else b""
    if len(data) < _FIELDS.size:
        return None
    record = SyncRecord(*_FIELDS.unpack_from(data)[1:])
    return record if data.startswith(_encode(record)) else None


def write_record(disk: Disk, record: SyncRecord) -> None:
    disk.overwrite(NAME, _encode(record))
    disk.sync(NAME)


def _encode(record: SyncRecord) -> bytes:
    fields = _FIELDS.pack(_MAGIC, *record)
    return fields + crc32(fields).to_bytes(_CRC_BYTES, "little")
