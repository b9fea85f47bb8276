"""Polls a member's driver for health, progress and replication, and passes them on."""

import asyncio
import logging
from typing import Final

from coord.agent.databases.base import DatabaseDriver
from coord.agent.databases.signs import Pace
from coord.agent.drivers.base import Driver
from coord.agent.member.diagnostics import DiagnosticsCollector
from coord.agent.member.handoff import AgentHandoff
from coord.agent.member.program import ProgramRunner
from coord.agent.member.session import GroupSession
from coord.agent.member.tasks import BackgroundTasks
from coord.agent.supervisor.actions import Apply
from coord.agent.supervisor.machine import Supervisor
from coord.agent.supervisor.state import Phase
from coord.core.replication import Replication, ReplicationState
from coord.interfaces import Clock
from coord.system.timeouts import scaled

log = logging.getLogger("coord.agent")

INHERITED_MS: Final = 3000
"""How long the previous agent's replication state may be reported after a handoff."""
STATUS_POLL_S: Final = 0.25
STARTUP_POLL_S: Final = 1.0
STARTUP_POLL_TIMEOUT_S: Final = 5.0


class DriverPoller:
    """Reports to the coordinator, and tells the supervisor while a database's recovery advances."""

    def __init__(
        self,
        driver: Driver,
        inherited: AgentHandoff | None,
        *,
        supervisor: Supervisor,
        apply: Apply,
        clock: Clock,
        session: GroupSession,
        program: ProgramRunner,
        diagnostics: DiagnosticsCollector,
    ) -> None:
        self._driver = driver
        self._database = driver if isinstance(driver, DatabaseDriver) else None
        self._supervisor = supervisor
        self._apply = apply
        self._now = clock.member_ms
        self._session = session
        self._program = program
        self._diagnostics = diagnostics
        state = inherited.replication if inherited else None
        self._inherited = None if state is None else Replication(state=state)
        """What the previous agent reported. Used until the driver has queried the server."""
        self.resumed = asyncio.Event()
        """Set when the member's condition is as accurate as the previous agent's was."""
        if inherited is None:
            self.resumed.set()
        self._healthy, self._detail = True, ""
        self._progress: int | None = None
        self._progress_task: asyncio.Task[None] | None = None
        self._tasks = BackgroundTasks()
        self._loops: list[asyncio.Task[None]] = []

    def start(self) -> None:
        if self._database is not None:
            self._loops = [
                asyncio.create_task(self._poll_status(self._database)),
                asyncio.create_task(self._poll_startup(self._database)),
                asyncio.create_task(self._diagnostics.poll(self._database)),
                asyncio.create_task(self._database.check_usability()),
            ]

    def close(self) -> None:
        for task in self._loops:
            task.cancel()

    def replication(self) -> Replication | None:
        """None if the program is not a database."""
        if self._database is None:
            return None
        ready = self._supervisor.phase == Phase.READY
        current = (self._database.replication() or self._inherited) if ready else None
        return current or Replication(state=ReplicationState.STARTING, detail=self._program.waiting)

    def set_health(self, healthy: bool, detail: str) -> None:
        """Reports the supervisor's verdict from now on."""
        self._healthy, self._detail = healthy, detail
        self.report()

    def report(self) -> None:
        healthy = self._healthy and not self._driver.problem
        # Report both texts: the driver's includes the remedy for the operator.
        advice = "" if self._driver.problem in self._detail else self._driver.problem
        detail = "; ".join(filter(None, (self._detail, advice)))
        # First, so that a heartbeat never has a new server's health and the old one's diagnostics.
        changed = self._session.member.set_diagnostics(self._diagnostics.current())
        self._session.member.report(
            "healthy" if healthy else "failed",
            detail,
            progress=self._progress,
            replication=self.replication(),
        )
        if changed:
            self._session.member.send_heartbeat()

    async def read_progress(self) -> None:
        """Reads the position for the next report."""
        self._progress = await self._driver.progress()

    def refresh_progress(self) -> None:
        """Reads and reports the position in the background, unless that is under way."""

        async def refresh() -> None:
            await self.read_progress()
            self.report()

        if self._progress_task is None or self._progress_task.done():
            self._progress_task = self._tasks.start(refresh())

    async def _poll_status(self, driver: DatabaseDriver) -> None:
        inherited_until_ms = self._now() + scaled(INHERITED_MS)
        pace = Pace(driver.signs)
        while True:
            await pace.pause(scaled(STATUS_POLL_S))
            if driver.replication() is not None or self._now() >= inherited_until_ms:
                self._inherited = None
                self.resumed.set()
            self.report()

    async def _poll_startup(self, driver: DatabaseDriver) -> None:
        last: object = None
        interval_s = min(STARTUP_POLL_S, self._supervisor.rules.start_timeout_ms / 4000)
        pace = Pace(driver.signs)
        while True:
            await pace.pause(interval_s)
            if self._supervisor.phase != Phase.STARTING or self._program.process is None:
                continue
            try:
                async with asyncio.timeout(scaled(STARTUP_POLL_TIMEOUT_S)):
                    progress = await driver.startup_progress()
            except Exception as error:
                log.warning("cannot read the progress of recovery: %r", error)
                continue
            if progress is not None and progress != last:
                last = progress
                self._apply(self._supervisor.progressed(self._now()))
