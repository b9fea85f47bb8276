"""What the node needs of a consensus engine, whichever it is.

    propose / receive / connected / disconnected      inputs, noted down if they ask for a step
    ready = engine.step()                              runs everything that was noted
    send(ready.early)                                  a leader's entries, while they are written
    engine.sync()                                      ready's entries, term and vote on disk
    send(ready.outbox)                                 ONLY now may anything else leave
    apply(ready.committed)                             and then answers may go out

`sync` may run in another thread, while inputs go on being noted; the next `step` waits for it. Any
exception from `step` or `sync` means that the process must stop with nothing else of `ready` used.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field
from enum import Enum
from typing import NamedTuple, Protocol

from coord.core.ids import LogIndex, NodeName
from coord.store.v1 import peer_pb2


class RaftRole(Enum):
    FOLLOWER = "follower"
    CANDIDATE = "candidate"
    LEADER = "leader"


@dataclass(frozen=True, slots=True)
class Entry:
    """A committed log entry. `command` is empty for the engine's own no-ops."""

    index: LogIndex
    raft_term: int
    command: bytes


@dataclass(frozen=True, slots=True)
class StateSnapshot:
    """A snapshot of the node's state after entry `index`, as bytes that the node made."""

    index: LogIndex
    raft_term: int
    payload: bytes


@dataclass(slots=True)
class Ready:
    """What one step produced. Order of use: early, sync, outbox, install, committed."""

    early: list[tuple[NodeName, peer_pb2.Raft]] = field(default_factory=list)
    """What need not wait for this node's disk; only where `must_sync`."""
    outbox: list[tuple[NodeName, peer_pb2.Raft]] = field(default_factory=list)
    placed: list[tuple[int, LogIndex, int]] = field(default_factory=list)
    """(proposal number, index, raft term): where this node's proposals stand in its log."""
    dropped: list[int] = field(default_factory=list)
    """Proposals that certainly never entered a log (this node does not lead)."""
    appended: list[tuple[LogIndex, int]] = field(default_factory=list)
    """(index, raft term) of entries that reached this node's log in this step."""
    install: StateSnapshot | None = None
    """The leader sent a snapshot: replace the state by it, then apply `committed`."""
    committed: list[Entry] = field(default_factory=list)
    """In order, without gaps: each index exactly once in a process's life."""
    must_sync: bool = False
    """`sync()` has something to write; else it may be skipped."""


@dataclass(frozen=True, slots=True)
class PeerStatus:
    name: NodeName
    connected: bool
    match_index: LogIndex = LogIndex(0)
    """As known by a leader: the peer has all entries up to here, on disk."""
    answered_s: float = 0.0
    """Leader: `engine_s` at which the message was sent that the peer answered last."""


class Leadership(NamedTuple):
    """Who leads, as this node believes: a hint, never authority."""

    leads: bool
    """This node does."""
    leader: NodeName | None
    raft_term: int
    noop_index: LogIndex
    """See `EngineStatus.noop_index`."""


@dataclass(frozen=True, slots=True)
class EngineStatus:
    role: RaftRole
    leader: NodeName | None
    """Hint: who leads, as this node believes. Never authority."""
    raft_term: int
    last_index: LogIndex
    commit_index: LogIndex
    first_index: LogIndex
    """Oldest entry still in the log."""
    noop_index: LogIndex = LogIndex(0)
    """While leading: index of this leadership's own no-op. Once it is applied, everything that was
    committed before this leadership has been applied too."""
    quorum: bool = False
    """A leader with recent answers of a majority, or a follower that hears such a leader."""
    peers: tuple[PeerStatus, ...] = ()
    elections: int = 0
    """Elections that this node has started since its start."""
    election_backoff_ms: int = 0
    """By how much this node has lengthened its election timeouts, because nodes are slow."""
    journal_bytes: int = 0
    sync_ms: float = 0.0
    """How long the last fdatasync took."""


class Engine(Protocol):
    """A replicated log. Not thread-safe, except that `sync` may run in one other thread."""

    def start(self) -> StateSnapshot | None:
        """Reads the disk. Returns the newest snapshot, which the node must load before the first
        step; the entries behind it come as `committed` once the cluster confirms them."""
        ...

    def propose(self, command: bytes) -> int:
        """Asks for an entry; the next step says where it went. Returns the proposal's number.
        Raises TooMuch when the queue is full, the command too large, or the disk nearly full; for a
        list of nodes that may not follow the present one Conflict, or Unavailable: not yet."""
        ...

    def receive(self, peer: NodeName, message: peer_pb2.Raft) -> peer_pb2.Raft | None:
        """Most messages between nodes are heartbeats that change nothing, and their answers. Those
        need no step: the answer, if there is one, is returned and may leave at once."""
        ...

    @property
    def has_input(self) -> bool:
        """Something was noted, and asks for a step."""
        ...

    def connected(self, peer: NodeName) -> None: ...

    def disconnected(self, peer: NodeName) -> None: ...

    def step(self) -> Ready: ...

    def sync(self) -> None: ...

    def due_s(self) -> float:
        """`engine_s` at which the next step is needed even if nothing happens."""
        ...

    def fit_backoff(self, lease_ms: int | None) -> None:
        """Limits the election backoff to what the shortest lease in use outlasts. None: there is no
        lease."""
        ...

    def leadership(self) -> Leadership:
        """What every step must know of `status`, at a tenth of its cost. Changes only in steps."""
        ...

    def status(self) -> EngineStatus: ...

    def transfer_leadership(self, to: NodeName | None = None) -> bool:
        """Hands leadership to a peer (any, if `to` is None); no proposals are taken meanwhile.
        False: nobody can take it."""
        ...

    def save(self, image: StateSnapshot) -> None:
        """Writes a snapshot, durably. May run in another thread than `step` and `sync`."""
        ...

    def compact(self, index: LogIndex) -> None:
        """Forgets entries that the saved snapshot at `index` covers, but for a tail kept for slow
        followers."""
        ...

    def close(self) -> None: ...


def majority(voters: Sequence[object]) -> int:
    """How many of these voters must agree: 2 of 3, 3 of 5."""
    return len(voters) // 2 + 1
