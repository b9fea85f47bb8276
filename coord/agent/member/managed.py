"""One supervised member: connects its supervisor to the parts that do the I/O.

`session` joins the group, `program` runs the program, `polling` reports on it, and `handoff`
saves the state for the next agent. They pass events to the supervisor and give the resulting
actions to `ManagedMember._apply`, the only place that executes them.
"""

import asyncio
import logging
from dataclasses import replace
from typing import assert_never

from coord.agent.config.member import MemberConfig
from coord.agent.databases.base import DatabaseDriver
from coord.agent.databases.signs import Sign
from coord.agent.drivers.base import Driver
from coord.agent.failsafe import FailsafeState
from coord.agent.health.condition import MemberCondition
from coord.agent.member.diagnostics import DiagnosticsCollector
from coord.agent.member.handoff import AgentHandoff, HandoffWriter
from coord.agent.member.pending_settings import PendingSettings, fixed_settings
from coord.agent.member.polling import DriverPoller
from coord.agent.member.program import ProgramRunner
from coord.agent.member.rolling_restart import RollingRestart
from coord.agent.member.session import FATAL_JOIN_ERRORS, GroupSession
from coord.agent.member.standby_withdrawal import StandbyWithdrawal
from coord.agent.process.guardian_client import GuardianClient, Handoff
from coord.agent.settings import About, Run
from coord.agent.supervisor.actions import (
    Action,
    ChangeRole,
    Interrupt,
    ReportHealth,
    SetKillDeadline,
    Start,
    StepDown,
    Stop,
    Stopped,
    UpdateAddresses,
    WriteLog,
)
from coord.agent.supervisor.machine import Supervisor
from coord.agent.supervisor.settings import ADDRESS_CHECK, CheckRule, Rules
from coord.agent.supervisor.state import Phase
from coord.agent.virtual_ip.keeper import AddressKeeper
from coord.agent.virtual_ip.plan import AddressPlan
from coord.client.lease.tracker import LeaseTracker
from coord.client.member.options import Connector
from coord.client.runtime.timers import DeadlineTimer, last_interruption
from coord.core.replication import COMMITS_WAIT, ReplicationState
from coord.interfaces import Clock, MemberMs
from coord.system import timeouts

log = logging.getLogger("coord.agent")


class ManagedMember:
    """Runs one program as one member, and executes its supervisor's actions."""

    def __init__(
        self,
        settings: MemberConfig,
        driver: Driver,
        processes: GuardianClient,
        handoff: Handoff | None,
        *,
        connection: Connector,
        clock: Clock,
    ) -> None:
        """`handoff` is the previous agent's state, if any. `connection` is shared by all
        members."""
        self._settings = settings
        self._driver = driver
        self._database = driver if isinstance(driver, DatabaseDriver) else None
        self._processes = processes
        self._clock = clock
        self._now = clock.member_ms
        self._handoff = handoff
        inherited = self._inherited = AgentHandoff.from_json(handoff.state) if handoff else None
        if inherited and inherited.timeout_factor:
            timeouts.set_factor(inherited.timeout_factor)
        plan = AddressPlan.after(
            inherited.virtual_ip if inherited else None, settings.virtual_ips, settings.hooks
        )
        supervisor = self._supervisor = Supervisor(
            _build_rules(settings, driver, plan), lambda: last_interruption(clock)
        )
        self._timer: DeadlineTimer | None = None
        self._state_changed = asyncio.Event()
        self._pending = PendingSettings(
            fixed_settings(settings), inherited.settings if inherited else None
        )
        self._failsafe = FailsafeState(clock)
        if self._database is not None:
            self._database.use_failsafe(self._failsafe)
        self._rolling_restart = RollingRestart(
            settings.member.id,
            inherited.restart if inherited else None,
            self._database.leaving if self._database else None,
            supervisor=supervisor,
            apply=self._apply,
            clock=clock,
            connected=lambda: self._session.connected(),
            send_heartbeat=lambda: self._session.member.send_heartbeat(),
            withdraw=lambda restart, wanted: self._withdrawal.request(restart, wanted),
        )
        self._writer = HandoffWriter(
            processes,
            handoff.state if handoff else None,
            supervisor=supervisor,
            pending=self._pending,
            failsafe=self._failsafe,
            addresses=plan,
            replication=lambda: self._poller.replication(),
            restart=self._rolling_restart.to_json,
        )
        self._session = GroupSession(
            settings,
            connection,
            processes,
            inherited,
            handoff.until_ms if handoff else MemberMs(0),
            supervisor=supervisor,
            apply=self._apply,
            clock=clock,
            failsafe=self._failsafe,
            database=self._database,
            on_tracker=self._share_tracker,
            on_session=self._writer.set_session,
            on_update=self._on_update,
            not_serving=self._not_serving,
        )
        self._addresses = AddressKeeper(
            plan,
            processes,
            supervisor=supervisor,
            apply=self._apply,
            clock=clock,
            environment=lambda demoting: self._session.role_context(
                supervisor.active_grant, demoting=demoting
            ).environment(),
        )
        self._program = ProgramRunner(
            settings,
            driver,
            processes,
            supervisor=supervisor,
            apply=self._apply,
            clock=clock,
            session=self._session,
            pending=self._pending,
            addresses=self._addresses,
        )
        self._withdrawal: StandbyWithdrawal = StandbyWithdrawal(
            supervisor, self._session, self._program
        )
        self._backups = None
        if settings.backup and settings.database:
            from coord.agent.backups.jobs import BackupJobs
            from coord.agent.backups.scheduler import BackupScheduler
            from coord.agent.backups.store import BackupStore

            store = BackupStore(
                settings.backup.directory, settings.member.id, settings.database.chown
            )
            jobs = BackupJobs(settings.backup, settings.database, settings.state, processes)
            self._backups = BackupScheduler(settings.backup, settings.member, store, jobs, clock)
        self._diagnostics = DiagnosticsCollector(
            self._database,
            self._pending,
            supervisor,
            self._program,
            settings.ambiguities,
            self._backups,
        )
        self._poller: DriverPoller = DriverPoller(
            driver,
            inherited,
            supervisor=supervisor,
            apply=self._apply,
            clock=clock,
            session=self._session,
            program=self._program,
            diagnostics=self._diagnostics,
        )
        self.resumed = self._poller.resumed
        """Set when `condition` is as accurate as the previous agent's was."""

    async def run(self, stop: asyncio.Event) -> None:
        """Runs until `stop` is set, then stops the program, releases the role and leaves the group.

        Raises CoordError if the member can never join.
        """
        self._resume()
        if self._database is not None:
            self._database.on_restart = self._restart
            self._database.on_change = self._session.report_serving
        self._poller.start()
        self._addresses.start()
        backups = self._backups and asyncio.create_task(self._backups.run())
        try:
            if await self._join(stop):
                await self._serve(stop)
        finally:
            if backups:
                backups.cancel()
            self._poller.close()
            self._rolling_restart.close()
            self._withdrawal.close()
            self._addresses.close()
            self._program.close()
            if self._timer is not None:
                self._timer.cancel()

    def condition(self) -> MemberCondition:
        """Reads the lease clock directly, so the result does not depend on a timer having fired."""
        supervisor, member = self._supervisor, self._session.member
        active, primary = supervisor.active_grant, self._session.primary()
        leader = active is not None and member.term(active.slot) == active.term
        problem = supervisor.problem or supervisor.tolerated or self._driver.problem
        works = leader and supervisor.serves(self._now()) and not problem
        return MemberCondition(
            leader=leader,
            serving=works and not self._not_serving(),
            commits_wait=works and self._not_serving().startswith(COMMITS_WAIT),
            standby=active is None,
            running=supervisor.phase == Phase.READY and not supervisor.tolerated,
            connected=self._session.connected(),
            has_primary=primary is not None and not self._rolling_restart.moving,
            problem=problem,
            withdrawn=self._rolling_restart.withdrawn,
            replication=self._poller.replication(),
            quorum_commit=self._database is not None and self._database.quorum_commit,
        )

    def status(self) -> dict[str, object]:
        """For `coord-agent status`."""
        supervisor, identity = self._supervisor, self._settings.member
        active = supervisor.active_grant
        condition = self.condition()
        unfit = condition.unfit if supervisor.role == "standby" else ""
        problem = self._session.join_error or condition.problem
        trouble = problem or self._program.waiting or self._not_serving()
        return {
            "group": identity.group,
            "member": identity.id,
            "role": "none" if unfit and condition.standby else supervisor.role,
            "term": active.term if active else None,
            "term_text": str(active.term) if active else None,
            "slot": active.slot if active else None,
            "program": supervisor.phase.value,
            "pid": self._program.pid,
            "guardian": self._processes.guardian,
            "primary": primary.member if (primary := self._session.primary()) else "",
            "lease_left_ms": self._session.member.lease_left_ms(),
            **self._failsafe.status_fields(),
            "serving": condition.serving,
            "trouble": trouble or unfit or supervisor.not_ready,
            "warning": "; ".join(map(str, self._program.warnings())),
            "restart_needed": self._diagnostics.describe_pending(),
            **condition.replication_fields(),
        }

    # ---- from start to stop ----

    def _resume(self) -> None:
        """Restores the previous agent's state, if there is one."""
        handoff, inherited = self._handoff, self._inherited
        if handoff is None or inherited is None:
            return
        saved, lease_ms = inherited.program, inherited.session.lease_ms
        if handoff.main is not None:
            # The previous agent may have died before it learned that the program had started.
            saved = replace(saved, began=True)
        now = self._now()
        self._supervisor.resume(
            now,
            saved,
            left_ms=handoff.until_ms - now,
            lease_ms=lease_ms,
            pause=inherited.pause,
            unknown_promotion=inherited.unknown_promotion,
        )
        self._program.process = handoff.main
        if handoff.main is None:
            self._pending.program_started()
        if pending := self._pending.describe():
            log.warning("these settings take effect when the service restarts: %s", pending)

    async def _join(self, stop: asyncio.Event) -> bool:
        """Retries until the member has a session. Returns False if `stop` is set first.

        Nothing is started before that, because another agent may be running this member. The
        exception is a database, which starts read-only if no coordinator answers.
        """
        may_start = self._database is not None and self._handoff is None
        member = self._session.member
        log.info("joining %s as %s", member.group, member.member)
        if may_start:  # From the first heartbeat on, empty members must see that this one has data.
            await self._poller.read_progress()
        try:
            joined = await self._session.join(
                stop, may_start=may_start, before_attempt=self._poller.report
            )
        except FATAL_JOIN_ERRORS:
            if may_start:
                await self._stop_program()
            raise
        if may_start and not joined:
            await self._stop_program()
        return joined

    async def _serve(self, stop: asyncio.Event) -> None:
        try:
            self._session.listen()
            handoff, inherited = self._handoff, self._inherited
            if handoff and handoff.main is not None:
                self._program.take_over(handoff.main)
            elif handoff is None:
                await self._session.await_roles()
            self._apply(self._supervisor.joined(self._now()))
            if handoff and inherited and handoff.main is None and inherited.program.began:
                self._apply(self._supervisor.exited(self._now(), handoff.result))
            self._rolling_restart.follow()
            if self._database is None:
                self.resumed.set()
            await stop.wait()
            await self._session.drain_routers()
            log.info("leaving the group: stopping the program")
            # Keep the lease until the program has exited, so that no other member is promoted
            # before then.
            await self._stop_program()
        finally:
            await self._session.leave()

    async def _stop_program(self) -> None:
        self._apply(self._supervisor.leave(self._now()))
        while self._supervisor.phase != Phase.DOWN or self._supervisor.active_grant:
            self._state_changed.clear()
            await self._state_changed.wait()

    # ---- the supervisor's actions ----

    def _apply(self, actions: list[Action]) -> None:
        self._rolling_restart.observe()
        # Save first: a successor must know what was started and what was released.
        self._writer.save()
        if self._backups is not None:  # A demotion must not wait for a dump's locks.
            self._backups.set_serving(self._supervisor.serves(self._now()))
        for action in actions:
            self._execute(action)
        self._state_changed.set()
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        wake_at = self._supervisor.wake_at(self._now())
        if wake_at is not None:
            self._timer = DeadlineTimer(
                self._clock, wake_at, lambda: self._apply(self._supervisor.tick(self._now()))
            )
        self._session.report_serving()
        self._rolling_restart.report()
        if self._database is not None:
            self._database.signs.observe("role", self._describe_role(), Sign.ROLE)

    def _describe_role(self) -> object:
        """A value that changes with the server's phase, and with the news about the group."""
        supervisor = self._supervisor
        news = self._session.primary(), supervisor.paused, self._rolling_restart.notice
        return supervisor.phase, supervisor.active_grant, news

    def _on_update(self) -> None:
        self._rolling_restart.follow()
        self._poller.refresh_progress()

    def _not_serving(self) -> str:
        """Why the program cannot work under its grant; empty if it can, or has no grant."""
        active = self._supervisor.active_grant is not None
        waiting = self._database.not_serving if self._database and active else ""
        return waiting or self._supervisor.not_serving

    def _execute(self, action: Action) -> None:
        match action:
            case SetKillDeadline(at_ms):
                self._program.set_kill_deadline(at_ms)
            case Start(grant):
                self._program.start(grant)
            case Stop(reason, kill):
                self._program.stop(reason, kill=kill)
            case ChangeRole(change, grant):
                self._program.change_role(change, grant)
            case Interrupt():
                self._program.interrupt_role_change()
            case UpdateAddresses():
                self._addresses.wake()
            case Stopped():
                self._session.confirm_stopped()
            case StepDown(slot):
                self._session.step_down(slot)
            case ReportHealth(healthy, detail):
                self._poller.set_health(healthy, detail)
            case WriteLog(text, is_error):
                log.log(logging.ERROR if is_error else logging.INFO, text)
            case _:
                assert_never(action)

    # ---- database drivers ----

    def _restart(self, reason: str) -> None:
        def restart() -> None:
            self._apply(self._supervisor.restart(self._now(), reason))

        status = self._poller.replication()
        if status and status.state is not ReplicationState.STARTING and not self._driver.problem:
            self._withdrawal.request(restart)
        else:  # Its data may be wrong, so no caller should go on reading it.
            restart()

    def _share_tracker(self, tracker: LeaseTracker) -> None:
        self._rolling_restart.use_tracker(tracker)
        if self._database is not None:
            self._database.use_tracker(tracker)
            tracker.mark_stops_as_costly()


def _build_rules(settings: MemberConfig, driver: Driver, addresses: AddressPlan) -> Rules:
    program = settings.program
    checks = {
        check.name: CheckRule(rise=check.rise, fall=check.fall, host=check.about == About.HOST)
        for check in settings.checks
    }
    if not addresses.is_empty:
        checks[ADDRESS_CHECK] = CheckRule(host=True)
    has_data, on_standby = isinstance(driver, DatabaseDriver), settings.hooks.on_standby
    return Rules(
        always=program.run == Run.ALWAYS,
        role_changes=driver.role_changes,
        role_specific_start=driver.role_specific_start,
        # A database gets its role from its driver, which only notifies the hooks.
        awaits_standby=bool(on_standby) and "://" in on_standby[0] and not has_data,
        has_data=has_data,
        checks=checks,
        stop_timeout_ms=program.stop_timeout_ms,
        start_timeout_ms=timeouts.effective_ms(program.start_timeout_ms),
        restarts=program.restarts,
        within_ms=program.within_ms,
    )
