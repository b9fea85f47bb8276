"""Sends a snapshot to a follower whose log ends before the leader's begins (InstallSnapshot).

One chunk is in flight at a time. The follower's reply states how many bytes it has, and the next
chunk starts there. So a lost or repeated chunk, or a new leader with the same snapshot, needs no
restart. The snapshot is used only when it is complete and its digest matches (D3).
"""

import zlib
from dataclasses import dataclass, replace
from hashlib import sha256

from coord.engine.storage.snapshot import Snapshot
from coord.store.v1 import peer_pb2

CHUNK_BYTES = 1 << 20
"""Small enough not to delay the heartbeats queued behind it: 10 ms at 1 Gbit/s."""


@dataclass(frozen=True, slots=True)
class OutgoingSnapshot:
    """A saved snapshot, ready to be sent. It stays in memory until there is a newer one and is
    rarely needed, so its payload is compressed."""

    snapshot: Snapshot
    """Without its payload."""
    size: int
    parts: tuple[bytes, ...]
    """The payload, CHUNK_BYTES in each, compressed one by one."""
    digest: bytes

    @classmethod
    def of(cls, snapshot: Snapshot) -> "OutgoingSnapshot":
        payload = memoryview(snapshot.payload)
        size, digest = len(payload), sha256(payload).digest()
        starts = range(0, size, CHUNK_BYTES)
        parts = tuple(zlib.compress(payload[start : start + CHUNK_BYTES], 1) for start in starts)
        return cls(replace(snapshot, payload=b""), size, parts, digest)

    def payload(self, start: int) -> bytes:
        """From `start` on, at most CHUNK_BYTES; b"" at the end."""
        if start >= self.size:
            return b""
        return zlib.decompress(self.parts[start // CHUNK_BYTES])[start % CHUNK_BYTES :]


@dataclass(slots=True)
class SnapshotSender:
    """The transfer of one snapshot to one follower."""

    outgoing: OutgoingSnapshot
    received_bytes: int = 0
    in_flight: int = 0
    """The sequence number of the chunk in flight; 0: none."""

    def chunk(self, sequence: int) -> peer_pb2.SnapshotChunk:
        """The next chunk. While one is in flight it is empty, and serves as a heartbeat."""
        snapshot = self.outgoing.snapshot
        data = b""
        if not self.in_flight:
            self.in_flight = sequence
            data = self.outgoing.payload(self.received_bytes)
        is_last = self.received_bytes + len(data) == self.outgoing.size
        return peer_pb2.SnapshotChunk(
            last_index=snapshot.index,
            last_term=snapshot.raft_term,
            previous_index=snapshot.previous_index,
            previous_term=snapshot.previous_term,
            last_command=snapshot.command if is_last else b"",
            offset=self.received_bytes,
            total_bytes=self.outgoing.size,
            data=data,
            digest=self.outgoing.digest,
            sequence=sequence,
            nodes=snapshot.nodes if is_last else b"",
        )

    def record_reply(self, sequence: int, received_bytes: int) -> bool:
        """True if the next chunk may be sent, because the last one has arrived or was lost."""
        if not self.in_flight or sequence < self.in_flight:
            return False
        self.in_flight = 0
        self.received_bytes = min(received_bytes, self.outgoing.size)
        return True


def is_intact(payload: bytes, digest: bytes) -> bool:
    return sha256(payload).digest() == digest


class SnapshotReceiver:
    """Reassembles a snapshot from its chunks. Holds at most one at a time."""

    def __init__(self) -> None:
        self._identity: tuple[int, int, int, bytes] | None = None
        self._data = bytearray()

    @property
    def received_bytes(self) -> int:
        return len(self._data)

    def add(self, chunk: peer_pb2.SnapshotChunk) -> Snapshot | None:
        """Returns the snapshot once it is complete and its digest matches."""
        identity = (chunk.last_index, chunk.last_term, chunk.total_bytes, chunk.digest)
        if identity != self._identity:
            self._identity = identity
            self._data = bytearray()
        if chunk.offset == len(self._data):
            self._data += chunk.data
        if len(self._data) < chunk.total_bytes:
            return None
        payload = bytes(self._data)
        self.reset()
        if not is_intact(payload, chunk.digest):
            return None
        return Snapshot(
            index=chunk.last_index,
            raft_term=chunk.last_term,
            previous_index=chunk.previous_index,
            previous_term=chunk.previous_term,
            command=chunk.last_command,
            payload=payload,
            nodes=chunk.nodes,
        )

    def reset(self) -> None:
        self._identity = None
        self._data = bytearray()
