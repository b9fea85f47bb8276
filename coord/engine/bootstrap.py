"""Creates a data directory that starts from a given state instead of an empty log.

Every node of the new cluster gets the same state at the same index, as if all had installed one
leader's snapshot. No node may start from another state or from none, so the directory records the
digest of its initial state (its origin), and new nodes compare origins before they take part.
"""

from hashlib import sha256

from coord.core.ids import LogIndex, NodeName
from coord.engine.raft.validation import reset_to_snapshot
from coord.engine.storage.identity import NodeIdentity, write_identity
from coord.engine.storage.journal import Journal
from coord.engine.storage.snapshot import SnapshotStore, StoredSnapshot
from coord.errors import StorageError
from coord.interfaces import Disk, RandomSource

ORIGIN = "origin"
"""The file that holds the digest of the initial state."""
NO_COMMAND = b"\x01"
"""The entry at the snapshot's index: a no-op, in the library's encoding."""
FIRST_TERM = 1
REPLACED_PREFIX = "replaced-"
"""Of the subdirectories that hold what a restore has moved aside."""


def used_names(disk: Disk) -> list[str]:
    """The directory's contents, without earlier data and what a file system keeps in its root."""
    return [
        name
        for name in disk.names()
        if name not in ("lost+found", ".snapshot", ".zfs") and not name.startswith(REPLACED_PREFIX)
    ]


def create_data_dir(
    disk: Disk, rng: RandomSource, *, cluster_id: str, node: NodeName, index: LogIndex, state: bytes
) -> None:
    """Initializes an empty directory for `node`, with `state` as the snapshot at `index`.

    Raises StorageError if the directory is in use, not empty, or cannot be written. After a failure
    it has no identity file, so no node starts from it.
    """
    try:
        disk.lock()
        if used_names(disk):
            raise StorageError(
                f"the data directory of node {node} is not empty. Move its contents away if they "
                "are no longer needed, or set storage.dir to a new directory"
            )
        disk.append(ORIGIN, sha256(state).hexdigest().encode())
        disk.sync(ORIGIN)
        snapshot = StoredSnapshot(index, FIRST_TERM, 0, 0, NO_COMMAND, state)
        SnapshotStore(disk).save(snapshot)
        journal = Journal(disk)
        journal.open()
        journal.setCurrentTerm(FIRST_TERM, None)
        reset_to_snapshot(journal, snapshot)
        journal.sync()
        write_identity(disk, NodeIdentity(cluster_id, node, rng.token(16)))
    except OSError as error:
        raise StorageError(f"the data directory cannot be written: {error}", node=node) from error


def read_origin(disk: Disk) -> bytes:
    """The digest of the directory's initial state, or 32 zero bytes for an empty log."""
    if ORIGIN not in disk.names():
        return bytes(32)
    try:
        return bytes.fromhex(disk.read(ORIGIN).decode())
    except ValueError:
        raise StorageError(f"the file {ORIGIN} in the data directory is damaged") from None
