"""Reads the state from the data directory of a stopped node, and changes nothing in it."""

import fcntl
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path

from coord.core.state import State
from coord.daemon.quarantine import has_diverged_state
from coord.engine.storage import identity, segments, snapshot
from coord.engine.storage.journal import MARKER
from coord.engine.stored_log import read_log
from coord.errors import StorageError
from coord.interfaces import Disk
from coord.node.replay import replay
from coord.system import LOCK, SystemDisk
from coord.wire.states import decode_state

_REMEDY = "Use another node's data directory, or an earlier backup"


@dataclass(frozen=True, slots=True)
class StoredState:
    state: State
    """At the end of the log; see `coord.node.replay`."""
    last_raft_term: int


def read_stopped_node(directory: Path) -> StoredState:
    """Raises StorageError if the node is running, or its data is incomplete or unreadable."""
    try:
        _check_complete(directory)
        with _shared_lock(directory), closing(SystemDisk(directory)) as disk:
            if has_diverged_state(disk):
                raise StorageError(
                    f"the state in {directory} differs from that of the other nodes (see the file "
                    f"'{MARKER}'). {_REMEDY}. If there is none, use a copy without that file"
                )
            stored = read_state(disk, directory)
    except PermissionError as error:
        raise StorageError(
            f"{error.filename} cannot be read: {error.strerror}. Run this command with sudo"
        ) from error
    except OSError as error:
        raise StorageError(f"{directory} cannot be read: {error}. {_REMEDY}") from error
    if not stored.state.settings.cluster_id:
        raise StorageError(f"{directory} has no state: its node never joined a cluster. {_REMEDY}")
    return stored


def read_state(disk: Disk, directory: Path) -> StoredState:
    """The caller must hold the directory's lock. Raises StorageError or OSError."""
    try:
        payload, tail = read_log(disk)
        state = State() if payload is None else decode_state(payload)
        replay(state, tail.entries)
    except StorageError as error:
        # The rest of the message advises replacing the node, which needs a majority.
        cause = error.message.partition(". ")[0]
        raise StorageError(f"{directory}: {cause}. {_REMEDY}") from error
    except ValueError as error:
        raise StorageError(
            f"{directory} cannot be read ({error}): use the node's version of coord, or a newer one"
        ) from error
    return StoredState(state, tail.last_raft_term)


def _check_complete(directory: Path) -> None:
    names = [path.name for path in directory.iterdir()]
    if any(name.startswith(segments.PREFIX) for name in names):
        return
    if identity.NAME in names or snapshot.NAME in names:
        raise StorageError(f"{directory} has lost its journal. {_REMEDY}")
    below = ", ".join(sorted(str(file.parent) for file in directory.glob(f"*/{identity.NAME}")))
    remedy = f"Specify one of these: {below}" if below else "That is [storage] dir plus /NODE"
    raise StorageError(f"{directory} is not the data directory of a node. {remedy}")


@contextmanager
def _shared_lock(directory: Path) -> Iterator[None]:
    """Keeps a node from starting. Unlike `Disk.lock`, it works on a read-only file system."""
    if not (directory / LOCK).exists():
        yield
        return
    with (directory / LOCK).open(errors="replace") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            raise StorageError(
                f"{directory} is in use by process {lock.read(32).strip() or 'unknown'}. Stop the "
                "node first, or use --stale instead of --data-dir while it runs"
            ) from None
        yield
