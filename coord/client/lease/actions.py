"""What a `LeaseTracker` asks its runner to do."""

from dataclasses import dataclass
from typing import TypeAlias

from coord.client.failsafe.tracker import FailsafeAction


@dataclass(frozen=True, slots=True)
class SendHeartbeat:
    """Send a heartbeat now. Its time is already recorded, so a delay only shortens the lease."""

    session: bytes
    sequence: int
    taken: tuple[tuple[int, int], ...]
    """(slot, term) under which the member serves, until a heartbeat with it is acknowledged."""
    hedge: bool
    """Send it on a further path, because no node has replied in time."""


@dataclass(frozen=True, slots=True)
class Promote:
    """Start working under this term."""

    slot: int
    term: int


@dataclass(frozen=True, slots=True)
class Demote:
    """The term is no longer valid. Stop all work under it, then call `LeaseTracker.stopped`."""

    slot: int
    term: int
    why: str


@dataclass(frozen=True, slots=True)
class RefuseGrant:
    """A grant was released because of its low term. The slot's next grant may be no better."""

    slot: int
    why: str


@dataclass(frozen=True, slots=True)
class WarnAtRisk:
    """The lease will run out unless a heartbeat is acknowledged soon. Emitted once per episode."""

    left_ms: int


@dataclass(frozen=True, slots=True)
class SendReleased:
    session: bytes
    slot: int
    term: int
    stepping_down: bool


@dataclass(frozen=True, slots=True)
class SendClose:
    session: bytes


@dataclass(frozen=True, slots=True)
class Reopen:
    """Open a new session."""

    why: str


@dataclass(frozen=True, slots=True)
class LogWarning:
    """Write `text` to the log."""

    text: str


Action: TypeAlias = (
    SendHeartbeat
    | Promote
    | Demote
    | RefuseGrant
    | WarnAtRisk
    | SendReleased
    | SendClose
    | Reopen
    | LogWarning
    | FailsafeAction
)
