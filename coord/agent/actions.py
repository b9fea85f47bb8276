"""What the supervisor (supervisor.py) asks its shell to do: a closed union."""

from dataclasses import dataclass
from enum import Enum
from typing import NamedTuple, TypeAlias


class Grant(NamedTuple):
    """A slot owned under a term."""

    slot: int
    term: int


class RoleChange(Enum):
    """What a role can be told."""

    PROMOTE = "on_promote"
    DEMOTE = "on_demote"
    STANDBY = "on_standby"


@dataclass(frozen=True, slots=True)
class SetKillDeadline:
    """Every process shall be dead at this instant of the member's clock; None: no longer. A process
    of its own sees to it, also when this one stands still."""

    at_ms: int | None


@dataclass(frozen=True, slots=True)
class Start:
    """Start the program; report `started` and `exited`."""

    grant: Grant | None


@dataclass(frozen=True, slots=True)
class Stop:
    """Ask the program to end, and kill it with all its processes after the stop timeout. Report
    `exited`."""

    why: str


@dataclass(frozen=True, slots=True)
class ChangeRole:
    """Tell the role its turn; report `told`."""

    change: RoleChange
    grant: Grant | None


@dataclass(frozen=True, slots=True)
class Interrupt:
    """The turn that is being told no longer counts: end it; report `told`."""


@dataclass(frozen=True, slots=True)
class Stopped:
    """Nothing works under the last tenure any more: the slot may move."""


@dataclass(frozen=True, slots=True)
class StepDown:
    """Give the slot up in favour of another member."""

    slot: int


@dataclass(frozen=True, slots=True)
class Report:
    """What the coordinator shall know of the member's health."""

    fit: bool
    detail: str = ""


@dataclass(frozen=True, slots=True)
class Log:
    """Something that people should read in the log."""

    text: str
    bad: bool = False


Action: TypeAlias = (
    SetKillDeadline | Start | Stop | ChangeRole | Interrupt | Stopped | StepDown | Report | Log
)
