"""Who may take part: the guard against nodes that lost their memory.

A node whose disk was emptied has forgotten which entries it acknowledged and whom it voted for. If
it came back under its old name, two majorities could disagree. So every node remembers the
incarnation (see `engine.identity`) of each peer that it ever had a link with, and refuses another
one. The way back is `coordctl node replace`: then the name stands for a new node, which begins by
learning.

That alone would not do at the very beginning: a peer that never met this node cannot know that it
is not new. So a node with a new directory takes part only once it has met ALL others, none of which
knew it before. From then on it starts alone.

Nodes that are new together must have begun alike, too. If one of them was made from a backup and
another one begins with nothing, the empty ones could be a majority, and forget the backup.

The nodes that a cluster is founded with are those of the configuration, at that moment: they are
remembered here, and a file that is changed later adds and removes nobody. A new node that is let in
by a cluster which has changed its nodes founds nothing, and need not wait for the rest: it has no
vote before the others give it one.
"""

import asyncio
import json
from collections.abc import Callable, Sequence
from hashlib import sha256

from coord.core.ids import LogIndex, NodeName
from coord.core.nodes import Node, Roster
from coord.core.state import State
from coord.engine.bootstrap import read_origin
from coord.errors import StorageError
from coord.ports import Disk
from coord.store.v1 import peer_pb2

NAME = "admission"
NEW = "admission.new"


class JoinGuard:
    """What this node knows about its peers' directories, on disk before it is acted upon."""

    def __init__(
        self, disk: Disk, others: Sequence[NodeName], *, first_start: bool, joins: bool = False
    ) -> None:
        """`others`: as configured. `first_start`: an operator vouches that this node is new, and
        waits for nobody. `joins`: it is new to a cluster that runs."""
        self._disk = disk
        self._origin = read_origin(disk)
        self._known: dict[str, str] = {}
        self._met: set[NodeName] = set()
        self.joins = joins
        """This node came later than the cluster."""
        self.others = frozenset(() if joins else others)
        """With whom this node founds the cluster, or did."""
        self.roster = Roster()
        """The newest list of nodes that was applied here, or that the log has (see `recall`)."""
        self._recalled = LogIndex(0)
        self._feature_level = 0
        self.admitted = asyncio.Event()
        if NAME in disk.names():
            try:
                stored = json.loads(disk.read(NAME))
                if stored.pop("digest", None) not in (None, _digest(stored)):
                    raise ValueError("its digest does not match")
                self._known = dict(stored["peers"])
                admitted = bool(stored["admitted"])
                if admitted:
                    self.joins = bool(stored.get("joins", False))
                    self.others = frozenset(stored.get("others", self.others))
            except (ValueError, KeyError, TypeError) as error:
                raise StorageError(
                    f"the file '{NAME}' in the data directory is damaged ({error}); restore it "
                    f"from a copy, or remove the node and add it anew with an empty directory"
                ) from error
            if admitted:
                self.admitted.set()
        if not self.admitted.is_set() and (first_start or not self.others):
            self._admit()

    @property
    def missing(self) -> list[NodeName]:
        """Nodes that must be met before this one takes part."""
        return sorted(self.others - self._met)

    @property
    def origin(self) -> bytes:
        """What this node tells the others about how it began; nothing once it takes part."""
        return b"" if self.admitted.is_set() else self._origin

    def set_roster_from_log(self, roster: Roster, index: LogIndex) -> None:
        """At the start: the list that the log has at `index`, committed or not. The state comes to
        it only under a leader, whom nodes that refused each other by an older list would never
        elect."""
        if roster.epoch:
            self.roster, self._recalled = roster, index

    def update_roster(self, state: State, founders: Callable[[], Roster]) -> bool:
        """Takes up the list of nodes that was applied. True: it is another one. `founders` has the
        nodes that no list names yet."""
        self._feature_level = state.feature_level
        if state.applied < self._recalled:
            return False
        self._recalled = LogIndex(0)
        if state.roster == self.roster or state.roster.epoch == self.roster.epoch == 0:
            return False
        self.roster = state.roster if state.roster.epoch else founders()
        return True

    def check_peer(self, peer: NodeName, hello: peer_pb2.Hello) -> str | None:
        """A reason to refuse this peer, or None. Remembers who it is before it is answered."""
        if hello.origin and self.origin not in (b"", hello.origin):
            return (
                f"node '{peer}' is new and did not begin with the same state as the others: either "
                f"all nodes are made from one backup, by the same `coordctl backup restore` with "
                f"the same --epoch, or none is"
            )
        level = max(self.roster.level, self._feature_level)
        if hello.feature_level < level:
            return (
                f"the cluster uses features of level {level}, and node '{peer}' knows "
                f"{hello.feature_level}: upgrade it"
            )
        if hello.epoch and not self.admitted.is_set():
            # The cluster has changed its nodes before: this one cannot be founding it.
            self.joins, self.others = True, frozenset()
            self._admit()
        if hello.epoch > self.roster.epoch:
            return None  # It knows better who belongs to the cluster; the log will tell.
        incarnation = hello.incarnation.hex()
        listed = self.roster.node(peer)
        name = _key(peer, listed.since if listed else 0)
        known = (listed.incarnation.hex() if listed else "") or self._known.get(name)
        if known is None and self._recalled:
            return None  # Whom the name stands for is not certain yet.
        if known is None:
            self._known[name] = incarnation
            try:
                self._write()
            except StorageError as error:
                del self._known[name]  # Whoever is not on the disk would be forgotten.
                return f"it cannot be noted who you are: {error.message}"
        elif known != incarnation:
            return (
                f"node '{peer}' ran with another data directory before. If its disk was emptied or "
                f"exchanged, it has forgotten what it promised and must not take part: give it its "
                f"old directory back, or let it begin anew with: coordctl node replace {peer}"
            )
        return None

    def incarnation(self, node: Node) -> bytes:
        """Of its data directory, as far as this node knows."""
        return node.incarnation or bytes.fromhex(self._known.get(_key(node.name, node.since), ""))

    def peer_connected(self, peer: NodeName) -> None:
        """A link stands: both sides have accepted each other."""
        self._met.add(peer)
        if not self.admitted.is_set() and not self.missing:
            self._admit()

    def _admit(self) -> None:
        self.admitted.set()
        self._write()

    def _write(self) -> None:
        """Raises StorageError: what is not on the disk does not count."""
        content: dict[str, object] = {
            "peers": self._known,
            "admitted": self.admitted.is_set(),
            "joins": self.joins,
            "others": sorted(self.others),
        }
        content["digest"] = _digest(content)
        try:
            if NEW in self._disk.names():
                self._disk.remove(NEW)
            self._disk.append(NEW, json.dumps(content, indent=1).encode())
            self._disk.sync(NEW)
            self._disk.rename(NEW, NAME)
            self._disk.sync_names()
        except OSError as error:
            raise StorageError(
                f"the file '{NAME}' in the data directory cannot be written: {error}. Check the "
                f"disk's health and free space"
            ) from error


def _digest(content: dict[str, object]) -> str:
    return sha256(json.dumps(content, sort_keys=True).encode()).hexdigest()


def _key(name: NodeName, since: int) -> str:
    """A name that was given anew stands for another node."""
    return f"{name}#{since}" if since else name
