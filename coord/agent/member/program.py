"""Starts, stops and checks a member's program and changes its role, as the supervisor decides."""

import asyncio
import logging
import signal
from typing import Final

from coord.agent.config.member import MemberConfig
from coord.agent.databases.base import DatabaseDriver
from coord.agent.drivers.base import Driver, Refused, RetryLater, RoleContext
from coord.agent.health.checks import Checks
from coord.agent.member.exit_causes import ended_by_itself, find_cause, find_server_cause
from coord.agent.member.pending_settings import PendingSettings
from coord.agent.member.session import GroupSession
from coord.agent.member.tasks import BackgroundTasks, error_message
from coord.agent.process.exit_status import ExitStatus
from coord.agent.process.guardian_client import GuardedProcess, GuardianClient
from coord.agent.process.server_log import RELAY_VARIABLE
from coord.agent.settings import StopMode
from coord.agent.supervisor.actions import AgentGrant, Apply, RoleChange
from coord.agent.supervisor.machine import Hang, Supervisor
from coord.agent.supervisor.state import Phase
from coord.agent.virtual_ip.keeper import AddressKeeper
from coord.client.transport.channel import ENDPOINTS_VARIABLE
from coord.client.witness import VARIABLE as WITNESS_VARIABLE
from coord.core.warnings import StatusWarning
from coord.errors import CoordError
from coord.interfaces import Clock, MemberMs
from coord.system import journal

log = logging.getLogger("coord.agent")

CLEANUP_TIMEOUT_MS: Final = 10_000
"""For an on_demote hook that the guardian has to run itself."""


class ProgramRunner:
    """Calls the driver and the guardian, and tells the supervisor each outcome."""

    def __init__(
        self,
        settings: MemberConfig,
        driver: Driver,
        processes: GuardianClient,
        *,
        supervisor: Supervisor,
        apply: Apply,
        clock: Clock,
        session: GroupSession,
        pending: PendingSettings,
        addresses: AddressKeeper,
    ) -> None:
        self._settings = settings
        self._driver = driver
        self._processes = processes
        self._supervisor = supervisor
        self._apply = apply
        self._now = clock.member_ms
        self._session = session
        self._pending = pending
        self._addresses = addresses
        self.process: GuardedProcess | None = None
        self.waiting = ""
        """Why the driver's last call has to be repeated."""
        self._tasks = BackgroundTasks()
        self._preparing: asyncio.Future[None] | None = None
        self._role_change: asyncio.Future[None] | None = None
        self._cleanup_grant: AgentGrant | None = None
        self._checks = Checks(
            settings.checks,
            processes,
            self._checked,
            driver.check if isinstance(driver, DatabaseDriver) else None,
            awaited=supervisor.checks.awaits,
            on_skipped=self._check_skipped,
            driver_blocked=lambda: isinstance(driver, DatabaseDriver) and driver.is_blocked(),
        )

    @property
    def pid(self) -> int | None:
        """None unless the program is running."""
        pid = self.process.pid if self.process else None
        return pid.result() if pid and pid.done() and not pid.cancelled() else None

    def start(self, grant: AgentGrant | None) -> None:
        context = self._session.role_context(grant)
        preparing = self._preparing = asyncio.ensure_future(self._driver.prepare(context))

        def prepared(done: asyncio.Future[None]) -> None:
            self._preparing = None
            reason = error_message(done)
            retry = self._must_retry(done, offline=not self._session.connected())
            # A Stop that came after the task was done could not cancel it.
            if reason or self._supervisor.phase == Phase.STOPPING:
                self._apply(self._supervisor.exited(self._now(), reason, retry=retry))
            else:
                self._launch(context)

        # A callback, because a task that is cancelled before it starts runs none of its own code.
        preparing.add_done_callback(prepared)

    def take_over(self, process: GuardedProcess) -> None:
        """Continues with a program that the previous agent has started."""
        log.info("taking over the running program from the previous agent")
        self._driver.resume(self._session.role_context(self._supervisor.active_grant))
        self._monitor(process)

    def stop(self, reason: str, *, kill: bool) -> None:
        kill |= isinstance(self._driver, DatabaseDriver) and self._driver.must_kill
        log.info("stopping the program%s: %s", " with SIGKILL" if kill else "", reason)
        self._checks.stop()
        if self.process is not None:
            if kill:
                self._processes.send_signal(self.process, signal.SIGKILL)
            self._processes.stop(self.process)
        elif self._preparing is not None:
            self._preparing.cancel()

    def change_role(self, change: RoleChange, grant: AgentGrant | None) -> None:
        context = self._session.role_context(grant, demoting=change == RoleChange.DEMOTE)
        log.info("%s: changing the program's role", change.value)
        task = self._role_change = asyncio.ensure_future(self._driver.change_role(change, context))

        def finished(done: asyncio.Future[None]) -> None:
            reason = error_message(done)
            retry = self._must_retry(done)
            unknown = done.cancelled() or not isinstance(done.exception(), Refused | None)
            self._apply(
                self._supervisor.role_change_finished(
                    self._now(), not reason, reason, retry=retry, unknown=unknown
                )
            )

        task.add_done_callback(finished)

    def interrupt_role_change(self) -> None:
        assert self._role_change is not None
        self._role_change.cancel()

    def set_kill_deadline(self, at_ms: MemberMs | None) -> None:
        """Also gives the guardian the command that demotes the host if this process cannot."""
        deadlines = self._supervisor.deadlines
        self._processes.set_kill_deadline(at_ms, deadlines.margin_ms, deadlines.grace_ms)
        active = self._supervisor.active_grant
        if active != self._cleanup_grant:
            self._cleanup_grant = active
            context = self._session.role_context(active, demoting=True)
            self._processes.set_cleanup_command(
                self._addresses.cleanup_command(self._driver.cleanup_command(context))
                if active
                else (),
                context.environment(),
                CLEANUP_TIMEOUT_MS,
            )

    def warnings(self) -> list[StatusWarning]:
        return self._checks.warnings()

    def close(self) -> None:
        """Ends the health checks."""
        self._checks.close()

    def _checked(self, name: str, passed: bool, reason: str) -> None:
        if not passed and self._waits_for_disk(name):
            return
        hang = None
        if isinstance(self._driver, DatabaseDriver) and self._checks.unanswered:
            hang = Hang.OFFER_SLOT if self._driver.is_replaceable() else Hang.KEEP_SLOT
        self._apply(self._supervisor.checked(self._now(), name, passed, reason, hang))

    def _check_skipped(self, name: str) -> None:
        """The program may be ready, so the start timeout must not end it."""
        if self._supervisor.phase == Phase.STARTING and self._supervisor.checks.awaits(name):
            self._apply(self._supervisor.progressed(self._now()))

    def _waits_for_disk(self, check: str) -> bool:
        """Whether `DeadDiskRule` decides instead of this check."""
        disk = self._driver.disk if isinstance(self._driver, DatabaseDriver) else None
        about_host = self._supervisor.rules.checks[check].host
        return disk is not None and disk.explains_failures and not about_host

    def _launch(self, context: RoleContext) -> None:
        settings = self._settings
        environment = {
            **context.environment(),
            ENDPOINTS_VARIABLE: ",".join(settings.member.endpoints),
            WITNESS_VARIABLE: str(settings.socket),
        }
        if journal.IN_USE and isinstance(self._driver, DatabaseDriver):
            environment[RELAY_VARIABLE] = "1"
        stop = (settings.program.stop_signal, settings.program.stop_timeout_ms)
        command = self._driver.command(context)
        log.info("starting the program as %s", context.role)
        # A database stops its own processes. Any that outlive the server must not go on writing.
        tree = not isinstance(self._driver, DatabaseDriver)
        ordered = settings.program.stop_mode == StopMode.MAIN
        self._pending.program_started()
        self._monitor(
            self._processes.run(
                command, environment, main=True, stop=stop, tree=tree, ordered=ordered
            )
        )

    def _monitor(self, process: GuardedProcess) -> None:
        self.process = process

        def started(pid: asyncio.Future[int]) -> None:
            if not pid.cancelled():
                self._checks.start(pid.result())
                self._apply(self._supervisor.started(self._now()))

        def ended(done: asyncio.Future[ExitStatus]) -> None:
            self.process = None
            self._checks.stop()
            self._pending.program_started()
            status = done.result()
            if ended_by_itself(status) and self._needs_cause():
                self._tasks.start(explain(status))
            else:
                self._apply(self._supervisor.exited(self._now(), status.text))

        async def explain(status: ExitStatus) -> None:
            text, cause = status.text, None
            try:
                if isinstance(self._driver, DatabaseDriver):
                    text += f"; {await find_server_cause(self._driver)}"
                else:
                    cause = await find_cause(self._settings, status)
            except Exception:
                log.exception("cannot tell why the program has ended")
            self._apply(self._supervisor.exited(self._now(), text, cause=cause))

        process.pid.add_done_callback(started)
        process.ended.add_done_callback(ended)

    def _needs_cause(self) -> bool:
        """A database is examined only once it has stepped down, so that no failover waits."""
        supervisor = self._supervisor
        if isinstance(self._driver, DatabaseDriver):
            return supervisor.phase == Phase.STARTING and supervisor.active_grant is None
        return supervisor.may_fail_to_start(self._now())

    def _must_retry(self, done: asyncio.Future[None], *, offline: bool = False) -> bool:
        """Whether a driver call failed through no fault of the program."""
        error = None if done.cancelled() else done.exception()
        retry = isinstance(error, CoordError if offline else RetryLater)
        waiting = str(error) if retry else ""
        if waiting and waiting != self.waiting:
            log.warning("waiting: %s", waiting)
        self.waiting = waiting
        return retry
