"""A data directory that begins with a given state instead of an empty log.

Every node of the new cluster gets the same state at the same index, as if all had once installed
one leader's snapshot. Nobody may start with another one, or with none: so the directory remembers
what it began with, and new nodes compare that before they take part.
"""

from hashlib import sha256

from coord.core.ids import LogIndex, NodeName
from coord.engine.raft.validation import reset_to_snapshot
from coord.engine.storage.identity import Identity, write_identity
from coord.engine.storage.journal import Journal
from coord.engine.storage.snapshot import Snapshot, SnapshotStore
from coord.errors import StorageError
from coord.ports import Disk, RandomSource

ORIGIN = "origin"
"""Holds the digest of the state that the directory began with."""
NO_COMMAND = b"\x01"
"""The last entry, as the engine writes one without a command."""
FIRST_TERM = 1


def seed(
    disk: Disk, rng: RandomSource, *, cluster_id: str, node: NodeName, index: LogIndex, state: bytes
) -> None:
    """Makes an empty directory the node's, with the state after entry `index`.

    Raises StorageError if it is in use, not empty, or cannot be written. What a failure leaves
    behind has no identity, and no node starts with it.
    """
    try:
        disk.lock()
        if disk.names():
            raise StorageError(
                f"the data directory of node {node} is not empty. If what is in it is not needed "
                f"any more, move it away, or set storage.dir to a new one"
            )
        disk.append(ORIGIN, sha256(state).hexdigest().encode())
        disk.sync(ORIGIN)
        snapshot = Snapshot(index, FIRST_TERM, 0, 0, NO_COMMAND, state)
        SnapshotStore(disk).save(snapshot)
        journal = Journal(disk)
        journal.open()
        journal.setCurrentTerm(FIRST_TERM, None)
        reset_to_snapshot(journal, snapshot)
        journal.sync()
        write_identity(disk, Identity(cluster_id, node, rng.token(16)))
    except OSError as error:
        raise StorageError(f"the data directory cannot be written: {error}", node=node) from error


def read_origin(disk: Disk) -> bytes:
    """What the directory began with: a state's digest, or 32 zeros for an empty log."""
    if ORIGIN not in disk.names():
        return bytes(32)
    try:
        return bytes.fromhex(disk.read(ORIGIN).decode())
    except ValueError:
        raise StorageError(f"the file {ORIGIN} in the data directory is damaged") from None
