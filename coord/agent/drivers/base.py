"""What a program is told of its role, and how.

The supervisor knows turns: promote, demote, stand by. What they mean for a program is a `Role`: the
hooks of agent.toml are one, a database is another. A role starts processes through the guardian
(`Processes.call`) wherever they work under the lease, so that they end with it.
"""

import asyncio
import json
from abc import abstractmethod
from collections.abc import Callable
from dataclasses import dataclass
from typing import Protocol

from coord.agent.actions import Turn
from coord.agent.config.member import Hooks, Program
from coord.agent.process.guardian_client import Processes
from coord.client.session import LeaseKeeper
from coord.core.replication import Replication
from coord.errors import Unavailable

GOOD = ("exit code 0", "status 200", "status 201", "status 202", "status 204")
JSON = {"Content-Type": "application/json"}


@dataclass(frozen=True, slots=True, kw_only=True)
class Station:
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


class Role(Protocol):
    """How one kind of program lives as a member. Methods raise CoordError to say that it failed."""

    turns: frozenset[Turn]
    """What `tell` shall be called for. Without DEMOTE, a program that was primary is ended."""
    prepares: bool
    """`prepare` does something, and not the same for a primary and a standby."""
    trouble: str
    """Why this member cannot be primary now; empty: it can. Looked at once a heartbeat."""

    async def prepare(self, station: Station) -> None:
        """Before each start of the program. May take long; the start timeout does not count it."""
        ...

    def resume(self, station: Station) -> None:
        """In place of `prepare`: the program runs already, since before this agent. What it had
        been told of its role, it is not told again."""
        ...

    def command(self, station: Station) -> tuple[str, ...]:
        """The program, with its arguments."""
        ...

    async def tell(self, turn: Turn, station: Station) -> None:
        """Returns when the program works in its new role. Told again after each restart, and on a
        standby whenever another member has become primary. Cancelled when it no longer counts."""
        ...

    def will(self, station: Station) -> tuple[str, ...]:
        """What takes authority away if the agent cannot; empty: ending the program is enough."""
        ...

    async def progress(self) -> int | None:
        """How far the program's data is, in the group's units; asked about once a heartbeat."""
        ...


class RetryLater(Unavailable):
    """From `prepare` or `tell`: the program is not at fault, for example because no coordinator
    answers. The call is repeated after a short delay and uses none of the restart budget."""


class Driver(Role):
    """The role of a database, which can examine its server.

    `prepare` without a term must not depend on the coordinator if there is data: the server starts
    read-only then. It may be called before the member has joined its group.
    """

    on_restart: Callable[[str], None] | None = None
    """Set by the agent."""
    keeper: LeaseKeeper | None = None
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


class HookRole:
    """Any program, told by the commands or URLs of agent.toml."""

    prepares = False
    trouble = ""

    def __init__(self, program: Program, hooks: Hooks, processes: Processes) -> None:
        self._program = program
        self._timeout_ms = hooks.timeout_ms
        self._processes = processes
        self._hooks = {turn: hook for turn in Turn if (hook := getattr(hooks, turn.value))}
        self.turns = frozenset(self._hooks)

    async def prepare(self, station: Station) -> None:
        pass

    def resume(self, station: Station) -> None:
        pass

    def command(self, station: Station) -> tuple[str, ...]:
        return self._program.command

    async def tell(self, turn: Turn, station: Station) -> None:
        hook = self._hooks[turn]
        try:
            async with asyncio.timeout(self._timeout_ms / 1000):
                if "://" in hook[0]:
                    how = await _post(hook[0], station)
                else:
                    how = await self._processes.call(
                        hook, station.environment(), spared=turn != Turn.PROMOTE
                    )
        except TimeoutError:
            how = f"no end within {self._timeout_ms} ms; it was killed"
        if how not in GOOD:
            raise Unavailable(f"{' '.join(hook)}: {how}")

    def will(self, station: Station) -> tuple[str, ...]:
        hook = self._hooks.get(Turn.DEMOTE, ())
        return () if not hook or "://" in hook[0] else hook

    async def progress(self) -> int | None:
        return None


async def _post(url: str, station: Station) -> str:
    """Tells a URL where the member stands, in JSON with the environment's names."""
    import aiohttp  # A tenth of a second to load, for those who need it.

    try:
        async with (
            aiohttp.ClientSession() as http,
            http.post(url, data=json.dumps(station.environment()), headers=JSON) as answer,
        ):
            return f"status {answer.status}"
    except aiohttp.ClientError as error:
        return str(error) or type(error).__name__
