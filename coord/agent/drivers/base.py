"""The interface between the supervisor and one kind of program.

The supervisor decides on role changes: promote, demote, follow a primary. A `Driver` applies them,
by running the hooks of agent.toml or by reconfiguring a database. A driver must start every process
that works under the lease through the guardian (`GuardianClient.call`), so that it is killed before
the lease expires.
"""

import asyncio
from abc import abstractmethod
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Protocol

from coord.agent.drivers.examination import Examination
from coord.agent.drivers.findings import Finding
from coord.agent.drivers.leaving import LeavingStandby
from coord.agent.drivers.ports import why_cannot_listen
from coord.agent.drivers.settings import Database
from coord.agent.failsafe import FailsafeState
from coord.agent.supervisor.actions import RoleChange
from coord.client.session import LeaseTracker
from coord.core.replication import Replication
from coord.core.warnings import StatusWarning
from coord.errors import OutcomeUnknown, Unavailable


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


@contextmanager
def retried() -> Iterator[None]:
    """Keeps a coordinator or server that does not answer from using up the restart budget."""
    try:
        yield
    except (Unavailable, OutcomeUnknown) as error:
        raise RetryLater(error.message) from None


class DatabaseDriver(Driver):
    """A driver for a database, which can also query its server.

    `prepare` without a term must not depend on the coordinator if there is data: the server starts
    read-only then. It may be called before the member has joined its group.
    """

    on_restart: Callable[[str], None] | None = None
    """Set by the agent."""
    not_serving: str = ""
    """Why the server cannot commit under its term, although it is not at fault."""
    on_change: Callable[[], None] | None = None
    """Set by the agent. Call it when `not_serving` has changed."""
    lease_tracker: LeaseTracker | None = None
    """The member's lease state. Set by the agent."""
    leaving: LeavingStandby | None = None
    """Set by a driver whose commits can wait for standbys."""
    quorum_commit: bool = False
    """Commits wait for some of the synchronous standbys, whichever answer first."""
    _overdue: frozenset[tuple[int, str]] = frozenset()
    """The transactions that outlasted the last `prepare_move`."""
    _port_problem: str = ""
    """Why the last `_require_port` failed."""

    @abstractmethod
    async def check(self) -> str:
        """Logs in on a new connection and runs a query. Returns the error, or an empty string. The
        agent applies the timeout; an exception is a failure."""

    @abstractmethod
    def replication(self) -> Replication | None:
        """As last read from the server; None: unknown. Must not block."""

    async def examine(self) -> Examination:
        """Reads the running server's settings, about once a second. An exception means unknown."""
        return Examination(pending=())

    def failover_quorum(self) -> int:
        """See the API's `Diagnostics`. 0 on a standby."""
        return 0

    def is_replaceable(self) -> bool:
        """Whether this is a primary whose successor would have every acknowledged commit, and could
        commit without it. Asks no server: positions prove nothing while sessions still commit."""
        return False

    def warnings(self) -> tuple[StatusWarning, ...]:
        """Problems for `coordctl status` that do not affect health. Must not block. Each change is
        sent to the nodes, so a text should not contain a counter or an age."""
        return ()

    async def startup_progress(self) -> object:
        """Polled until the checks first pass. Whenever the value changes, the start timeout begins
        again. None: unknown."""
        return None

    def start_faults(self) -> Iterable[Finding]:
        """What may have made the server exit during its start. Blocks, so it runs in a thread."""
        return ()

    async def _require_port(self, settings: Database) -> None:
        """For `prepare`, which is then repeated until the server can listen."""
        self._port_problem = await asyncio.to_thread(why_cannot_listen, settings)
        if self._port_problem:
            raise RetryLater(self._port_problem)

    async def prepare_move(self) -> None:
        """Shortens the primary's shutdown, before routers hold callers for a planned move. The move
        may still be abandoned. Cancelled when the nodes stop waiting, and must not raise."""

    async def close_sessions(self) -> None:
        """Closes each client's session as soon as it is outside a transaction, before a planned
        stop of a primary or a standby. Routers open no further ones by then. Cancelled when the
        group's time is up or the lease is at risk, and must not raise."""

    def use_failsafe(self, failsafe: FailsafeState) -> None:
        """Called once, before any other method."""

    def session(self) -> bytes | None:
        """The member's current session id."""
        return self.lease_tracker.session if self.lease_tracker else None

    def set_not_serving(self, reason: str) -> None:
        if reason != self.not_serving:
            self.not_serving = reason
            if self.on_change is not None:
                self.on_change()

    def request_restart(self, reason: str) -> None:
        """Asks the supervisor to restart the server, without using the restart budget."""
        if self.on_restart is not None:
            self.on_restart(reason)
