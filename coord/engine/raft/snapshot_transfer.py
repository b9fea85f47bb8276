"""Transfers in pieces: of a snapshot (InstallSnapshot), and of one large entry.

Each reply states how many bytes the follower has, and the sender continues from there if that is
not what it expected. So a lost or repeated piece, a new connection, or a new leader with the same
data needs no restart. A snapshot is used only when it is complete and its digest matches (D3).
"""

import zlib
from dataclasses import dataclass, replace
from hashlib import sha256

from coord.engine.raft.validation import EntryList, LogEntry, entry_at
from coord.engine.storage.snapshot import StoredSnapshot
from coord.engine.window import MIN_BYTES, PIECE_BYTES
from coord.store.v1 import peer_pb2

CHUNK_BYTES = PIECE_BYTES
NOT_APPENDED = 1 << 63
"""The index of a command that is sent ahead of its entry. No follower ever reaches it."""


@dataclass(frozen=True, slots=True)
class OutgoingSnapshot:
    """A saved snapshot, ready to be sent. It stays in memory until there is a newer one and is
    rarely needed, so its payload is compressed."""

    snapshot: StoredSnapshot
    """Without its payload."""
    size: int
    parts: tuple[bytes, ...]
    """The payload, CHUNK_BYTES in each, compressed one by one."""
    digest: bytes

    @classmethod
    def of(cls, snapshot: StoredSnapshot) -> "OutgoingSnapshot":
        payload = memoryview(snapshot.payload)
        size, digest = len(payload), sha256(payload).digest()
        starts = range(0, size, CHUNK_BYTES)
        parts = tuple(zlib.compress(payload[start : start + CHUNK_BYTES], 1) for start in starts)
        if len(snapshot.command) > MIN_BYTES:
            # A chunk cannot split it. Without the entry before it, it is the first of the
            # follower's log, and a log's first entry is neither applied nor sent.
            snapshot = replace(snapshot, previous_index=0, previous_term=0, command=b"")
        return cls(replace(snapshot, payload=b""), size, parts, digest)

    def payload(self, start: int) -> bytes:
        """From `start` on, at most CHUNK_BYTES; b"" at the end."""
        if start >= self.size:
            return b""
        return zlib.decompress(self.parts[start // CHUNK_BYTES])[start % CHUNK_BYTES :]


class TransferPosition:
    """The position of a sender in `size` bytes that bring one follower to log index `index`."""

    def __init__(self, index: int, size: int) -> None:
        self.index = index
        self.size = size
        self.offset = 0

    def resume_at(self, received_bytes: int) -> None:
        self.offset = min(received_bytes, self.size)


class SnapshotSender(TransferPosition):
    def __init__(self, outgoing: OutgoingSnapshot, now_s: float = 0.0) -> None:
        super().__init__(outgoing.snapshot.index, outgoing.size)
        self.outgoing = outgoing
        self.used_s = now_s

    def chunk(self, size: int) -> peer_pb2.SnapshotChunk:
        """The next chunk, of at most `size` bytes. An empty one serves as a heartbeat."""
        snapshot, offset = self.outgoing.snapshot, self.offset
        data = self.outgoing.payload(offset)[:size] if size else b""
        self.offset += len(data)
        is_last = self.offset == self.size
        return peer_pb2.SnapshotChunk(
            last_index=snapshot.index,
            last_term=snapshot.raft_term,
            previous_index=snapshot.previous_index,
            previous_term=snapshot.previous_term,
            last_command=snapshot.command if is_last else b"",
            offset=offset,
            total_bytes=self.size,
            data=data,
            digest=self.outgoing.digest,
            nodes=snapshot.nodes if is_last else b"",
        )


class EntrySender(TransferPosition):
    def __init__(self, entry: LogEntry) -> None:
        self._command, index, self._raft_term = entry
        super().__init__(index, len(self._command))
        self.received_bytes = 0
        self._digest = sha256(self._command).digest()

    def part(self, size: int) -> peer_pb2.EntryPart:
        """The next part, of at most `size` bytes. An empty one serves as a heartbeat."""
        offset, data = self.offset, self._command[self.offset : self.offset + size]
        self.offset += len(data)
        return peer_pb2.EntryPart(
            raft_term=self._raft_term,
            offset=offset,
            total_bytes=self.size,
            data=data,
            digest=self._digest,
            ahead=self.index == NOT_APPENDED,
        )


def is_intact(payload: bytes, digest: bytes) -> bool:
    return sha256(payload).digest() == digest


class _Receiver:
    """Reassembles data from its pieces. Holds at most one transfer at a time."""

    def __init__(self) -> None:
        self._identity: tuple[object, ...] = ()
        self._data = bytearray()

    @property
    def received_bytes(self) -> int:
        return len(self._data)

    def _add(
        self, identity: tuple[object, ...], piece: peer_pb2.SnapshotChunk | peer_pb2.EntryPart
    ) -> bool:
        """True if the data is complete."""
        if identity != self._identity:
            self._identity = identity
            self._data = bytearray()
        if piece.offset == len(self._data):
            self._data += piece.data
        return len(self._data) >= piece.total_bytes

    def _take(self) -> bytes:
        data = bytes(self._data)
        self.reset()
        return data

    def reset(self) -> None:
        self._identity = ()
        self._data = bytearray()


class EntryReceiver(_Receiver):
    def add(self, log: EntryList, append: peer_pb2.Append) -> peer_pb2.Append:
        """Takes the append's part. Returns the ordinary append that it amounts to."""
        index, raft_term = append.previous_index + 1, append.part.raft_term
        result = peer_pb2.Append(
            previous_index=append.previous_index,
            previous_term=append.previous_term,
            commit_index=append.commit_index,
        )
        local = entry_at(log, index)
        is_present = index < log[0][1] or (local is not None and local[2] == raft_term)
        if is_present and not append.part.ahead:
            result.previous_index, result.previous_term = index, raft_term
        elif self._add((append.part.digest,), append.part) and not append.part.ahead:
            result.entries.add(index=index, raft_term=raft_term, command=self._take())
        return result


class SnapshotReceiver(_Receiver):
    def add(self, chunk: peer_pb2.SnapshotChunk) -> StoredSnapshot | None:
        """Returns the snapshot once it is complete and its digest matches."""
        identity = (chunk.last_index, chunk.last_term, chunk.total_bytes, chunk.digest)
        if not self._add(identity, chunk) or not is_intact(payload := self._take(), chunk.digest):
            return None
        return StoredSnapshot(
            index=chunk.last_index,
            raft_term=chunk.last_term,
            previous_index=chunk.previous_index,
            previous_term=chunk.previous_term,
            command=chunk.last_command,
            payload=payload,
            nodes=chunk.nodes,
        )
