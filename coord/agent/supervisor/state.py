"""The parts of a supervisor's state. `machine.py` has the numbered rules and changes the state.

Three records exist only for a time, so that nothing about them can be left over afterwards:

    record         from                           until
    RunAttempt     the action `Start`             the event `exited`
    Work           a grant's first kill deadline  nothing works under the grant any more
    PendingChange  the action `ChangeRole`        the event `role_change_finished`

Neither of the first two contains the other. A program that is restarted under one grant has several
attempts, and one that is promoted and demoted in place works under several grants.
"""

from dataclasses import asdict, dataclass, replace
from enum import Enum, auto
from typing import Any, Literal, NamedTuple, Self

from coord.agent.supervisor.actions import AgentGrant, RoleChange
from coord.interfaces import MemberMs


class JoinState(Enum):
    """Whether the coordinator has admitted this agent's member.

    WAITING <-> OFFLINE, and from either to JOINED
    """

    WAITING = auto()
    """Nothing is started, because another agent may be running this member."""
    OFFLINE = auto()
    """No coordinator answers. The program may start as a standby, but gets no role change."""
    JOINED = auto()
    """The member has had a session. This is final: if that is lost, the lease ends the work."""


class GroupView(NamedTuple):
    """What the coordinator last said about the owners of the group's slots."""

    primary: str = ""
    """The other member that owns slot 0; empty if there is none."""
    term: int = 0
    """The last known term of that slot, or 0. It is kept while the slot has no owner."""
    any_vacant: bool = True
    """A slot may be without an owner, which ends a backoff (rule 8)."""


class Phase(Enum):
    """The state of the program. `coord-agent status` shows the values.

    DOWN -> STARTING -> READY -> STOPPING -> DOWN; a stop or an exit skips the steps before it
    """

    DOWN = "down"
    """The program has no process, and no start is being prepared."""
    STARTING = "starting"
    """Failed checks of the program have no consequence yet; the start timeout applies instead."""
    READY = "ready"
    """Each check of the program has passed since the start. A promotion waits for this."""
    STOPPING = "stopping"
    """`Stop` was returned. Processes may go on working until `exited`."""


class LaunchState(Enum):
    """How the start of the program has gone. A stop does not change it.

    PREPARING -> SPAWNED <-> OVERDUE; INHERITED comes only from a handoff, and stays
    """

    PREPARING = auto()
    """No process is known yet. A driver may take hours to copy data, so no timeout applies."""
    SPAWNED = auto()
    """The process has been started."""
    OVERDUE = auto()
    """It has missed the start timeout during a pause (rule 6), and has not been ready since."""
    INHERITED = auto()
    """It was ready under the previous agent, so an exit is never a failed start."""


@dataclass(slots=True)
class RunAttempt:
    """One attempt to run the program, from its preparation to the exit of its last process."""

    prepared_for: AgentGrant | None
    """The active grant when it began or was taken over; None for a standby."""
    phase: Literal[Phase.STARTING, Phase.READY, Phase.STOPPING] = Phase.STARTING
    launch: LaunchState = LaunchState.PREPARING
    followed: str | None = None
    """The `GroupView.primary` for which on_standby last began, which may be empty. None if the hook
    is due whoever the primary is: at first, after a grant, for a new term, and for a retry."""
    unknown_promotion: bool = False
    """Whether a promotion has ended with an unknown outcome (rule 3). This is final: a later answer
    says nothing about the earlier request."""
    returns_at_once: bool = False
    """Whether it is being stopped for that reason alone, after stepping down."""

    @property
    def spawned(self) -> bool:
        return self.launch != LaunchState.PREPARING


class Stage(Enum):
    """How far the work under a grant has come. A release completes even if the lease is renewed.

                         not promoted      promoted
    the grant is kept    PENDING      <->  SERVING
                            |                 |
                            v                 v
    it is released       ENDING       <-   DEMOTING
    """

    PENDING = auto()
    """The program is being started, restarted or promoted."""
    SERVING = auto()
    """The driver has promoted the ready program, or it needs no promotion."""
    DEMOTING = auto()
    """The release has begun, and the promoted program has not been told to stop."""
    ENDING = auto()
    """The release has begun, and the program is stopping, is down, or was not promoted."""


class AddressState(Enum):
    """The state of the virtual IPs under a grant (rule 7).

    ABSENT -> ADDING <-> PRESENT, from either to REMOVING, and from there to ABSENT or ADDING
    """

    ABSENT = auto()
    """None is on this host. Only then can a release complete."""
    ADDING = auto()
    """They belong on this host, but have not been checked yet, or the last check has failed."""
    PRESENT = auto()
    """They belong on this host, and the last check has found them."""
    REMOVING = auto()
    """They do not belong on this host, but one may still be there."""


@dataclass(slots=True)
class Work:
    """Exists for as long as a process or a virtual IP may be in use under a grant (rules 1 and 5).
    That can be longer than the coordinator's grant lasts."""

    grant: AgentGrant
    kill_at_ms: MemberMs
    """The kill deadline that the guardian was last given."""
    stage: Stage = Stage.PENDING
    addresses: AddressState = AddressState.ABSENT
    """Always ABSENT for a member without virtual IPs."""
    address_fault: str = ""
    """Why the last check of the virtual IPs has failed. Empty unless they are ADDING."""

    @property
    def promoted(self) -> bool:
        return self.stage in (Stage.SERVING, Stage.DEMOTING)

    @property
    def releasing(self) -> bool:
        return self.stage in (Stage.DEMOTING, Stage.ENDING)

    @property
    def wants_addresses(self) -> bool:
        return self.addresses in (AddressState.ADDING, AddressState.PRESENT)

    def begin_release(self) -> None:
        self.stage = Stage.DEMOTING if self.promoted else Stage.ENDING

    def lose_promotion(self) -> None:
        """The program is stopping or has exited. The next one must be promoted again."""
        self.stage = Stage.ENDING if self.releasing else Stage.PENDING

    def set_addresses(self, addresses: AddressState, fault: str = "") -> None:
        self.addresses, self.address_fault = addresses, fault


@dataclass(slots=True)
class PendingChange:
    """The role change that the driver is applying. Until it ends, no other begins, no program is
    started and no grant is released."""

    kind: RoleChange
    interrupted: bool = False
    """`Interrupt` was returned. The driver may have finished just before, so even a success is
    ignored. A demotion is never interrupted."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SupervisorHandoff:
    """The supervisor's state, saved for the next agent.

    The field names are JSON keys that agents of different releases exchange: do not rename them.
    """

    working: AgentGrant | None
    """See `Supervisor.active_grant`."""
    began: bool
    """The program's process had been started."""
    ready: bool
    """The program was in `Phase.READY`."""
    serving: bool
    """The work was in `Stage.SERVING`."""
    undemoted: bool
    """on_demote has yet to run for the grant. No agent reads it, but 0.7.0 requires the key."""
    followed: str | None
    """See `RunAttempt.followed`. None while on_standby runs, so that the next agent repeats it."""
    failures: int
    """How much of the restart budget is used."""

    def to_json(self) -> dict[str, Any]:
        return asdict(self)

    @classmethod
    def from_json(cls, fields: dict[str, Any]) -> Self:
        working = fields["working"]
        return replace(cls(**fields), working=AgentGrant(*working) if working else None)
