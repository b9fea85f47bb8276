"""What a program is told of its role, and how.

The supervisor knows turns: promote, demote, stand by. What they mean for a program is a `Driver`: the
hooks of agent.toml are one, a database is another. A role starts processes through the guardian
(`GuardianClient.call`) wherever they work under the lease, so that they end with it.
"""

from abc import abstractmethod
from collections.abc import Callable
from dataclasses import dataclass
from typing import Protocol

from coord.agent.actions import RoleChange
from coord.client.session import LeaseTracker
from coord.core.replication import Replication
from coord.errors import Unavailable


@dataclass(frozen=True, slots=True, kw_only=True)
class RoleContext:
    """Where the member stands at this moment."""

    group: str
    member: str
    role: str
    """"primary" or "standby"."""
    slot: int = 0
    term: int = 0
    """The fencing token; 0 on a standby."""
    primary: str = ""
    """The member that is primary, as far as is known; empty: nobody."""
    primary_address: str = ""

    def environment(self) -> dict[str, str]:
        """As the program and its hooks see it."""
        return {
            "COORD_GROUP": self.group,
            "COORD_MEMBER": self.member,
            "COORD_ROLE": self.role,
            "COORD_SLOT": str(self.slot),
            "COORD_TERM": str(self.term) if self.term else "",
            "COORD_PRIMARY": self.primary,
            "COORD_PRIMARY_ADDRESS": self.primary_address,
        }


class Driver(Protocol):
    """How one kind of program lives as a member. Methods raise CoordError to say that it failed."""

    role_changes: frozenset[RoleChange]
    """What `tell` shall be called for. Without DEMOTE, a program that was primary is ended."""
    role_specific_start: bool
    """`prepare` does something, and not the same for a primary and a standby."""
    trouble: str
    """Why this member cannot be primary now; empty: it can. Looked at once a heartbeat."""

    async def prepare(self, context: RoleContext) -> None:
        """Before each start of the program. May take long; the start timeout does not count it."""
        ...

    def resume(self, context: RoleContext) -> None:
        """In place of `prepare`: the program runs already, since before this agent. What it had
        been told of its role, it is not told again."""
        ...

    def command(self, context: RoleContext) -> tuple[str, ...]:
        """The program, with its arguments."""
        ...

    async def change_role(self, change: RoleChange, context: RoleContext) -> None:
        """Returns when the program works in its new role. Told again after each restart, and on a
        standby whenever another member has become primary. Cancelled when it no longer counts."""
        ...

    def cleanup_command(self, context: RoleContext) -> tuple[str, ...]:
        """What takes authority away if the agent cannot; empty: ending the program is enough."""
        ...

    async def progress(self) -> int | None:
        """How far the program's data is, in the group's units; asked about once a heartbeat."""
        ...


class RetryLater(Unavailable):
    """From `prepare` or `tell`: the program is not at fault, for example because no coordinator
    answers. The call is repeated after a short delay and uses none of the restart budget."""


class DatabaseDriver(Driver):
    """The role of a database, which can examine its server.

    `prepare` without a term must not depend on the coordinator if there is data: the server starts
    read-only then. It may be called before the member has joined its group.
    """

    on_restart: Callable[[str], None] | None = None
    """Set by the agent."""
    keeper: LeaseTracker | None = None
    """The member's; set by the agent."""

    @abstractmethod
    async def check(self) -> str:
        """Logs in on a new connection and runs a query. Returns what is wrong, or nothing. The
        agent applies the timeout; an exception is a failure."""

    @abstractmethod
    def replication(self) -> Replication | None:
        """As last read from the server; None: unknown. Must not block."""

    async def startup_progress(self) -> object:
        """Polled until the checks first pass. Whenever the value changes, the start timeout begins
        again. None: unknown."""
        return None

    def session(self) -> bytes | None:
        """The member's present session id."""
        return self.keeper.session if self.keeper else None

    def request_restart(self, why: str) -> None:
        """Has the server stopped, prepared and started, outside the restart budget."""
        if self.on_restart is not None:
            self.on_restart(why)
