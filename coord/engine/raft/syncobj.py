"""The adapter for PySyncObj, and the only module that imports it.

`SyncObj` subclasses the library's class to implement `RaftCore`. It keeps the election, the timing
of appends and the commit rule, and disables or replaces the rest. `SyncObjEngine` is the complete
`coord.engine.interface.Engine` built on it. D-numbers refer to the defects listed in
docs/development/raft.md.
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
from coord.engine.interface import COMMIT_WAIT_SHARE, Contradiction, RaftEntry, RaftRole
from coord.engine.raft.replication import Replicator
from coord.engine.raft.stepper import Stepper, current
from coord.engine.raft.validation import CONTRADICTION_REMEDY, LogMatch
from coord.engine.settings import EngineSettings
from coord.engine.storage.journal import Journal
from coord.engine.storage.snapshot import StoredSnapshot
from coord.engine.stored_log import COMMAND, command_of
from coord.errors import BrokenInvariant
from coord.interfaces import Clock, Disk, RandomSource

VERSION = "0.3.17"
DIGEST = "e8bdf06797085d734df86e24ab4802fe87893dff77268565ec036f7ad4a1cfe4"
"""sha256 of the library's syncobj.py. Private methods are overridden here, so any other source
needs a new review and a run of all tests of this package."""

COMMITTED_PER_STEP = 2048
"""Applying this many takes about 40 ms. Later steps return the rest, with heartbeats between."""
_ROLES = tuple(RaftRole)
"""In the library's order."""

_library_clock: Callable[[], float] = library.monotonicTime
_library_journal: Callable[[Any], Any] = library.createJournal


def _now_s() -> float:
    clock = current.clock
    return clock.engine_s() if clock is not None else _library_clock()


def _journal(setting: Any) -> Any:
    return setting if isinstance(setting, Journal) else _library_journal(setting)


library.monotonicTime = _now_s
library.createJournal = _journal


class _Peer(int, Node):  # type: ignore[misc]
    """The library iterates over sets of nodes: a hash that is the same in every run keeps runs
    repeatable (D22). As an int, it is hashed and compared without a call of Python code."""

    def __new__(cls, name: str) -> "_Peer":
        return super().__new__(cls, int.from_bytes(sha256(name.encode()).digest()[:7], "big"))


class _Transport(Transport):  # type: ignore[misc]
    """The library's transport. It passes the library's message dicts to the replicator."""

    def __init__(self, send: Callable[[NodeName, dict[str, Any]], None]) -> None:
        super().__init__(None, None, [])
        self._send = send

    def send(self, node: Node, message: dict[str, Any]) -> bool:
        self._send(NodeName(node.id), message)
        return True


class _Stub:
    """Replaces the library's socket poller and its snapshot serializer (D3, D11, D13)."""

    def poll(self, _: float) -> None: ...

    def cancelTransmisstion(self, _: Node) -> None: ...  # noqa: N802


class SyncObj(library.SyncObj):  # type: ignore[misc]
    """Implements `RaftCore`, where its methods are documented.

    The class must have the same name as its base. Python mangles a private `__name` in both to
    `_SyncObj__name`, so a method defined here with two underscores overrides the library's, and an
    attribute read here with two underscores is the library's own.
    """

    def __init__(self, replicator: Replicator, settings: EngineSettings, rng: RandomSource) -> None:
        self._rng = rng
        self._replicator = replicator
        self.peers: dict[NodeName, _Peer] = {}
        self.committed: list[RaftEntry] = []
        self.elections = 0
        self._sent_commit = 0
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
            useFork=False,
        )
        super().__init__(
            _Peer(replicator.name),
            [],
            conf=conf,
            transport=_Transport(replicator.on_core_message),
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
        """The library counts `otherNodes` for majorities, and only sends to `readonlyNodes`."""
        self.peers |= {peer: _Peer(peer) for peer in new}
        self.__otherNodes = {self.peers[peer] for peer in voters}
        self.__readonlyNodes = {self.peers[peer] for peer in learners}
        for node in map(self.peers.__getitem__, new):
            self.__raftNextIndex[node] = self.__raftLog[-1][1] + 1
            self.__raftMatchIndex[node] = 0
            self.__lastResponseTime[node] = _now_s()

    # ---- RaftCore: state ----

    def role(self) -> RaftRole:
        return _ROLES[self.__raftState]

    def is_leader(self) -> bool:
        return bool(self.__raftState == library._RAFT_STATE.LEADER)

    def term(self) -> int:
        return int(self.__raftCurrentTerm)

    def leader(self) -> NodeName | None:
        return None if self.__raftLeader is None else NodeName(self.__raftLeader.id)

    def commit_index(self) -> int:
        return int(self.__raftCommitIndex)

    def applied_index(self) -> int:
        return int(self.__raftLastApplied)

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

    # ---- RaftCore: inputs ----

    def set_connected(self, peer: NodeName, connected: bool) -> None:
        node = self.peers.setdefault(peer, _Peer(peer))
        (self.__connectedNodes.add if connected else self.__connectedNodes.discard)(node)

    def restore(self, snapshot: StoredSnapshot) -> None:
        self.__raftCommitIndex = self.__raftLastApplied = snapshot.index

    def append(self, command: bytes) -> int:
        index = int(self.__raftLog[-1][1]) + 1
        self.__raftLog.add(COMMAND + command, index, self.__raftCurrentTerm)
        self.send_soon()
        return index

    def send_appends(self) -> None:
        self.__sendAppendEntries()

    def send_soon(self) -> None:
        self.__newAppendEntriesTime = -inf

    def handle_append(self, leader: NodeName, raft_term: int, match: LogMatch | None) -> None:
        """Without a match, the library gets its own commit index, so it commits nothing (D14)."""
        message = {"type": "append_entries", "term": raft_term, "commit_index": self.commit_index()}
        if match is not None:
            message |= {
                "commit_index": match.commit_index,
                "prevLogIdx": match.previous[1],
                "prevLogTerm": match.previous[2],
                "entries": match.entries,
            }
        self.__onMessageReceived(self.peers[leader], message)

    def handle_ack(self, peer: NodeName, index: int) -> None:
        """The library would move the next index back to `index` despite entries in flight (D5)."""
        node = self.peers[peer]
        next_index = self.__raftNextIndex[node]
        if index == self.__raftMatchIndex[node] < next_index:  # The reply to a heartbeat.
            self.__lastResponseTime[node] = _now_s()
            return
        message = {"next_node_idx": index + 1, "reset": False, "success": True}
        self.__onMessageReceived(node, {"type": "next_node_idx"} | message)
        self.__raftNextIndex[node] = max(next_index, self.__raftMatchIndex[node] + 1)

    def set_last_response(self, peer: NodeName, at_s: float) -> None:
        self.__lastResponseTime[self.peers[peer]] = at_s

    def rewind(self, peer: NodeName, next_index: int) -> None:
        node = self.peers[peer]
        self.__raftNextIndex[node] = max(next_index, self.__raftMatchIndex[node] + 1)
        self.send_soon()

    def set_next_index(self, peer: NodeName, next_index: int) -> None:
        self.__raftNextIndex[self.peers[peer]] = next_index

    def reset_match_index(self, peer: NodeName) -> None:
        self.__raftMatchIndex[self.peers[peer]] = 0

    def handle_vote_request(
        self, candidate: NodeName, raft_term: int, last: tuple[int, int]
    ) -> None:
        message = {"term": raft_term, "last_log_term": last[0], "last_log_index": last[1]}
        self.__onMessageReceived(self.peers[candidate], {"type": "request_vote"} | message)

    def handle_vote(self, peer: NodeName) -> None:
        message = {"type": "response_vote", "term": self.__raftCurrentTerm}
        self.__onMessageReceived(self.peers[peer], message)

    def step_down(self, raft_term: int) -> None:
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
        self.__raftElectionDeadline = min(self.__raftElectionDeadline, _now_s())

    def campaign(self) -> None:
        self.__raftElectionDeadline = -inf

    def tick(self) -> None:
        now_s = _now_s()
        uptime_s, seconds = now_s - self.__startTime, self.__numOneSecondDumps  # type: ignore[has-type]
        if uptime_s > seconds:
            self.__numOneSecondDumps = int(uptime_s)  # Skip the seconds that were slept through.
        if self.is_leader():
            self.conf.leaderFallbackTimeout = self._replicator.step_down_after_s()
            if now_s >= self.__newAppendEntriesTime:
                self.__newAppendEntriesTime = -inf  # The library sends only after the deadline.
        elif uptime_s <= seconds and now_s <= self.__raftElectionDeadline:
            self.__applyLogEntries()
            return  # Nothing else is due, so skip the library's tick.
        self._onTick(0.0)

    # ---- overrides of the library's methods ----

    def __generateRaftTimeout(self) -> float:  # noqa: N802
        shortest, longest = self.conf.raftMinTimeout, self.conf.raftMaxTimeout
        drawn_s = float(shortest + (longest - shortest) * self._rng.fraction())
        return drawn_s + self._replicator.backoff.extra_s

    def __setState(self, state: int) -> None:  # noqa: N802
        led = self.is_leader()
        self.elections += state == library._RAFT_STATE.CANDIDATE
        super().__setState(state)
        if led and not self.is_leader():
            self.reset_election_timer()  # A leader's timer expired long ago.

    def __onBecomeLeader(self) -> None:  # noqa: N802
        no_op = LogIndex(self.__raftLog[-1][1] + 1)
        self._replicator.on_become_leader((no_op, self.__raftCurrentTerm))
        super().__onBecomeLeader()

    def __sendNextNodeIdx(self, *_: Any, **__: Any) -> None:  # noqa: N802
        """The replicator replies instead: only it knows how far the logs match (D5, D6)."""

    def __sendAppendEntries(self) -> None:  # noqa: N802
        """The library sends everything at once, splits large entries wrongly (D7), and cannot send
        coord's snapshots."""
        self.__newAppendEntriesTime = _now_s() + self.conf.appendEntriesPeriod
        self._sent_commit = self.__raftCommitIndex
        self._replicator.send_to_followers()
        if self._replicator.deferral.peers:
            self._send_after_wait()

    def _send_after_wait(self) -> None:
        latest_s = _now_s() + self.conf.appendEntriesPeriod / COMMIT_WAIT_SHARE
        self.__newAppendEntriesTime = min(self.__newAppendEntriesTime, latest_s)

    def __applyLogEntries(self) -> bool:  # noqa: N802
        """Collects committed entries instead of running callbacks (D8). True: the followers must be
        sent the new commit index now."""
        count = min(self.__raftCommitIndex - self.__raftLastApplied, COMMITTED_PER_STEP)
        if count > 0:
            entries = self.__getEntries(self.__raftLastApplied + 1, count)
            if not entries:
                raise BrokenInvariant(
                    f"entry {self.__raftLastApplied + 1} is committed but missing from the log"
                )
            for stored, index, raft_term in entries:
                self.committed.append(RaftEntry(LogIndex(index), raft_term, command_of(stored)))
                self.__raftLastApplied = index
        if self.__raftCommitIndex == self._sent_commit:
            return False
        if not self._replicator.expects_proposal:
            return True
        self._sent_commit = self.__raftCommitIndex
        if self._replicator.deferral.peers and _now_s() < self.__newAppendEntriesTime:
            self.__newAppendEntriesTime = inf  # That was the time allowed for this commit.
        self._send_after_wait()
        return False

    def __deleteEntriesFrom(self, index: int) -> None:  # noqa: N802
        if index <= max(self.__raftCommitIndex, self.__raftLastApplied):
            raise Contradiction(
                f"PySyncObj tried to truncate the log from entry {index}, but the entries up to "
                f"{self.__raftCommitIndex} are committed. {CONTRADICTION_REMEDY}"
            )
        super().__deleteEntriesFrom(index)

    def _checkCommandsToApply(self) -> None:  # noqa: N802
        """Disabled: proposals arrive through `append`, and are never forwarded (D19)."""

    def __tryLogCompaction(self) -> None:  # noqa: N802
        """Disabled: the node takes its own snapshots (D11, D13)."""

    def __loadDumpFile(self, clearJournal: bool) -> None:  # noqa: N802, N803
        raise BrokenInvariant("PySyncObj tried to load a snapshot")

    def __doApplyCommand(self, command: bytes) -> None:  # noqa: N802
        raise BrokenInvariant("PySyncObj tried to apply a command")

    def __parseChangeClusterRequest(self, command: bytes) -> None:  # noqa: N802
        """Disabled: the library's membership changes are unsafe and pickled (D10, D16)."""


@cache
def _installed(file: str) -> tuple[str, str]:
    return version("pysyncobj"), sha256(Path(file).read_bytes()).hexdigest()


def check_library(file: str, subclass: type, base: type) -> None:
    """Raises BrokenInvariant unless the installed library is exactly the tested one.

    `file` is the path of its syncobj.py. Every private method of `subclass` must exist in `base`.
    """
    found, digest = _installed(file)
    names = [name for name in vars(subclass) if name.startswith("_SyncObj__")]
    missing = [name for name in names if not hasattr(base, name)]
    if found != VERSION or digest != DIGEST or missing:
        raise BrokenInvariant(
            f"coord needs PySyncObj {VERSION} exactly as released, but another version is "
            f"installed: pip install --force-reinstall pysyncobj=={VERSION}",
            found=found,
            digest=digest,
        )


class SyncObjEngine(Stepper):
    """Implements `coord.engine.interface.Engine`."""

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
        """`peers`: the other initial voters, used until the log has a configuration. `joins`: this
        node joins a running cluster and learns the configuration from the log."""
        check_library(library.__file__, SyncObj, library.SyncObj)
        super().__init__(name, [] if joins else [name, *peers], clock, disk, settings)
        self._rng = rng

    def _create_core(self, replicator: Replicator) -> SyncObj:
        return SyncObj(replicator, self._settings, self._rng)
