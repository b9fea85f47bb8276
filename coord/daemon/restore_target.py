"""The data directory that a backup is restored into: its old contents and its owner.

The directory may be a mount point, so it is never renamed. Old contents move into a subdirectory.
"""

import os
from contextlib import closing
from itertools import count
from pathlib import Path

from coord.core.ids import NodeName
from coord.core.state import State
from coord.daemon.stopped_node import read_state
from coord.engine.bootstrap import FIRST_TERM, REPLACED_PREFIX, create_data_dir, used_names
from coord.engine.storage import identity
from coord.errors import ConfigError, StorageError
from coord.system import LOCK, SystemDisk, SystemRandomSource

INCOMPLETE = f"{REPLACED_PREFIX}incomplete"
"""Collects the old files, so that an interrupted move continues in the same place."""


def check_target(directory: Path, cluster_id: str, *, move_aside: bool) -> State | Exception | None:
    """Raises StorageError or ConfigError unless that cluster may be restored into the directory.
    Returns the state that it would replace, or why that is unreadable."""
    try:
        if not directory.exists():
            return None
        with closing(SystemDisk(directory)) as disk:
            names = used_names(disk)
            if LOCK in os.listdir(directory):
                disk.lock()
            if names and not move_aside:
                raise StorageError(
                    f"{directory} is not empty (it has '{names[0]}'). Add --move-aside to keep its "
                    "contents in a subdirectory, or set storage.dir to a new directory"
                )
            try:
                old = read_state(disk, directory)
            except (StorageError, OSError) as error:
                return error if names else None  # Damage is a reason to restore.
    except OSError as error:
        raise _unwritable(directory, error) from error
    settings = old.state.settings
    if settings.cluster_id == cluster_id and (
        old.last_raft_term > FIRST_TERM or not settings.epoch
    ):
        raise ConfigError(
            f"{directory} shows that cluster '{cluster_id}' has already run. To restore again, "
            "stop all its nodes and choose a new [cluster] id and a higher --epoch"
        )
    return old.state


def write_target(
    directory: Path, node: NodeName, initial: State, stored: bytes, *, move_aside: bool
) -> Path | None:
    """Makes `stored`, the encoding of `initial`, the node's state. Returns where the old contents
    are now, if there were any. Raises StorageError."""
    try:
        owner = _create_for_owner(directory)
        with closing(SystemDisk(directory)) as disk:
            try:
                disk.lock()
                moved = _move_aside(disk, directory) if move_aside else None
                create_data_dir(
                    disk,
                    SystemRandomSource(),
                    cluster_id=initial.settings.cluster_id,
                    node=node,
                    index=initial.applied,
                    state=stored,
                )
            finally:
                if owner:
                    for name in {*used_names(disk), LOCK}.intersection(os.listdir(directory)):
                        os.chown(directory / name, *owner, follow_symlinks=False)
    except OSError as error:
        raise _unwritable(directory, error) from error
    return moved


def _create_for_owner(directory: Path) -> tuple[int, int] | None:
    """Creates the directory. When root restores for a service account, gives the directory to that
    account and returns its user and group.

    The account is the owner of the directory or, if that is missing or root's (as a new volume is),
    of the nearest one above it.
    """
    missing = [path for path in (directory, *directory.parents) if not path.exists()]
    above = next(path for path in directory.parents if path not in missing)
    owners = [path.stat() for path in (directory, above) if path not in missing]
    owner = next(((one.st_uid, one.st_gid) for one in owners if one.st_uid), None)
    SystemDisk(directory).close()
    if os.geteuid() or owner is None:
        return None
    for path in {directory, *missing}:
        os.chown(path, *owner)
        path.chmod(0o700)
    return owner


def _move_aside(disk: SystemDisk, directory: Path) -> Path | None:
    # The identity goes first: without it, no node starts from the remaining files.
    names = sorted(used_names(disk), key=lambda name: name != identity.NAME)
    if not names and INCOMPLETE not in disk.names():
        return None
    with closing(SystemDisk(directory / INCOMPLETE)) as aside:
        for name in names:
            if name in aside.names():
                raise StorageError(
                    f"{aside.directory} has the files of an interrupted restore, and a node has "
                    "run since. Move that directory elsewhere, then try again"
                )
            os.rename(directory / name, directory / INCOMPLETE / name)
            aside.sync_names()
            disk.sync_names()
    candidates = (f"{REPLACED_PREFIX}{number}" for number in count(1))
    final = next(name for name in candidates if name not in disk.names())
    disk.rename(INCOMPLETE, final)
    disk.sync_names()
    return directory / final


def _unwritable(directory: Path, error: OSError) -> StorageError:
    remedy = (
        "Run this command with sudo" if isinstance(error, PermissionError) else "Check the disk"
    )
    return StorageError(f"{directory} cannot be written: {error}. {remedy}")
