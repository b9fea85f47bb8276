"""Sending a snapshot to a follower whose log ends before the leader's begins.

In chunks, one on its way at a time: the follower's answer says how many bytes it has, and the next
chunk begins there. So a lost or repeated chunk, or another leader with the very same snapshot,
costs nothing. Nothing counts before the last byte has come and the digest is right (D3).
"""

import zlib
from dataclasses import dataclass, replace
from hashlib import sha256

from coord.engine.storage.snapshot import Snapshot
from coord.store.v1 import peer_pb2

CHUNK_BYTES = 1 << 20
"""Short enough that heartbeats behind it are not late: 10 ms at 1 Gbit/s."""


@dataclass(frozen=True, slots=True)
class OutgoingSnapshot:
    """A saved snapshot, ready to be sent. It is kept for as long as there is no newer one, and
    hardly ever asked for: so its payload is compressed."""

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
    """One follower's way through one offer."""

    offer: OutgoingSnapshot
    arrived: int = 0
    asked: int = 0
    """Sequence number of the chunk that is on its way; 0: none."""

    def chunk(self, sequence: int) -> peer_pb2.SnapshotChunk:
        """The next part; while one is on its way an empty one, which is a heartbeat."""
        snapshot = self.offer.snapshot
        data = b""
        if not self.asked:
            self.asked = sequence
            data = self.offer.payload(self.arrived)
        is_last = self.arrived + len(data) == self.offer.size
        return peer_pb2.SnapshotChunk(
            last_index=snapshot.index,
            last_term=snapshot.raft_term,
            previous_index=snapshot.previous_index,
            previous_term=snapshot.previous_term,
            last_command=snapshot.command if is_last else b"",
            offset=self.arrived,
            total_bytes=self.offer.size,
            data=data,
            digest=self.offer.digest,
            sequence=sequence,
            nodes=snapshot.nodes if is_last else b"",
        )

    def record_reply(self, sequence: int, arrived: int) -> bool:
        """True if the next chunk may go: the last one has come, or was lost."""
        if not self.asked or sequence < self.asked:
            return False
        self.asked = 0
        self.arrived = min(arrived, self.offer.size)
        return True


def is_intact(payload: bytes, digest: bytes) -> bool:
    return sha256(payload).digest() == digest


class SnapshotReceiver:
    """Puts a snapshot together. Never holds more than one."""

    def __init__(self) -> None:
        self._identity: tuple[int, int, int, bytes] | None = None
        self._data = bytearray()

    @property
    def arrived(self) -> int:
        return len(self._data)

    def add(self, chunk: peer_pb2.SnapshotChunk) -> Snapshot | None:
        """Returns the snapshot once it is whole and undamaged."""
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
