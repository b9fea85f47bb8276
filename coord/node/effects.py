"""What one step of a node leads to, as lists for whoever drives it."""

from dataclasses import dataclass, field

from coord.core.events import Event
from coord.core.ids import LogIndex, NodeName, SessionId
from coord.core.state import State
from coord.errors import CoordError
from coord.store.v1 import peer_pb2


@dataclass(frozen=True, slots=True)
class Capture:
    """A picture of the state to be saved, by another thread if one likes."""

    index: LogIndex
    raft_term: int
    state: State


@dataclass(slots=True)
class Effects:
    """What one step led to. Use it in this order."""

    outbox: list[tuple[NodeName, peer_pb2.Envelope]] = field(default_factory=list)
    installed: bool = False
    """The state was replaced by a leader's snapshot: what happened in between is not in
    `events`."""
    events: list[Event] = field(default_factory=list)
    failed: list[tuple[str, CoordError]] = field(default_factory=list)
    """Requests that certainly changed nothing."""
    strangers: list[SessionId] = field(default_factory=list)
    """Sessions of this node's streams that the cluster does not know."""
    talk: list[tuple[NodeName, peer_pb2.Talk]] = field(default_factory=list)
    """Messages between nodes that are not the replica's business."""
    capture: Capture | None = None
    checkpoint: State | None = None
    """A copy of the state at a checkpoint, to be compared with the other nodes'."""
    sentences: list[str] = field(default_factory=list)
