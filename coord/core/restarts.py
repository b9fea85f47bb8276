"""Rolling restarts: the replicated record of one, and what members and nodes tell each other.

A restart is a scheduled operation, which the leader runs one step at a time. Its record is the only
state: what a step does to its member follows from the current phase. So a new leader continues it,
and nothing remains to be undone when it ends.
"""

from dataclasses import dataclass
from enum import IntEnum
from typing import Final

from coord.core.ids import MemberId, Term, WallMs
from coord.core.levels import FORCED_RESTART_LEVEL, field_since

RESTARTS_KEPT: Final = 5
"""Per group."""
MEMBERS_MAX: Final = 200
"""In one restart. Each change of phase writes all steps to the log."""


class RestartMethod(IntEnum):
    STANDBY = 0
    SWITCHOVER = 1
    """The member hands its slot to another one, and restarts as a standby."""
    IN_PLACE = 2
    """The member releases its slot, restarts, and gets the slot back."""


class RestartPhase(IntEnum):
    WAITING = 0
    """Until the group can do without the member."""
    MOVING = 1
    """Its slot is being handed over. If that stops its program, the program counts as restarted."""
    DRAINING = 2
    """Load balancers and commits stop depending on it."""
    RESTARTING = 3
    """Until its new program is ready."""
    REJOINING = 4
    """Until it serves, or replicates and is promotable."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RestartOptions:
    """What the operator asked for."""

    members: tuple[MemberId, ...] = ()
    """Empty: all live members."""
    pending: bool = False
    """Only those whose settings need a restart."""
    allow_downtime: bool = False
    immediate: bool = False
    """It was not scheduled for later."""
    force: bool = field_since(FORCED_RESTART_LEVEL, False)
    """Its switchover may lose what the successor lacks."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RestartStep:
    member: MemberId
    method: RestartMethod = RestartMethod.STANDBY
    downtime: str = ""
    """Why the group does not serve meanwhile. Empty: callers wait no longer than in a move."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Restart:
    """One rolling restart of a group, from its start on."""

    id: str
    """That of its scheduled operation."""
    actor: str = ""
    reason: str = ""
    at_ms: WallMs = WallMs(0)
    steps: tuple[RestartStep, ...] = ()
    promotable: int = 0
    """How many members were promotable at the start."""
    done: int = 0
    """The number of completed steps."""
    phase: RestartPhase = RestartPhase.WAITING
    term: Term = Term(0)
    """Of the slot that the step's member owned when the step began."""
    revision: int = 0
    """Counts the changes of this record."""
    changed_ms: WallMs = WallMs(0)
    """When the last of them was made."""
    outcome: str = ""
    """Empty while it runs."""
    succeeded: bool = False

    @property
    def step(self) -> RestartStep | None:
        """The current step."""
        return None if self.outcome or self.done >= len(self.steps) else self.steps[self.done]

    @property
    def step_id(self) -> str:
        return f"{self.id}/{self.at_ms}/{self.done}"

    @property
    def moving(self) -> bool:
        """Whether the step interrupts the primary. Other members that lose it keep their
        clients."""
        step = self.step
        begun = self.phase != RestartPhase.WAITING
        return step is not None and begun and step.method != RestartMethod.STANDBY

    @property
    def withdrawn(self) -> MemberId | None:
        """The standby that gets no slots and no clients, and for which commits should not wait."""
        step = self.step
        out = self.phase in (RestartPhase.DRAINING, RestartPhase.RESTARTING)
        return step.member if step and out and step.method != RestartMethod.IN_PLACE else None


@dataclass(frozen=True, slots=True, kw_only=True)
class RestartNotice:
    """The current step, as all members of the group get it with their roles."""

    step: str
    member: str
    withdrawn: bool = False
    """See `Restart.withdrawn`."""
    moving: bool = False
    """See `Restart.moving`."""
    due: bool = False
    """The member restarts its program now, or, if it owns a slot, when it releases that."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RestartStatus:
    """An agent's part of each heartbeat. Members without it cannot be restarted."""

    ready: bool = False
    """The program has passed its checks and has its role, or need not run."""
    runs_on_standby: bool = False
    needs_standby: bool = False
    """As primary, it commits nothing without a standby."""
    step: str = ""
    """The step that the agent knows of. The other fields are about that step."""
    stopped: bool = False
    """Its own step: the program that ran before it has been told to stop."""
    failure: str = ""
    """Its own step: why the agent has given up on the new program."""
    awaits_member: bool = False
    """A primary: its commits may still wait for the withdrawn standby."""


def describe_progress(restart: Restart) -> str:
    if (step := restart.step) is None:
        return restart.outcome or "checking that no restart is pending"
    activity = {
        RestartPhase.WAITING: "waiting to restart",
        RestartPhase.MOVING: "switching over from",
        RestartPhase.DRAINING: "draining",
        RestartPhase.RESTARTING: "restarting",
        RestartPhase.REJOINING: "waiting for the return of",
    }[restart.phase]
    return f"{activity} {step.member} ({restart.done + 1} of {len(restart.steps)})"


def describe_remainder(restart: Restart) -> str:
    """What a restart that ends early has done."""
    done = [step.member for step in restart.steps[: restart.done]]
    left = [step.member for step in restart.steps[restart.done :]]
    parts = [f"restarted: {', '.join(done) or 'none'}"]
    if left and restart.phase not in (RestartPhase.WAITING, RestartPhase.DRAINING):
        parts.append(f"not finished: {left.pop(0)}")
    return "; ".join([*parts, f"not restarted: {', '.join(left) or 'none'}"])
