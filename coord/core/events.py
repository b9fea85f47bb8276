"""The closed union of everything that applying a command may report.

Events drive whatever is not replicated: answers, pushes to members, lease clocks, metrics, logs.
"""

from dataclasses import dataclass
from typing import TypeAlias

from coord.core.ids import GroupName, Handle, LogIndex, SlotIndex, Term
from coord.core.nodes import Roster
from coord.core.state import Cause, Outcome, Session, Transition


@dataclass(frozen=True, slots=True)
class Answered:
    """A request has its outcome (told again when the same request id is applied again)."""

    request_id: str
    outcome: Outcome


@dataclass(frozen=True, slots=True)
class Passed:
    """These barrier tokens have been applied."""

    tokens: tuple[int, ...]


@dataclass(frozen=True, slots=True)
class Opened:
    """A session began; its first lease counts from here."""

    session: Session


@dataclass(frozen=True, slots=True)
class Renewed:
    """`handles[i]`'s heartbeat `sequences[i]` was noted. Only these may be acknowledged."""

    index: LogIndex
    handles: tuple[Handle, ...]
    sequences: tuple[int, ...]
    not_renewed: tuple[Handle, ...]
    """Handles that were not renewed: ended, or refused."""


@dataclass(frozen=True, slots=True)
class Ended:
    session: Session
    cause: Cause
    reason: str


@dataclass(frozen=True, slots=True)
class Refused:
    """The session's renewals are refused from now on."""

    session: Session


@dataclass(frozen=True, slots=True)
class ReleaseAsked:
    """This owner shall give this slot up."""

    owner: Handle
    group: GroupName
    slot: SlotIndex
    term: Term
    reason: str
    timeout_ms: int


@dataclass(frozen=True, slots=True)
class SlotsChanged:
    """Owners or terms of these slots are new."""

    group: GroupName
    slots: tuple[SlotIndex, ...]


@dataclass(frozen=True, slots=True)
class GroupChanged:
    """Spec, pause, drains or membership of a group changed, or it is gone."""

    group: GroupName


@dataclass(frozen=True, slots=True)
class Moved:
    """A transition, recorded in the history."""

    transition: Transition


@dataclass(frozen=True, slots=True)
class TakenOver:
    """The new owner confirmed; the transition's delay is now known in full."""

    transition: Transition


@dataclass(frozen=True, slots=True)
class NodesChanged:
    """The cluster consists of these nodes now."""

    roster: Roster


Event: TypeAlias = (
    Answered
    | Passed
    | Opened
    | Renewed
    | Ended
    | Refused
    | ReleaseAsked
    | SlotsChanged
    | GroupChanged
    | Moved
    | TakenOver
    | NodesChanged
)
