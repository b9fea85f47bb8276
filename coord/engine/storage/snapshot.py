"""Stores a node's newest snapshot in one file, which is replaced atomically.

    snapshot    magic, format, (index, raft term) of the last entry and of the one before it,
                lengths, the last entry's command, the payload, the nodes, sha256 of all that

A new snapshot is written to a temporary file, synced and then renamed, so the old one survives a
crash at any point. A damaged snapshot is never skipped: the entries that it covers are gone from
the journal, and a node without them would vote and reply as if they had never existed.
"""

import struct
from contextlib import suppress
from dataclasses import dataclass
from hashlib import sha256

from coord.engine.storage.files import replace_file
from coord.errors import StorageError
from coord.interfaces import Disk

NAME = "snapshot"
NEW = "snapshot.new"
FORMAT = 3
"""Stored snapshots of formats 1 and 2 have the same layout. Those of 1 have no `nodes`."""

_MAGIC = b"\x89cS\n"
_HEAD = struct.Struct("<4sHQQQQIQ")
_DIGEST_BYTES = 32

_REMEDY = (
    "If the other nodes are a healthy majority, run `coordctl node replace NAME`, then start "
    "this node with an empty data directory"
)


@dataclass(frozen=True, slots=True)
class StoredSnapshot:
    """The state after entry `index`, and what the log needs to continue from there."""

    index: int
    raft_term: int
    previous_index: int
    previous_term: int
    command: bytes
    """Of the entry at `index` itself."""
    payload: bytes
    nodes: bytes = b""
    """The command of the latest membership change; empty if there was none."""


class SnapshotStore:
    """Holds one snapshot. `save` may run in another thread, but not twice at once."""

    def __init__(self, disk: Disk) -> None:
        self._disk = disk

    def load(self) -> StoredSnapshot | None:
        """None if there is none. Raises StorageError if it is unreadable or damaged."""
        try:
            if NAME not in self._disk.names():
                return None
            data = self._disk.read(NAME)
        except OSError as error:
            raise StorageError(f"{NAME} cannot be read: {error}. {_REMEDY}", file=NAME) from error
        return _decode(data)

    def save(self, snapshot: StoredSnapshot) -> None:
        """Durable on return. Raises StorageError if the disk fails; the old one stays intact."""
        head = _HEAD.pack(
            _MAGIC,
            FORMAT,
            snapshot.index,
            snapshot.raft_term,
            snapshot.previous_index,
            snapshot.previous_term,
            len(snapshot.command),
            len(snapshot.payload),
        )
        digest = sha256(head + snapshot.command)
        digest.update(snapshot.payload)
        digest.update(snapshot.nodes)
        parts = (head + snapshot.command, snapshot.payload, snapshot.nodes + digest.digest())
        try:
            replace_file(self._disk, NAME, *parts)
        except OSError as error:
            with suppress(OSError):
                self._disk.remove(NEW)  # It may hold the last free space, which the journal needs.
            raise StorageError(
                f"the snapshot at entry {snapshot.index} cannot be written: {error}. The previous "
                "one is intact. Check the disk's health and free space",
                file=NEW,
            ) from error


def _decode(data: bytes) -> StoredSnapshot:
    if len(data) >= _HEAD.size + _DIGEST_BYTES and data[:4] == _MAGIC:
        _, version, index, term, previous, previous_term, command_size, size = _HEAD.unpack_from(
            data
        )
        body = memoryview(data)[:-_DIGEST_BYTES]
        if sha256(body).digest() == data[-_DIGEST_BYTES:]:
            if version > FORMAT:
                raise StorageError(
                    f"{NAME} was written by a newer coord. Start that version or a newer one",
                    file=NAME,
                )
            command = bytes(body[_HEAD.size : _HEAD.size + command_size])
            payload = bytes(body[_HEAD.size + command_size :][:size])
            nodes = bytes(body[_HEAD.size + command_size + size :])
            if len(command) == command_size and len(payload) == size:
                return StoredSnapshot(index, term, previous, previous_term, command, payload, nodes)
    raise StorageError(f"{NAME} is damaged: its digest does not match. {_REMEDY}", file=NAME)
