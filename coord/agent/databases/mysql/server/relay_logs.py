"""Finds the unapplied transactions in a MariaDB relay log.

After a restart the server does not report them, and deletes the files when replication by GTID
starts (`start_slave_threads` in its sql/slave.cc).

Format: https://mariadb.com/kb/en/replication-protocol/
"""

import mmap
import struct
from collections.abc import Iterator
from pathlib import Path
from typing import Final, NamedTuple

from coord.errors import StorageError

FIRST_EVENT: Final = 4
HEADER: Final = struct.Struct("<4xB4xI6x")
"""An event's type and length."""
GTID: Final = struct.Struct("<QIB")
"""The body of a transaction's first event: sequence number, domain and flags."""
STANDALONE: Final = 1
"""The flag of a transaction that is one statement, without a COMMIT."""
CHECKSUM: Final = 4
QUERY, XID, XA_PREPARE, BEGIN, ENCRYPTION, COMPRESSED_QUERY = 2, 16, 38, 162, 164, 165
"""Event types."""
ENDS: Final = (b"\0COMMIT", b"\0ROLLBACK")


class Unapplied(NamedTuple):
    file: str
    offset: int
    """Where the first transaction begins."""
    last: str
    """The newest complete transaction of each domain."""
    servers: set[int]
    """The server ids of the transactions."""


class RelayedTransaction(NamedTuple):
    file: str
    offset: int
    domain: int
    number: int
    server: int


def unapplied(index: Path, file: str, offset: int, applied: str) -> Unapplied | None:
    """Search from `file` and `offset` for transactions after the GTID position `applied`. Raises
    StorageError if the relay log cannot be read."""
    applied_numbers = {
        int(one.split("-")[0]): int(one.split("-")[2]) for one in applied.split(",") if one
    }
    first, last, servers = None, {}, set()
    try:
        for one in _transactions(index, file, offset):
            if one.number > applied_numbers.get(one.domain, 0):
                first = first or one
                servers.add(one.server)
                last[one.domain] = f"{one.domain}-{one.server}-{one.number}"
            elif first and one.domain not in last:  # Applying by file position would repeat it.
                raise StorageError("its parallel appliers were interrupted in several GTID domains")
    except (OSError, struct.error) as error:
        raise StorageError(f"cannot read its relay log: {error}") from None
    return Unapplied(first.file, first.offset, ",".join(last.values()), servers) if first else None


def _transactions(index: Path, file: str, offset: int) -> Iterator[RelayedTransaction]:
    """Yield the complete transactions. One may continue in the next file."""
    current: RelayedTransaction | None = None
    standalone = False
    entries = index.read_text().splitlines()
    names = [Path(entry).name for entry in entries]
    for entry in entries[names.index(file) if file in names else 0 :]:
        path = index.parent / entry
        for start, kind, event in _events(path, offset if path.name == file else FIRST_EVENT):
            if kind == ENCRYPTION:
                raise StorageError("its relay log is encrypted")
            if kind == BEGIN:
                number, domain, flags = GTID.unpack_from(event, HEADER.size)
                standalone = bool(flags & STANDALONE)
                server = int.from_bytes(event[5:9], "little")
                current = RelayedTransaction(path.name, start, domain, number, server)
            elif current and (
                kind in (XID, XA_PREPARE)
                or (standalone and kind in (QUERY, COMPRESSED_QUERY))
                or (kind == QUERY and (event[:-CHECKSUM].endswith(ENDS) or event.endswith(ENDS)))
            ):
                yield current
                current = None


def _events(file: Path, start: int) -> Iterator[tuple[int, int, bytes]]:
    """Yield offset, type and bytes from `start` on, and an encryption event before it. After a
    crash the last event may be truncated."""
    offset = FIRST_EVENT
    try:
        with file.open("rb") as opened, mmap.mmap(opened.fileno(), 0, prot=mmap.PROT_READ) as log:
            while offset + HEADER.size <= len(log):
                kind, length = HEADER.unpack_from(log, offset)
                end = offset + length
                if length < HEADER.size or end > len(log):
                    return
                if offset >= start or kind == ENCRYPTION:
                    yield offset, kind, log[offset:end] if kind in (BEGIN, QUERY) else b""
                # Only a file's second event can start encryption.
                offset = end if offset == FIRST_EVENT else max(end, start)
    except (FileNotFoundError, ValueError):  # Purged after it was applied, or empty.
        return
