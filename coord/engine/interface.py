"""The interface between the node and its consensus engine.

    propose / receive / connected / disconnected      inputs, queued for the next step
    ready = engine.step()                             processes everything that was queued
    send(ready.early)                                 a leader's entries, while it writes them
    engine.sync()                                     puts entries, term and vote on disk
    send(ready.outbox)                                only now may any other message be sent
    apply(ready.committed)                            and then clients may be answered

`sync` may run in another thread while more input is queued; the next `step` must wait for it, and
`poll_sync` is called meanwhile. After any exception from `step` or `sync` the process must stop,
without using the rest of `ready`.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum, IntEnum
from math import inf
from typing import NamedTuple, Protocol

from coord.core.ids import LogIndex, NodeName
from coord.core.nodes import Roster
from coord.errors import BrokenInvariant, StorageError
from coord.store.v1 import peer_pb2

STALLED_MS = 1000
"""A node whose sync has run for this long counts as stalled."""
COMMIT_WAIT_SHARE = 5
"""A commit index waits for an expected proposal for the append period divided by this."""


class RolledBack(StorageError):
    """The leader has an acknowledgement from this node, up to the fact `acked`, that its disk
    lacks."""


class Contradiction(BrokenInvariant):
    """A leader contradicts what this node knows to be decided. This node's data may be the only
    correct copy."""


class RaftRole(Enum):
    FOLLOWER = "follower"
    CANDIDATE = "candidate"
    LEADER = "leader"


class DiskGrade(IntEnum):
    """How well a node's disk suits a leader, best first. The numbers are sent to peers."""

    HEALTHY = 0
    LOW = 1
    """Low on space or inodes. Its node still renews leases in time."""
    RECENTLY_SLOW = 2
    SLOW = 3
    FULL = 4
    """Its node is about to stop."""


@dataclass(frozen=True, slots=True)
class RaftEntry:
    """A log entry. `command` is empty for the engine's own no-ops."""

    index: LogIndex
    raft_term: int
    command: bytes


@dataclass(frozen=True, slots=True)
class LogTail:
    """The end of a node's log. Its entries may or may not be committed."""

    entries: Sequence[RaftEntry]
    last_raft_term: int
    """Of the log's last entry, even if `entries` is empty."""


@dataclass(frozen=True, slots=True)
class StateSnapshot:
    """The state after entry `index`, in the node's encoding, which is opaque to the engine."""

    index: LogIndex
    raft_term: int
    payload: bytes


@dataclass(slots=True)
class Ready:
    """What one step produced. Order of use: early, sync, outbox, install, committed."""

    early: list[tuple[NodeName, peer_pb2.Raft]] = field(default_factory=list)
    """Messages that may be sent before `sync`. Empty unless `must_sync`."""
    outbox: list[tuple[NodeName, peer_pb2.Raft]] = field(default_factory=list)
    placed: list[tuple[int, LogIndex, int]] = field(default_factory=list)
    """(proposal number, index, raft term) of this node's proposals that entered its log."""
    dropped: list[int] = field(default_factory=list)
    """Proposals that certainly never entered a log, for example because this node is a follower."""
    appended: list[tuple[LogIndex, int]] = field(default_factory=list)
    """(index, raft term) of entries that reached this node's log in this step."""
    install: StateSnapshot | None = None
    """The leader sent a snapshot: replace the state by it, then apply `committed`."""
    committed: list[RaftEntry] = field(default_factory=list)
    """In order and without gaps: each index at most once in the lifetime of the process."""
    must_sync: bool = False
    """`sync()` has something to write; else it may be skipped."""


@dataclass(frozen=True, slots=True)
class PeerStatus:
    name: NodeName
    connected: bool
    match_index: LogIndex = LogIndex(0)
    """On the leader: the peer has all entries up to this index on disk."""
    last_contact_s: float = 0.0
    """On the leader: the `engine_s` send time of the newest message that the peer replied to."""


class LeadershipCheck(NamedTuple):
    """A point in a leader's term. Only replies to later messages confirm that it still led then."""

    raft_term: int
    sequences: Mapping[NodeName, int]
    """The last message that each peer had been sent."""


class LeaderStatus(NamedTuple):
    """This node's view of who the leader is. It may be stale, so it never grants authority."""

    is_leader: bool
    leader: NodeName | None
    raft_term: int
    noop_index: LogIndex
    """See `EngineStatus.noop_index`."""
    in_contact: bool = False
    """This node leads, or has recently heard from `leader`. A follower keeps the name of a lost
    leader until an election starts, which it never does without a majority."""
    lost_s: float = inf
    """Without contact: since when, on the engine's clock."""


@dataclass(frozen=True, slots=True)
class EngineStatus:
    role: RaftRole
    leader: NodeName | None
    """The leader in this node's view. It may be stale, so it never grants authority."""
    raft_term: int
    last_index: LogIndex
    commit_index: LogIndex
    first_index: LogIndex
    """Oldest entry still in the log."""
    noop_index: LogIndex = LogIndex(0)
    """On the leader: the index of the no-op entry that began its term. Once that is applied, so is
    everything committed in earlier terms."""
    quorum: bool = False
    """This node is a leader with recent replies from a majority, or follows a live leader."""
    peers: tuple[PeerStatus, ...] = ()
    elections: int = 0
    """Elections that this node has started since its process started."""
    election_backoff_ms: int = 0
    """How much this node has lengthened its election timeouts because nodes are slow."""
    journal_bytes: int = 0
    sync_ms: float = 0.0
    """How long the last sync of the journal took."""
    abstaining: bool = False
    """This node has lost acknowledged entries, and no leader has refilled its log yet."""
    start_index: LogIndex = LogIndex(0)
    """The last index when this engine started; 0 if it abstained then."""
    disk: DiskGrade = DiskGrade.HEALTHY
    sync_running_ms: int = 0
    """How long the unfinished sync of the journal has taken; 0 if there is none."""
    awaited_disks: tuple[NodeName, ...] = ()
    """The nodes for whose slow disks commits wait, while a majority answers. The node adds this
    field and the next; the engine does not know them."""
    knows_primaries: bool = False
    """Whether there are `awaited_disks`, and this node lacks no applied change of owners."""

    @property
    def stalled(self) -> bool:
        """The node waits for its disk and applies nothing, even if the others commit."""
        return self.sync_running_ms >= STALLED_MS

    @property
    def hears_majority(self) -> bool:
        """Whether a majority answers, even while slow disks prevent an election."""
        return self.quorum or bool(self.awaited_disks)

    @property
    def is_current(self) -> bool:
        """Whether the node applies what a majority commits, or waits for disks with it."""
        return self.knows_primaries or (self.quorum and not self.stalled)


class Engine(Protocol):
    """A replicated log. Not thread-safe, except that `sync` may run in one other thread."""

    def start(self) -> StateSnapshot | None:
        """Reads the disk. Returns the newest snapshot, which the node must load before the first
        step. Later entries arrive in `committed` once the cluster confirms them."""
        ...

    def propose(self, command: bytes) -> int:
        """Queues a command and returns its proposal number; the next step appends or drops it.

        Raises TooMuch if the queue is full or the command too large. For a membership change it
        raises Conflict if the change is invalid, and Unavailable if it is not possible yet.
        """
        ...

    def receive(self, peer: NodeName, message: peer_pb2.Raft) -> peer_pb2.Raft | None:
        """Queues a peer's message. Raft heartbeats that change nothing, and their replies, are most
        of the traffic and need no step: their reply is returned and may be sent at once."""
        ...

    @property
    def has_input(self) -> bool:
        """Input is queued, so a step is needed."""
        ...

    def connected(self, peer: NodeName) -> None: ...

    def disconnected(self, peer: NodeName) -> None: ...

    def step(self, *, expects_proposal: bool = False) -> Ready:
        """`expects_proposal`: what this step commits will soon be followed by another entry, which
        can take the commit index to the followers."""
        ...

    def is_idle(self) -> bool:
        """Whether the engine is in contact with a majority, and has nothing to do but keep it."""
        ...

    def tick(self) -> list[tuple[NodeName, peer_pb2.Raft]] | None:
        """Replaces a step that would at most send a leader's empty appends, and returns those.
        None: a step is needed. Steps must still run about once a second."""
        ...

    def sync(self) -> None: ...

    @property
    def poll_ms(self) -> int: ...

    def poll_sync(self) -> list[tuple[NodeName, peer_pb2.Raft]]:
        """Call it every `poll_ms` until `sync` returns, in the thread that steps. Returns messages
        to send at once: a leader with a slow disk hands over."""
        ...

    @property
    def low_on_space(self) -> bool: ...

    def observe_report(self, peer: NodeName, report: peer_pb2.NodeReport) -> None:
        """Learns about the peer's disk. Followers exchange no Raft messages."""
        ...

    def due_s(self) -> float:
        """`engine_s` at which the next step or tick is needed even if nothing happens."""
        ...

    def check_leadership(self) -> LeadershipCheck:
        """For a leader: has the next step send appends, whose replies decide `confirmed_index`."""
        ...

    def confirmed_index(self, check: LeadershipCheck) -> LogIndex | None:
        """The end of the log, which has everything that any leader had committed before the check.
        None until a majority has shown that, and after this node has stepped down."""
        ...

    def limit_backoff(self, lease_ms: int | None) -> None:
        """Limits the election backoff so that an election ends before the shortest lease expires.
        None: there is no lease."""
        ...

    def leadership(self) -> LeaderStatus:
        """The part of `status` that every step needs, at a tenth of the cost. Only steps change
        it."""
        ...

    def status(self) -> EngineStatus: ...

    @property
    def roster(self) -> tuple[Roster, LogIndex]:
        """The newest configuration in the log, committed or not, and its index."""
        ...

    def log_tail(self, after: LogIndex) -> LogTail:
        """The entries after this index that are still in the log."""
        ...

    def transfer_leadership(self, to: NodeName | None = None) -> bool:
        """Transfers leadership to a peer (if `to` is None, the one with the best disk). Proposals
        are dropped during the transfer. False: no peer can take over."""
        ...

    def save(self, snapshot: StateSnapshot) -> None:
        """Writes a snapshot, durably. May run in another thread than `step` and `sync`."""
        ...

    def compact(self, index: LogIndex) -> None:
        """Discards the entries that the saved snapshot at `index` covers, except for a tail that is
        kept for slow followers."""
        ...

    def close(self) -> None: ...


def majority(voters: Sequence[object]) -> int:
    """How many of these voters must agree: 2 of 3, 3 of 5."""
    return len(voters) // 2 + 1
