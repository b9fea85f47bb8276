"""The identity file, which ties a data directory to one node of one cluster.

A node that lost its disk must not return under its old name. It has forgotten its votes and the
entries that it acknowledged, so a majority that includes it could decide twice. A directory
therefore gets an identity at its first start, with 16 random bytes, the incarnation. The other
nodes remember the incarnation and reject a different one under the same name. A directory without
an identity is used only if the operator declares a first start.

The identity is written last, after an empty journal, so a directory with an identity had both.
"""

import json
from dataclasses import asdict, dataclass
from hashlib import sha256

from coord.core.ids import NodeName
from coord.engine.storage.files import replace_file
from coord.engine.storage.journal import Journal
from coord.engine.storage.segments import PREFIX
from coord.engine.storage.snapshot import NAME as SNAPSHOT
from coord.errors import StorageError
from coord.interfaces import Disk, RandomSource

NAME = "identity"
FORMAT = 1

_REMEDY = "remove this node from the cluster, empty the directory, and add it again as a new node"


@dataclass(frozen=True, slots=True)
class NodeIdentity:
    cluster_id: str
    node: NodeName
    incarnation: bytes
    """16 random bytes, made at the first start."""


def open_identity(
    disk: Disk, rng: RandomSource, *, cluster_id: str, node: NodeName, create: bool = False
) -> NodeIdentity:
    """Locks the directory and returns its identity. With `create`, initializes an empty one.

    Raises StorageError if the directory is in use, belongs to another node or cluster, has no
    identity, or has lost its journal.
    """
    try:
        disk.lock()
        names = disk.names()
        if NAME in names:
            identity = _decode(disk.read(NAME))
        elif create:
            identity = NodeIdentity(cluster_id, node, rng.token(16))
            _initialize(disk, identity)
            names = disk.names()
        else:
            raise StorageError(
                "the data directory has no identity: it is new, or the disk was emptied. If this "
                f"is the first start of node {node}, pass --first-start. If the node has run "
                f"before, {_REMEDY}"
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
            f"the data directory of node {node} has lost its journal, which held the node's votes "
            f"and entries. If the other nodes are a healthy majority, {_REMEDY}"
        )
    return identity


def _initialize(disk: Disk, identity: NodeIdentity) -> None:
    journal = Journal(disk)
    journal.open()
    if len(journal) or journal.getCurrentTerm() or SNAPSHOT in disk.names():
        raise StorageError(
            "the data directory has a journal or snapshot but no identity, so this is not a "
            f"first start. If the other nodes are a healthy majority, {_REMEDY}"
        )
    write_identity(disk, identity)


def write_identity(disk: Disk, identity: NodeIdentity) -> None:
    """Assigns the directory to the node. Call it after all other files are in place."""
    replace_file(disk, NAME, _encode(identity))


def _encode(identity: NodeIdentity) -> bytes:
    fields = asdict(identity) | {"incarnation": identity.incarnation.hex(), "format": FORMAT}
    return json.dumps(fields | {"digest": _digest(fields)}, indent=2).encode() + b"\n"


def _decode(data: bytes) -> NodeIdentity:
    try:
        fields = json.loads(data)
        digest = fields.pop("digest")
        if digest == _digest(fields) and fields.pop("format") == FORMAT:
            fields["incarnation"] = bytes.fromhex(fields["incarnation"])
            return NodeIdentity(**fields)
    except (ValueError, TypeError, KeyError, AttributeError):
        pass
    raise StorageError(
        f"the file {NAME} in the data directory is damaged, or was written by a newer coord. "
        f"Restore exactly that file from a copy, or {_REMEDY}",
        file=NAME,
    )


def _digest(fields: dict[str, object]) -> str:
    return sha256(json.dumps(fields, sort_keys=True).encode()).hexdigest()
