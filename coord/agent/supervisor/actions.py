"""The actions that the supervisor returns and `ManagedMember` executes."""

from collections.abc import Callable
from dataclasses import dataclass
from enum import Enum
from typing import NamedTuple, TypeAlias

from coord.interfaces import MemberMs


class AgentGrant(NamedTuple):
    """A slot owned under a term."""

    slot: int
    term: int


class RoleChange(Enum):
    """A role change that a driver applies. The values are the hook names in agent.toml."""

    PROMOTE = "on_promote"
    DEMOTE = "on_demote"
    STANDBY = "on_standby"


@dataclass(frozen=True, slots=True)
class SetKillDeadline:
    """Have the guardian kill every process at this time on the member's clock, even if the agent is
    frozen. None clears the deadline."""

    at_ms: MemberMs | None


@dataclass(frozen=True, slots=True)
class Start:
    """Start the program, then call `started` and later `exited`."""

    grant: AgentGrant | None


@dataclass(frozen=True, slots=True)
class Stop:
    """Send the stop signal, and kill all of the program's processes after the stop timeout. Then
    call `exited`."""

    reason: str
    kill: bool = False
    """Kill them at once."""


@dataclass(frozen=True, slots=True)
class ChangeRole:
    """Have the driver apply a role change, then call `role_change_finished`."""

    change: RoleChange
    grant: AgentGrant | None


@dataclass(frozen=True, slots=True)
class Interrupt:
    """Cancel the role change in progress, which is obsolete, then call `role_change_finished`."""


@dataclass(frozen=True, slots=True)
class UpdateAddresses:
    """Add or remove the virtual IPs, as `Supervisor.holding` says. Call `addresses_removed` after a
    removal, and `addresses_checked` with each result."""


@dataclass(frozen=True, slots=True)
class Stopped:
    """No process works under the last grant any more, so the slot may move."""


@dataclass(frozen=True, slots=True)
class StepDown:
    """Release the slot to another member."""

    slot: int


@dataclass(frozen=True, slots=True)
class ReportHealth:
    """Report the member's health to the coordinator."""

    healthy: bool
    detail: str = ""


@dataclass(frozen=True, slots=True)
class WriteLog:
    """Write a message to the agent's log."""

    text: str
    is_error: bool = False


Action: TypeAlias = (
    SetKillDeadline
    | Start
    | Stop
    | ChangeRole
    | Interrupt
    | UpdateAddresses
    | Stopped
    | StepDown
    | ReportHealth
    | WriteLog
)
Apply: TypeAlias = Callable[[list[Action]], None]
"""Executes the actions that the supervisor has returned for an event."""
