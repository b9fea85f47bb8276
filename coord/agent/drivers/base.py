"""The interface between the supervisor and one kind of program.

The supervisor decides on role changes: promote, demote, follow a primary. A `Driver` applies them,
by running the hooks of agent.toml or by reconfiguring a database. A driver must start every process
that works under the lease through the guardian (`GuardianClient.call`), so that it is killed before
the lease expires.
"""

from dataclasses import dataclass
from typing import Protocol

from coord.agent.supervisor.actions import RoleChange
from coord.errors import Unavailable


@dataclass(frozen=True, slots=True, kw_only=True)
class RoleContext:
    """The member's role and its group's primary, at the time of a driver call."""

    group: str
    member: str
    role: str
    """"primary" or "standby"."""
    slot: int = 0
    term: int = 0
    """The fencing token; 0 on a standby."""
    primary: str = ""
    """The primary as last reported by the coordinator; empty if there is none."""
    primary_address: str = ""

    def environment(self) -> dict[str, str]:
        """The environment variables for the program and its hooks."""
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
    """Starts one kind of program and changes its role. Methods raise CoordError on failure."""

    role_changes: frozenset[RoleChange]
    """The changes that `change_role` supports. Without DEMOTE, a former primary is stopped."""
    role_specific_start: bool
    """`prepare` does different work for a primary and a standby."""
    problem: str
    """Why this member cannot be primary now; empty if it can. Read once per heartbeat."""

    async def prepare(self, context: RoleContext) -> None:
        """Called before each start. May take long: the start timeout does not include it."""
        ...

    def resume(self, context: RoleContext) -> None:
        """Called instead of `prepare` if a previous agent has started the program. Role changes
        that have been applied are not repeated."""
        ...

    def command(self, context: RoleContext) -> tuple[str, ...]:
        """The program, with its arguments."""
        ...

    async def change_role(self, change: RoleChange, context: RoleContext) -> None:
        """Returns when the program works in its new role.

        Called again after each restart, and on a standby whenever the primary changes. Cancelled
        when the change becomes obsolete.
        """
        ...

    def cleanup_command(self, context: RoleContext) -> tuple[str, ...]:
        """The command that the guardian runs to demote the host if the agent cannot. Empty if
        stopping the program is enough."""
        ...

    async def progress(self) -> int | None:
        """The replication position, in the group's units. Polled about once per heartbeat."""
        ...


class RetryLater(Unavailable):
    """Raised by `prepare` or `change_role` if the program is not at fault, for example because no
    coordinator answers. The call is repeated after a short delay and uses none of the restart
    budget."""


class Refused(Unavailable):
    """Raised by `change_role` if the program has refused the change, or was certainly not
    reached. After any other failure, and after a cancellation, it may still apply the change."""
