"""The gateways and the agents as groups in failsafe mode, with one interface for both."""

import asyncio
import time
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager

from coord.api.v1 import types_pb2
from coord.errors import CoordError
from tools.chaos import agents, testbed
from tools.chaos.checker import ProgramRun
from tools.chaos.testbed import Testbed
from tools.harness.payments import GATEWAYS, LEASE_MS, TIMEOUT_S

LIMIT = "30s"
"""Longer than an outage here, and short enough to wait for after all successors have rebooted."""
POLL_S = 0.1
READY_S = 15


class FailsafeGroup(ABC):
    name: str
    members: Sequence[str]
    lease_s: float

    def __init__(self, bed: Testbed) -> None:
        self.testbed = bed

    @abstractmethod
    def runs(self) -> list[ProgramRun]:
        """The periods in which a member worked as primary, according to its own output."""

    @abstractmethod
    def killed(self, member: str) -> AbstractAsyncContextManager[None]: ...

    @abstractmethod
    async def pids_to_freeze(self, member: str) -> list[int]: ...

    def last_output_ns(self, run: ProgramRun) -> int:
        return max(other.to_ns for other in self.runs() if other[:3] == run[:3])

    async def primary(
        self, timeout_s: float, accept: Callable[[ProgramRun], bool] = lambda run: True
    ) -> ProgramRun | None:
        """Wait for new output from a primary."""
        since_ns = time.monotonic_ns()
        while time.monotonic_ns() - since_ns < timeout_s * 1e9:
            await asyncio.sleep(POLL_S)
            if found := [run for run in self.runs() if run.to_ns > since_ns and accept(run)]:
                return found[-1]
        return None

    async def turn_on(self) -> None:
        await self._coordctl("group", "set", self.name, "--failsafe", LIMIT)

    async def why_not_ready(self) -> str:
        """Wait until the group would survive an outage. Returns the reason if it does not."""
        until_s, reason = time.monotonic() + READY_S, "no node answers"
        while time.monotonic() < until_s:
            if (status := await self._status()) is not None:
                names = {entry.member for entry in status.successors}
                if status.survives_outage and names == set(self.members):
                    return ""
                reason = status.reason or f"its successors are {', '.join(sorted(names))}"
                if agents.CLONE in names:
                    await self._coordctl("member", "remove", self.name, agents.CLONE)
            await asyncio.sleep(POLL_S)
        return reason

    async def _status(self) -> types_pb2.FailsafeStatus | None:
        status = await self.testbed.cluster.status(await self.testbed.leader())
        groups = status.groups if status else ()
        return next((group.failsafe for group in groups if group.name == self.name), None)

    async def _coordctl(self, *arguments: str) -> None:
        if await self.testbed.coordctl(*arguments, f"--timeout={TIMEOUT_S}"):
            raise CoordError(f"coordctl {' '.join(arguments)} failed; see coordctl.log")


class Gateways(FailsafeGroup):
    name, members, lease_s = testbed.GROUP, GATEWAYS, LEASE_MS / 1000

    def runs(self) -> list[ProgramRun]:
        claims = self.testbed.claims()
        return [ProgramRun(member, *claim) for member in claims for claim in claims[member]]

    @asynccontextmanager
    async def killed(self, member: str) -> AsyncIterator[None]:
        await self.testbed.stop(member)
        try:
            yield
        finally:
            self.testbed.allow_restart(member)

    async def pids_to_freeze(self, member: str) -> list[int]:
        return [pid] if (pid := self.testbed.pid(member)) else []


class Agents(FailsafeGroup):
    name, members, lease_s = agents.GROUP, agents.AGENTS, agents.LEASE_S

    def runs(self) -> list[ProgramRun]:
        return self.testbed.programs.runs()

    @asynccontextmanager
    async def killed(self, member: str) -> AsyncIterator[None]:
        with self.testbed.no_restart(member):
            await self.testbed.agents[member].kill()
            yield

    async def pids_to_freeze(self, member: str) -> list[int]:
        """The parent too, which would replace the agent. The guardian has to stop the program."""
        pids = await self.testbed.agents[member].processes()
        return [pids["parent"], pids["agent"]]
