"""Whose data directory this is.

A node that lost its disk must not come back under its old name: it has forgotten which entries it
acknowledged and whom it voted for, and with it a majority could decide twice. So a directory has an
identity from its first start on, and in it 16 random bytes, the incarnation. The other nodes know
the incarnation and refuse another one under the same name. A directory without identity is started
only if the operator says that this is the first start.

The identity is written last, after an empty journal: a directory that has one had both.
"""

import json
from dataclasses import asdict, dataclass
from hashlib import sha256

from coord.core.ids import NodeName
from coord.engine.storage.journal import Journal
from coord.engine.storage.segments import PREFIX
from coord.engine.storage.snapshot import NAME as SNAPSHOT
from coord.errors import StorageError
from coord.ports import Disk, RandomSource

NAME = "identity"
NEW = "identity.new"
FORMAT = 1

_AGAIN = "remove this node from the cluster, empty the directory, and add it again as a new node"


@dataclass(frozen=True, slots=True)
class Identity:
    cluster_id: str
    node: NodeName
    incarnation: bytes
    """16 random bytes, made at the first start."""


def open_identity(
    disk: Disk, rng: RandomSource, *, cluster_id: str, node: NodeName, create: bool = False
) -> Identity:
    """Locks the directory and tells whose it is. With `create`, an empty one becomes this node's.

    StorageError if the directory is in use, belongs to another node or cluster, has no identity, or
    has one but has lost its journal.
    """
    try:
        disk.lock()
        names = disk.names()
        if NAME in names:
            identity = _decode(disk.read(NAME))
        elif create:
            identity = Identity(cluster_id, node, rng.token(16))
            _found(disk, identity)
            names = disk.names()
        else:
            raise StorageError(
                "the data directory has no identity: it is new, or the disk was emptied. If this "
                f"is the very first start of node {node}, say so with --first-start. If the node "
                f"has run before, {_AGAIN}"
            )
    except OSError as error:
        raise StorageError(f"the data directory cannot be used: {error}", file=NAME) from error
    if (identity.cluster_id, identity.node) != (cluster_id, node):
        raise StorageError(
            f"the data directory belongs to node {identity.node} of cluster {identity.cluster_id}, "
            f"but this is node {node} of cluster {cluster_id}. Correct --node, cluster.id or "
            "storage.dir",
            found=f"{identity.cluster_id}/{identity.node}",
            expected=f"{cluster_id}/{node}",
        )
    if not any(name.startswith(PREFIX) for name in names):
        raise StorageError(
            f"the data directory of node {node} has lost its journal, and with it the node's votes "
            f"and entries. If the other nodes are a majority and well, {_AGAIN}"
        )
    return identity


def _found(disk: Disk, identity: Identity) -> None:
    journal = Journal(disk)
    journal.open()
    if len(journal) or journal.getCurrentTerm() or SNAPSHOT in disk.names():
        raise StorageError(
            "the data directory has a journal or snapshot but no identity, so this is no first "
            f"start. If the other nodes are a majority and well, {_AGAIN}"
        )
    write_identity(disk, identity)


def write_identity(disk: Disk, identity: Identity) -> None:
    """From now on the directory is this node's. To be called when all else is in place."""
    if NEW in disk.names():
        disk.remove(NEW)
    disk.append(NEW, _encode(identity))
    disk.sync(NEW)
    disk.rename(NEW, NAME)
    disk.sync_names()


def _encode(identity: Identity) -> bytes:
    fields = asdict(identity) | {"incarnation": identity.incarnation.hex(), "format": FORMAT}
    return json.dumps(fields | {"digest": _digest(fields)}, indent=2).encode() + b"\n"


def _decode(data: bytes) -> Identity:
    try:
        fields = json.loads(data)
        digest = fields.pop("digest")
        if digest == _digest(fields) and fields.pop("format") == FORMAT:
            fields["incarnation"] = bytes.fromhex(fields["incarnation"])
            return Identity(**fields)
    except (ValueError, TypeError, KeyError, AttributeError):
        pass
    raise StorageError(
        f"the file {NAME} in the data directory is damaged, or was written by a newer coord. "
        f"Restore exactly that file from a copy, or {_AGAIN}",
        file=NAME,
    )


def _digest(fields: dict[str, object]) -> str:
    return sha256(json.dumps(fields, sort_keys=True).encode()).hexdigest()
