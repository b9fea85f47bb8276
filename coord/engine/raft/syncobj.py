"""The consensus engine: PySyncObj's Raft behind `coord.engine.port.Engine`.

`SyncObj` is the library's class with its seams closed: it decides elections, keeps the log and
counts majorities. `SyncObjEngine` stands before it: it notes what comes in, shows the library only
what it handles rightly, and hands out what a step produced. Why each detour is needed stands in the
package's docstring; D-numbers refer to it.
"""

from collections.abc import Callable, Sequence
from functools import cache
from hashlib import sha256
from importlib.metadata import version
from math import inf
from pathlib import Path
from typing import Any

from pysyncobj import syncobj as library
from pysyncobj.node import Node
from pysyncobj.transport import Transport

from coord.core.ids import LogIndex, NodeName
from coord.engine.port import Entry, RaftRole
from coord.engine.raft.replication import Replicator
from coord.engine.raft.stepper import Stepper, running
from coord.engine.raft.validation import LogEntry, LogMatch
from coord.engine.settings import EngineSettings
from coord.engine.storage.journal import Journal
from coord.engine.storage.snapshot import Snapshot
from coord.errors import BrokenInvariant
from coord.ports import Clock, Disk, RandomSource

VERSION = "0.3.17"
DIGEST = "e8bdf06797085d734df86e24ab4802fe87893dff77268565ec036f7ad4a1cfe4"
"""sha256 of the library's syncobj.py."""

BATCH_BYTES = 2 << 20
"""Entries in one append, but for the last one: far above the largest command, so that the library
never cuts one in pieces (D7)."""
BATCH_ENTRIES = 1024
"""Small entries cost their number, not their size."""
COMMITTED_PER_STEP = 2048
"""Applying so many takes some 40 ms; the rest comes with the next steps, heartbeats in between."""

COMMAND = b"\x00"
"""First byte of an entry with a command, as the library has it."""


_library_clock: Callable[[], float] = library.monotonicTime
_library_journal: Callable[[Any], Any] = library.createJournal


def _now_s() -> float:
    clock = running.clock
    return clock.engine_s() if clock is not None else _library_clock()


def _journal(setting: Any) -> Any:
    return setting if isinstance(setting, Journal) else _library_journal(setting)


library.monotonicTime = _now_s
library.createJournal = _journal


class _Peer(Node):  # type: ignore[misc]
    """The library iterates over sets of nodes: a hash that is the same in every run keeps runs
    repeatable (D22)."""

    def __init__(self, name: str) -> None:
        super().__init__(name)
        self._hash = int.from_bytes(sha256(name.encode()).digest()[:7], "big")

    def __hash__(self) -> int:
        return self._hash


class Outgoing(Transport):  # type: ignore[misc]
    """Where the library believes to have a network. Messages go to the engine, as dicts."""

    def __init__(self, send: Callable[[NodeName, dict[str, Any]], None]) -> None:
        super().__init__(None, None, [])
        self._send = send

    def send(self, node: Node, message: dict[str, Any]) -> bool:
        self._send(NodeName(node.id), message)
        return True


class _Stub:
    """Stands where the library would poll sockets and write snapshots by itself (D3, D11, D13)."""

    def poll(self, _: float) -> None: ...

    def cancelTransmisstion(self, _: Node) -> None: ...  # noqa: N802


class SyncObj(library.SyncObj):  # type: ignore[misc]
    """The library's class, under its own name ON PURPOSE: Python spells a private `__name` of both
    `_SyncObj__name`. So what is defined here with two underscores replaces the library's own
    method, and what is read here with two underscores is the library's own attribute.
    """

    def __init__(self, replicator: Replicator, settings: EngineSettings, rng: RandomSource) -> None:
        self._rng = rng
        self._replicator = replicator
        self.peers: dict[NodeName, _Peer] = {}
        self.committed: list[Entry] = []
        self.elections = 0
        self._told_commit = 0
        shortest_s = settings.election_min_ms / 1000
        longest_s = settings.election_max_ms / 1000
        conf = library.SyncObjConf(
            autoTick=False,
            journalFile=replicator.journal,
            raftMinTimeout=shortest_s,
            raftMaxTimeout=longest_s,
            leaderFallbackTimeout=shortest_s,
            connectionTimeout=longest_s,
            appendEntriesPeriod=settings.append_period_ms / 1000,
            appendEntriesUseBatch=True,
            appendEntriesBatchSizeBytes=BATCH_BYTES,
            useFork=False,
        )
        super().__init__(
            _Peer(replicator.name),
            [],
            conf=conf,
            transport=Outgoing(replicator.on_core_message),
        )
        self._poller = _Stub()
        self.__serializer = _Stub()
        self.__needLoadDumpFile = False
        self.__raftLastApplied = 0
        if self.__raftLog.getCurrentTerm() != self.__raftCurrentTerm:
            self.__setCurrentTerm(self.__raftCurrentTerm, None)

    def set_members(
        self, voters: Sequence[NodeName], learners: Sequence[NodeName], new: Sequence[NodeName]
    ) -> None:
        """Whom the library counts from now on, and to whom it only sends."""
        self.peers |= {peer: _Peer(peer) for peer in new}
        self.__otherNodes = {self.peers[peer] for peer in voters}
        self.__readonlyNodes = {self.peers[peer] for peer in learners}
        for node in map(self.peers.__getitem__, new):
            self.__raftNextIndex[node] = self.__raftLog[-1][1] + 1
            self.__raftMatchIndex[node] = 0
            self.__lastResponseTime[node] = _now_s()

    # ---- what the engine asks ----

    def role(self) -> RaftRole:
        return tuple(RaftRole)[self.__raftState]  # In the library's order.

    def is_leader(self) -> bool:
        return bool(self.__raftState == library._RAFT_STATE.LEADER)

    def term(self) -> int:
        return int(self.__raftCurrentTerm)

    def leader(self) -> NodeName | None:
        return None if self.__raftLeader is None else NodeName(self.__raftLeader.id)

    def commit_index(self) -> int:
        return int(self.__raftCommitIndex)

    def noop_index(self) -> int:
        return int(self.__noopIDx) if self.is_leader() else 0

    def next_index(self, peer: NodeName) -> int:
        return int(self.__raftNextIndex[self.peers[peer]])

    def match_index(self, peer: NodeName) -> int:
        return int(self.__raftMatchIndex.get(self.peers[peer], 0)) if self.is_leader() else 0

    def is_connected(self, peer: NodeName) -> bool:
        return self.peers.get(peer) in self.__connectedNodes

    def due_s(self) -> float:
        if self.__raftCommitIndex > self.__raftLastApplied:
            return -inf
        return float(
            self.__newAppendEntriesTime if self.is_leader() else self.__raftElectionDeadline
        )

    def election_due_s(self) -> float:
        return float(self.__raftElectionDeadline)

    # ---- what the engine tells ----

    def set_connected(self, peer: NodeName, connected: bool) -> None:
        node = self.peers.setdefault(peer, _Peer(peer))
        (self.__connectedNodes.add if connected else self.__connectedNodes.discard)(node)

    def restore(self, snapshot: Snapshot) -> None:
        """The state is that of a snapshot, which the log contains."""
        self.__raftCommitIndex = self.__raftLastApplied = snapshot.index

    def append(self, command: bytes) -> int:
        """As leader: a new entry, sent with the next tick."""
        index = int(self.__raftLog[-1][1]) + 1
        self.__raftLog.add(COMMAND + command, index, self.__raftCurrentTerm)
        self.send_soon()
        return index

    def send_soon(self) -> None:
        """With the next tick, not only when the leader's next heartbeat is due."""
        self.__newAppendEntriesTime = -inf

    def handle_append(self, leader: NodeName, raft_term: int, fitting: LogMatch | None) -> None:
        """Hears a leader of this term or a newer one; with `fitting` also his entries."""
        message = {"type": "append_entries", "term": raft_term, "commit_index": self.commit_index()}
        if fitting is not None:
            message |= {
                "commit_index": fitting.commit_index,
                "prevLogIdx": fitting.previous[1],
                "prevLogTerm": fitting.previous[2],
                "entries": fitting.entries,
            }
        self.__onMessageReceived(self.peers[leader], message)

    def handle_ack(self, peer: NodeName, index: int) -> None:
        """The library would go back to `index`, though more is on its way (D5)."""
        node = self.peers[peer]
        following = self.__raftNextIndex[node]
        message = {"next_node_idx": index + 1, "reset": False, "success": True}
        self.__onMessageReceived(node, {"type": "next_node_idx"} | message)
        self.__raftNextIndex[node] = max(following, self.__raftMatchIndex[node] + 1)

    def set_last_response(self, peer: NodeName, at_s: float) -> None:
        """The peer has answered a message that was sent at `at_s` (D6)."""
        self.__lastResponseTime[self.peers[peer]] = at_s

    def rewind(self, peer: NodeName, next_index: int) -> None:
        """Goes on with this entry; what the peer has acknowledged, it has."""
        node = self.peers[peer]
        self.__raftNextIndex[node] = max(next_index, self.__raftMatchIndex[node] + 1)
        self.send_soon()

    def reset_match_index(self, peer: NodeName) -> None:
        """What a learner has acknowledged may have come from the node that had its name before."""
        self.__raftMatchIndex[self.peers[peer]] = 0

    def handle_vote_request(
        self, candidate: NodeName, raft_term: int, last: tuple[int, int]
    ) -> None:
        message = {"term": raft_term, "last_log_term": last[0], "last_log_index": last[1]}
        self.__onMessageReceived(self.peers[candidate], {"type": "request_vote"} | message)

    def handle_vote(self, peer: NodeName) -> None:
        """One more member has voted for this candidate."""
        message = {"type": "response_vote", "term": self.__raftCurrentTerm}
        self.__onMessageReceived(self.peers[peer], message)

    def step_down(self, raft_term: int) -> None:
        """Somewhere there is a newer term: whoever led in an older one does so no more (D9)."""
        self.__setCurrentTerm(raft_term, None)
        self.__setState(library._RAFT_STATE.FOLLOWER)
        self.__raftLeader = None
        self.reset_election_timer()

    def reset_election_timer(self) -> None:
        self.__transferInProgress = False
        self.__raftElectionDeadline = _now_s() + self.__generateRaftTimeout()

    def delay_election(self, delay_s: float) -> None:
        self.__raftElectionDeadline += delay_s

    def expire_election_timer(self) -> None:
        """No patience is left."""
        self.__raftElectionDeadline = min(self.__raftElectionDeadline, _now_s())

    def campaign(self) -> None:
        """An election with the next tick."""
        self.__raftElectionDeadline = -inf

    def tick(self) -> None:
        now_s = _now_s()
        worked_s, seconds = now_s - self.__startTime, self.__numOneSecondDumps  # type: ignore[has-type]
        if worked_s > seconds:
            self.__numOneSecondDumps = int(worked_s)  # Seconds that were slept through are over.
        if self.is_leader():
            self.conf.leaderFallbackTimeout = self._replicator.backoff.timeout_s()
            if now_s >= self.__newAppendEntriesTime:
                self.__newAppendEntriesTime = -inf  # The library waits until the moment has PASSED.
        elif (
            worked_s <= seconds
            and now_s <= self.__raftElectionDeadline
            and self.__raftCommitIndex == self.__raftLastApplied
        ):
            return  # The library would look at everything, and do nothing.
        self._onTick(0.0)

    # ---- replaced ----

    def __generateRaftTimeout(self) -> float:  # noqa: N802
        shortest, longest = self.conf.raftMinTimeout, self.conf.raftMaxTimeout
        drawn_s = float(shortest + (longest - shortest) * self._rng.fraction())
        return drawn_s + self._replicator.backoff.extra_s

    def __setState(self, state: int) -> None:  # noqa: N802
        led = self.is_leader()
        self.elections += state == library._RAFT_STATE.CANDIDATE
        super().__setState(state)
        if led and not self.is_leader():
            self.reset_election_timer()  # Its own patience has not been drawn for long.

    def __onBecomeLeader(self) -> None:  # noqa: N802
        no_op = LogIndex(self.__raftLog[-1][1] + 1)
        self._replicator.on_become_leader((no_op, self.__raftCurrentTerm))
        super().__onBecomeLeader()

    def __getEntries(  # noqa: N802
        self, first: int | None, count: int | None = None, size: int | None = None
    ) -> list[LogEntry]:
        """With a size limit the library would copy the whole rest of the log first."""
        entries = super().__getEntries(first, count if size is None else BATCH_ENTRIES, size)
        return list(entries)

    def __sendNextNodeIdx(self, *_: Any, **__: Any) -> None:  # noqa: N802
        """The engine answers: only it knows what was proven (D5, D6)."""

    def __sendAppendEntries(self) -> None:  # noqa: N802
        """The library sends all it has, at once, and cannot send our snapshots: followers that have
        enough to do, or nothing, or that need a snapshot, are shown to it as disconnected."""
        linked: set[_Peer] = self.__connectedNodes  # type: ignore[has-type]
        connected = [peer for peer in self._replicator.membership.others if self.is_connected(peer)]
        last, takes_entries = self.__raftLog[-1][1], self._replicator.can_send_entries
        shown = [
            peer for peer in connected if self.next_index(peer) <= last and takes_entries(peer)
        ]
        if shown:
            self.__connectedNodes = {self.peers[peer] for peer in shown}
            try:
                super().__sendAppendEntries()
            finally:
                self.__connectedNodes = linked
        else:
            self.__newAppendEntriesTime = _now_s() + self.conf.appendEntriesPeriod
        self._told_commit = self.__raftCommitIndex
        for peer in connected:
            if peer not in shown:
                self._replicator.send_heartbeat(peer)

    def pause_peer(self, peer: NodeName) -> None:
        """While the library sends: enough for this one."""
        self.__connectedNodes.discard(self.peers[peer])

    def __applyLogEntries(self) -> bool:  # noqa: N802
        """Hands out committed entries instead of calling anything (D8). True: tell the
        followers."""
        count = min(self.__raftCommitIndex - self.__raftLastApplied, COMMITTED_PER_STEP)
        if count > 0:
            entries = self.__getEntries(self.__raftLastApplied + 1, count)
            if not entries:
                raise BrokenInvariant(f"entry {self.__raftLastApplied + 1} is committed and gone")
            for stored, index, raft_term in entries:
                command = stored[1:] if stored[:1] == COMMAND else b""
                self.committed.append(Entry(LogIndex(index), raft_term, command))
                self.__raftLastApplied = index
        return bool(self.__raftCommitIndex != self._told_commit)

    def __deleteEntriesFrom(self, index: int) -> None:  # noqa: N802
        if index <= max(self.__raftCommitIndex, self.__raftLastApplied):
            raise BrokenInvariant(
                f"the library would drop entry {index}, but {self.__raftCommitIndex} is committed"
            )
        super().__deleteEntriesFrom(index)

    def _checkCommandsToApply(self) -> None:  # noqa: N802
        """Proposals come through `append`."""

    def __tryLogCompaction(self) -> None:  # noqa: N802
        """The node takes its snapshots itself (D11, D13)."""

    def __loadDumpFile(self, clearJournal: bool) -> None:  # noqa: N802, N803
        raise BrokenInvariant("the library tried to load a snapshot")

    def __doApplyCommand(self, command: bytes) -> None:  # noqa: N802
        raise BrokenInvariant("the library tried to apply a command")

    def __parseChangeClusterRequest(self, command: bytes) -> None:  # noqa: N802
        """Its membership changes are not safe, and pickled (D10, D16): there are none."""


@cache
def _installed(file: str) -> tuple[str, str]:
    return version("pysyncobj"), sha256(Path(file).read_bytes()).hexdigest()


def check_library(file: str, replacing: type, replaced: type) -> None:
    """Raises BrokenInvariant unless the library, whose syncobj.py is `file`, is this one."""
    found, digest = _installed(file)
    names = [name for name in vars(replacing) if name.startswith("_SyncObj__")]
    missing = [name for name in names if not hasattr(replaced, name)]
    if found != VERSION or digest != DIGEST or missing:
        raise BrokenInvariant(
            f"coord needs PySyncObj {VERSION} exactly as released, and found another one: "
            f"pip install --force-reinstall pysyncobj=={VERSION}",
            found=found,
            digest=digest,
        )


class SyncObjEngine(Stepper):
    """Implements `coord.engine.port.Engine`."""

    def __init__(
        self,
        *,
        name: NodeName,
        peers: Sequence[NodeName],
        clock: Clock,
        rng: RandomSource,
        disk: Disk,
        settings: EngineSettings,
        joins: bool = False,
    ) -> None:
        """`peers`: the other voters that founded the cluster; they count until the log names
        others. `joins`: this node came later, and the log will tell it everything."""
        check_library(library.__file__, SyncObj, library.SyncObj)
        super().__init__(name, [] if joins else [name, *peers], clock, disk, settings)
        self._rng = rng

    def _found(self, replicator: Replicator) -> SyncObj:
        return SyncObj(replicator, self._settings, self._rng)
