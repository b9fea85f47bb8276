"""What a MariaDB standby has received, read from its files.

After a restart the server itself says nothing of it, and deletes the files as soon as it replicates
by GTID again (`start_slave_threads` in its sql/slave.cc): it expects to get everything anew. But
the primary may be gone, and this be the only copy.

Source: https://mariadb.com/kb/en/replication-protocol/
"""

import mmap
import struct
from collections.abc import Iterator
from pathlib import Path
from typing import Final, NamedTuple

from coord.errors import StorageError

MAGIC: Final = 4
"""Where a file's first event begins."""
HEADER: Final = struct.Struct("<4xB4xI6x")
"""Of an event: its kind and its length."""
GTID: Final = struct.Struct("<QIB")
"""After the header of a transaction's first event: its number, its domain, and flags."""
ALONE: Final = 1
"""The flag of a transaction that is one statement, without a COMMIT."""
CHECKSUM: Final = 4
QUERY, XID, XA_PREPARE, BEGIN, ENCRYPTION, COMPRESSED_QUERY = 2, 16, 38, 162, 164, 165
"""Kinds of events."""
ENDS: Final = (b"COMMIT", b"ROLLBACK")


class Received(NamedTuple):
    """Transactions that are not applied yet. The last one is whole."""

    file: str
    at: int
    """Where the first one begins."""
    last: str
    """The newest GTID of each domain."""


class Transaction(NamedTuple):
    file: str
    at: int
    domain: int
    number: int
    server: int


def received(index: Path, file: str, at: int, applied: str) -> Received | None:
    """Reads on from a place that is not behind the first one in question; None: there are none.
    `applied` is a GTID position. Raises StorageError if the files are encrypted."""
    known = {int(one.split("-")[0]): int(one.split("-")[2]) for one in applied.split(",") if one}
    first, last = None, {}
    for one in _transactions(index, file, at):
        if one.number > known.get(one.domain, 0):
            first = first or one
            last[one.domain] = f"{one.domain}-{one.server}-{one.number}"
    return Received(first.file, first.at, ",".join(last.values())) if first else None


def _transactions(index: Path, file: str, at: int) -> Iterator[Transaction]:
    """Those that are whole. One may go on in the next file."""
    begun: Transaction | None = None
    alone = False
    names = [Path(line).name for line in index.read_text().splitlines()]
    for name in names[names.index(file) if file in names else 0 :]:
        for place, kind, event in _events(index.parent / name, at if name == file else MAGIC):
            if kind == ENCRYPTION:
                raise StorageError("its relay logs are encrypted", directory=index.parent)
            if kind == BEGIN:
                number, domain, flags = GTID.unpack_from(event, HEADER.size)
                alone = bool(flags & ALONE)
                server = int.from_bytes(event[5:9], "little")
                begun = Transaction(name, place, domain, number, server)
            elif begun and (
                kind in (XID, XA_PREPARE)
                or (alone and kind in (QUERY, COMPRESSED_QUERY))
                or (kind == QUERY and event[:-CHECKSUM].endswith(ENDS))
            ):
                yield begun
                begun = None


def _events(file: Path, at: int) -> Iterator[tuple[int, int, bytes]]:
    """Place, kind and bytes. After a crash, the last event may be half there."""
    try:
        with file.open("rb") as opened, mmap.mmap(opened.fileno(), 0, prot=mmap.PROT_READ) as log:
            while at + HEADER.size <= len(log):
                kind, length = HEADER.unpack_from(log, at)
                if length < HEADER.size or at + length > len(log):
                    return
                yield at, kind, log[at : at + length] if kind in (BEGIN, QUERY) else b""
                at += length
    except (FileNotFoundError, ValueError):  # Applied, and deleted meanwhile; or empty.
        return
