"""The events that applying a command can produce.

Events drive everything that is not replicated: responses, notifications to members, lease clocks,
metrics and logs. Their `repr` enters the state's digest, so class and field names cannot change.
"""

from dataclasses import dataclass
from typing import TypeAlias

from coord.core.ids import GroupName, Handle, LogIndex, SlotIndex, Term
from coord.core.nodes import Roster
from coord.core.state import Cause, Outcome, Session, Transition


@dataclass(frozen=True, slots=True)
class Answered:
    """The outcome of a request. Emitted again if the same request ID is applied again."""

    request_id: str
    outcome: Outcome


@dataclass(frozen=True, slots=True)
class Passed:
    """A `Barrier` with these tokens was applied."""

    tokens: tuple[int, ...]


@dataclass(frozen=True, slots=True)
class Opened:
    """A session was opened. Its first lease period starts here."""

    session: Session


@dataclass(frozen=True, slots=True)
class Renewed:
    """Heartbeat `sequences[i]` of `handles[i]` was recorded. Only these may be acknowledged."""

    index: LogIndex
    handles: tuple[Handle, ...]
    sequences: tuple[int, ...]
    not_renewed: tuple[Handle, ...]
    """Sessions in the batch that have ended or are refused."""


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
    """The owner is asked to release this slot."""

    owner: Handle
    group: GroupName
    slot: SlotIndex
    term: Term
    reason: str
    timeout_ms: int


@dataclass(frozen=True, slots=True)
class SlotsChanged:
    """The owner, term or release request of these slots changed."""

    group: GroupName
    slots: tuple[SlotIndex, ...]


@dataclass(frozen=True, slots=True)
class ServingChanged:
    """Whether an owner in this group serves has changed, or why it does not. Roles have not."""

    group: GroupName


@dataclass(frozen=True, slots=True)
class GroupChanged:
    """A group's settings, pause, drains or members changed, or the group was deleted."""

    group: GroupName


@dataclass(frozen=True, slots=True)
class FailsafeChanged:
    """The group's `Failsafe` record changed, and with it the roles of all its members."""

    group: GroupName


@dataclass(frozen=True, slots=True)
class Moved:
    """A transition was added to the history."""

    transition: Transition


@dataclass(frozen=True, slots=True)
class TakenOver:
    """The new owner serves, so the transition's total delay is known."""

    transition: Transition


@dataclass(frozen=True, slots=True)
class EvidenceAdded:
    """A member's report was added to an earlier transition of this group."""

    group: GroupName


@dataclass(frozen=True, slots=True)
class NodesChanged:
    """The cluster configuration or the feature level changed."""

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
    | ServingChanged
    | GroupChanged
    | FailsafeChanged
    | Moved
    | TakenOver
    | EvidenceAdded
    | NodesChanged
)
