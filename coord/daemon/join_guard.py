"""Decides when this node may join Raft and which peers it accepts.

A node whose disk was emptied has lost its vote and the entries that it acknowledged. If it rejoined
under its old name, two majorities could disagree. So every node stores the incarnation (the id of
the data directory, see `engine.storage.identity`) of each peer that it has connected to, and
refuses that peer with any other incarnation. `coordctl node replace` assigns the name to a new
node, which starts as a learner.

That is not enough at bootstrap, because a peer that has never connected to this node cannot know
that it ran before. So a node with a new data directory joins only after ALL other nodes have
accepted it. Later starts do not wait.

Nodes that bootstrap together must also have the same initial state. If one was restored from a
backup and the others are empty, the empty ones could form a majority and discard the backup.

The initial nodes are those in the configuration at bootstrap. They are stored here, so editing the
file later adds and removes no node. A new node that is accepted by a cluster whose membership has
changed is not bootstrapping and need not wait for all peers: it has no vote until it is promoted.
"""

import asyncio
import json
from collections.abc import Callable, Sequence
from hashlib import sha256

from coord.core.ids import LogIndex, NodeName
from coord.core.levels import MIN_LEVEL
from coord.core.nodes import Node, Roster
from coord.core.state import State
from coord.engine.bootstrap import read_origin
from coord.engine.storage.files import replace_file
from coord.engine.transport.peers import Verdict
from coord.errors import StorageError
from coord.interfaces import Disk
from coord.node.threads import Worker
from coord.store.v1 import peer_pb2

FILE_NAME = "admission"
"""In the data directory. The name is part of the storage format."""


class JoinGuard:
    """The incarnations of this node's peers. Each is written to disk before it is relied on."""

    def __init__(
        self, disk: Disk, others: Sequence[NodeName], *, first_start: bool, joins: bool = False
    ) -> None:
        """`others`: the other nodes in the configuration. `first_start`: the operator confirms that
        this node is new, so it waits for no peer. `joins`: it is joining a running cluster."""
        self._disk = disk
        self._origin = read_origin(disk)
        self._incarnations: dict[str, str] = {}
        """The peers' incarnations on disk."""
        self.thread: Worker | None = None
        """The thread for writes, once the node is admitted. Until then its loop may write."""
        self._storing: asyncio.Future[str | None] | None = None
        self._connected: set[NodeName] = set()
        self.joins = joins
        """This node was added after the cluster was bootstrapped."""
        self.others = frozenset(() if joins else others)
        """The other initial nodes of the cluster."""
        self.roster = Roster()
        """The newest cluster configuration: applied, or from the log (`set_roster_from_log`)."""
        self._log_roster_index = LogIndex(0)
        self._feature_level = 0
        self.admitted = asyncio.Event()
        if FILE_NAME in disk.names():
            try:
                stored = json.loads(disk.read(FILE_NAME))
                if stored.pop("digest", None) not in (None, _digest(stored)):
                    raise ValueError("its digest does not match")
                self._incarnations = dict(stored["peers"])
                admitted = bool(stored["admitted"])
                if admitted:
                    self.joins = bool(stored.get("joins", False))
                    self.others = frozenset(stored.get("others", self.others))
            except (ValueError, KeyError, TypeError) as error:
                raise StorageError(
                    f"the file '{FILE_NAME}' in the data directory is damaged ({error}); restore "
                    f"it from a copy, or remove the node and add it again with an empty directory"
                ) from error
            if admitted:
                self.admitted.set()
        if not self.admitted.is_set() and (first_start or not self.others):
            self._admit()

    @property
    def missing(self) -> list[NodeName]:
        """The peers that must still connect before this node joins."""
        return sorted(self.others - self._connected)

    @property
    def origin(self) -> bytes:
        """Identifies this node's initial state to its peers. Empty once the node has joined."""
        return b"" if self.admitted.is_set() else self._origin

    def set_roster_from_log(self, roster: Roster, index: LogIndex) -> None:
        """At startup, adopts the cluster configuration at log `index`, committed or not.

        The state reaches that entry only once there is a leader, and nodes that refuse each other
        because of an older configuration could never elect one.
        """
        if roster.epoch:
            self.roster, self._log_roster_index = roster, index

    def update_roster(self, state: State, initial_roster: Callable[[], Roster]) -> bool:
        """Adopts the applied cluster configuration and returns whether it changed. `initial_roster`
        supplies the nodes while the state has no configuration."""
        self._feature_level = state.feature_level
        if state.applied < self._log_roster_index:
            return False
        self._log_roster_index = LogIndex(0)
        if state.roster == self.roster or state.roster.epoch == self.roster.epoch == 0:
            return False
        self.roster = state.roster if state.roster.epoch else initial_roster()
        return True

    def check_peer(self, peer: NodeName, hello: peer_pb2.Hello) -> Verdict:
        """Stores a new peer's incarnation before it accepts that peer."""
        if hello.origin and self.origin not in (b"", hello.origin):
            return (
                f"node '{peer}' is new and its initial state differs from that of the others: "
                f"restore all nodes from the same backup with `coordctl backup restore` and the "
                f"same --epoch, or start all of them empty"
            )
        if hello.feature_level < MIN_LEVEL:
            return (
                f"node '{peer}' runs a release that is too old to work with this one: upgrade all "
                f"nodes to 0.7.0 first, or stop all nodes, agents and routers and start the new "
                f"release"
            )
        level = self._feature_level
        if hello.feature_level < level:
            return (
                f"the cluster uses features of level {level}, and node '{peer}' supports only "
                f"{hello.feature_level}: upgrade it"
            )
        if hello.epoch and not self.admitted.is_set():
            # The membership has changed before, so this node is not bootstrapping.
            self.joins, self.others = True, frozenset()
            self._admit()
        if hello.epoch > self.roster.epoch:
            return None  # The peer has a newer configuration, which will arrive in the log.
        incarnation = hello.incarnation.hex()
        listed = self.roster.node(peer)
        key = _peer_key(peer, listed.since if listed else 0)
        expected = (listed.incarnation.hex() if listed else "") or self._incarnations.get(key)
        if expected is None and self._log_roster_index:
            return None  # The configuration that assigns this name may not be committed.
        if expected is None:
            if self.thread is None:
                return self._store(key, incarnation)
            if self._storing is None or self._storing.done():
                self._storing = self.thread.call(lambda: self._store(key, incarnation))
            return self._storing
        if expected != incarnation:
            return (
                f"node '{peer}' ran with another data directory before. If its disk was emptied or "
                f"replaced, it has lost its Raft vote and log and must not rejoin: restore its old "
                f"directory, or run: coordctl node replace {peer}"
            )
        return None

    def incarnation(self, node: Node) -> bytes:
        """The id of `node`'s data directory. Empty if this node does not know it."""
        return node.incarnation or bytes.fromhex(
            self._incarnations.get(_peer_key(node.name, node.since), "")
        )

    def peer_connected(self, peer: NodeName) -> None:
        """Called when both sides of a connection have accepted each other."""
        self._connected.add(peer)
        if not self.admitted.is_set() and not self.missing:
            self._admit()

    def _admit(self) -> None:
        self.admitted.set()
        self._write(self._incarnations)

    def _store(self, key: str, incarnation: str) -> str | None:
        """Returns the cause of a failure."""
        incarnations = self._incarnations | {key: incarnation}
        try:
            self._write(incarnations)
        except StorageError as error:
            return f"could not store the peer's incarnation: {error.message}"
        self._incarnations = incarnations
        return None

    def _write(self, incarnations: dict[str, str]) -> None:
        """Replaces the file atomically and durably. Raises StorageError."""
        content: dict[str, object] = {
            "peers": incarnations,
            "admitted": self.admitted.is_set(),
            "joins": self.joins,
            "others": sorted(self.others),
        }
        content["digest"] = _digest(content)
        try:
            replace_file(self._disk, FILE_NAME, json.dumps(content, indent=1).encode())
        except OSError as error:
            raise StorageError(
                f"the file '{FILE_NAME}' in the data directory cannot be written: {error}. "
                f"Check the disk's health and free space"
            ) from error


def _digest(content: dict[str, object]) -> str:
    return sha256(json.dumps(content, sort_keys=True).encode()).hexdigest()


def _peer_key(name: NodeName, since: int) -> str:
    """After `node replace` the name denotes a different node, so it gets a new key."""
    return f"{name}#{since}" if since else name
