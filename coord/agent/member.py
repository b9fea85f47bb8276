"""One supervised member: connects the supervisor to the SDK, the driver and the guardian."""

import asyncio
import logging
import os
from collections.abc import Coroutine
from dataclasses import replace
from functools import partial
from typing import Any, Final, assert_never

from coord.agent.actions import (
    Action,
    ChangeRole,
    Grant,
    Interrupt,
    Log,
    Report,
    RoleChange,
    SetKillDeadline,
    Start,
    StepDown,
    Stop,
    Stopped,
)
from coord.agent.config.member import MemberConfig
from coord.agent.drivers.base import DatabaseDriver, Driver, RetryLater, RoleContext
from coord.agent.failsafe import FailsafeState
from coord.agent.health.checks import Checks
from coord.agent.health.condition import Condition
from coord.agent.pending_settings import PendingSettings, fixed_settings
from coord.agent.process.guardian_client import GuardedProcess, GuardianClient, Handoff
from coord.agent.settings import About, Run
from coord.agent.supervisor import CheckRule, Phase, Rules, Supervisor, SupervisorHandoff
from coord.client import aio, drill, records
from coord.client.callbacks.sequencer import Callback
from coord.client.handoff import HandoffTracker, SessionHandoff
from coord.client.runtime.timers import DeadlineTimer
from coord.client.session import LeaseTracker
from coord.client.shared_connection import SharedConnection
from coord.client.transport.channel import ENDPOINTS_VARIABLE
from coord.client.witness import VARIABLE as WITNESS_VARIABLE
from coord.core.replication import Replication, ReplicationState
from coord.errors import CoordError, InvalidArgument, PermissionDenied, Unauthenticated, Unavailable
from coord.ports import Clock, MemberMs

log = logging.getLogger("coord.agent")

JOIN_TIMEOUT_MS: Final = 10_000
SESSION_FILE: Final = "session.json"
"""In the member's state directory. Holds the token with which it resumes its session."""
JOIN_RETRY_S: Final = 1.0
"""Between attempts to join: another agent may hold this id, or the cluster may not be up yet."""
INHERITED_MS: Final = 3000
"""How long the previous agent's replication state may be reported after a handoff."""
STATUS_POLL_S: Final = 0.25
STARTUP_POLL_S: Final = 1.0
STARTUP_POLL_TIMEOUT_S: Final = 5.0
CLEANUP_TIMEOUT_MS: Final = 10_000
"""For an on_demote hook that the guardian has to run itself."""
FATAL_JOIN_ERRORS: Final = (InvalidArgument, PermissionDenied, Unauthenticated)
"""Errors on joining that only a configuration change can fix."""


class ManagedMember:
    """Runs one program as one member, and executes its supervisor's actions."""

    def __init__(
        self,
        settings: MemberConfig,
        driver: Driver,
        processes: GuardianClient,
        handoff: Handoff | None,
        *,
        connection: SharedConnection,
        clock: Clock,
    ) -> None:
        """`handoff` is the previous agent's state, if any. `connection` is shared by all
        members."""
        self._settings = settings
        self._driver = driver
        self._database = driver if isinstance(driver, DatabaseDriver) else None
        self._processes = processes
        self._connection = connection
        self._clock = clock
        self._supervisor = Supervisor(_build_rules(settings, driver))
        self._session: SessionHandoff | None = None
        self._saved_state = handoff.state if handoff else None
        self._handoff = handoff
        inherited = handoff.state.get("settings") if handoff else None
        self._pending = PendingSettings(fixed_settings(settings), inherited)
        state = handoff.state.get("replication") if handoff else None
        self._inherited = next((Replication(state=s) for s in ReplicationState if s == state), None)
        """What the previous agent reported. Used until the driver has queried the server."""
        self.resumed = asyncio.Event()
        """Set when `condition` is as accurate as the previous agent's was."""
        if handoff is None:
            self.resumed.set()
        self._failsafe = FailsafeState(clock)
        if self._database is not None:
            self._database.use_failsafe(self._failsafe)
        self._member = self._new_member(handoff)
        self._program: GuardedProcess | None = None
        self._preparing: asyncio.Future[None] | None = None
        self._role_change: asyncio.Future[None] | None = None
        self._accepted: Grant | None = None
        self._declined: set[Grant] = set()
        """Granted while the program serves another slot."""
        self._cleanup_grant: Grant | None = None
        self._healthy, self._detail = True, ""
        self._progress: int | None = None
        self._waiting = ""
        """Why the driver's last call has to be repeated."""
        self._progress_task: asyncio.Task[None] | None = None
        self._tasks: set[asyncio.Task[None]] = set()
        self._timer: DeadlineTimer | None = None
        self._stopped = asyncio.Event()
        self._state_changed = asyncio.Event()
        self._join_error = ""
        self._checks = Checks(
            settings.checks,
            processes,
            lambda name, passed, reason: self._apply(
                self._supervisor.checked(self._now(), name, passed, reason)
            ),
            self._database.check if self._database else None,
        )

    async def run(self, stop: asyncio.Event) -> None:
        """Runs until `stop` is set, then stops the program, releases the role and leaves the group.

        Raises CoordError if the member can never join.
        """
        if self._handoff is not None:
            self._resume(self._handoff)
        polling = []
        if self._database is not None:
            self._database.on_restart = self._restart
            polling = [
                asyncio.create_task(self._poll_status(self._database)),
                asyncio.create_task(self._poll_startup(self._database)),
            ]
        try:
            if await self._join(stop):
                await self._serve(stop)
        finally:
            for task in polling:
                task.cancel()
            self._checks.close()
            if self._timer is not None:
                self._timer.cancel()

    def condition(self) -> Condition:
        """Reads the lease clock directly, so the result does not depend on a timer having fired."""
        supervisor, member = self._supervisor, self._member
        active, primary = supervisor.active_grant, self._primary()
        leader = active is not None and member.term(active.slot) == active.term
        return Condition(
            leader=leader,
            serving=leader and supervisor.serves(self._now()),
            standby=active is None,
            running=supervisor.phase == Phase.READY,
            connected=self._connected(),
            has_primary=primary is not None,
            problem=supervisor.problem or self._driver.problem,
            replication=self._replication(),
        )

    def status(self) -> dict[str, object]:
        """For `coord-agent status`."""
        supervisor, identity = self._supervisor, self._settings.member
        active = supervisor.active_grant
        running = (
            self._program is not None
            and self._program.pid.done()
            and not self._program.pid.cancelled()
        )
        condition = self.condition()
        unfit = condition.unfit if supervisor.role == "standby" else ""
        return {
            "group": identity.group,
            "member": identity.id,
            "role": "none" if unfit and condition.standby else supervisor.role,
            "term": active.term if active else None,
            "term_text": str(active.term) if active else None,
            "slot": active.slot if active else None,
            "program": supervisor.phase.value,
            "pid": self._program.pid.result() if self._program and running else None,
            "guardian": self._processes.guardian,
            "primary": self._role_context(None).primary,
            "lease_left_ms": self._member.lease_left_ms(),
            **self._failsafe.status_fields(),
            "trouble": self._join_error or condition.problem or self._waiting or unfit,
            "restart_needed": self._pending.describe(),
            **condition.replication_fields(),
        }

    # ---- group membership ----

    async def _serve(self, stop: asyncio.Event) -> None:
        try:
            self._member.set_update_callback(self._handle_update)
            self._member.set_drill_handler(
                partial(_run_drill, self._settings, self._processes, self._member)
            )
            handoff = self._handoff
            if handoff is not None and handoff.main is not None:
                log.info("taking over the running program from the previous agent")
                self._driver.resume(self._role_context(self._supervisor.active_grant))
                self._monitor(handoff.main)
            self._apply(self._supervisor.joined(self._now()))
            if handoff is not None and handoff.main is None and handoff.state["program"]["began"]:
                self._apply(self._supervisor.exited(self._now(), handoff.result))
            if self._database is None:
                self.resumed.set()
            await stop.wait()
            log.info("leaving the group: stopping the program")
            # Keep the lease until the program has exited, so that no other member is promoted
            # before then.
            await self._stop_program()
        finally:
            await self._member.__aexit__(None, None, None)

    async def _stop_program(self) -> None:
        self._apply(self._supervisor.leave(self._now()))
        while self._supervisor.phase != Phase.DOWN or self._supervisor.active_grant:
            self._state_changed.clear()
            await self._state_changed.wait()

    async def _join(self, stop: asyncio.Event) -> bool:
        """Retries until the member has a session. Returns False if `stop` is set first.

        Nothing is started before that, because another agent may be running this member. The
        exception is a database, which starts read-only if no coordinator answers.
        """
        may_start = self._database is not None and self._handoff is None
        log.info("joining %s as %s", self._member.group, self._member.member)
        stopping = asyncio.create_task(stop.wait())
        if may_start:  # From the first heartbeat on, empty members must see that this one has data.
            self._progress = await self._driver.progress()
        while not stop.is_set():
            self._report()
            joining = asyncio.create_task(self._member.__aenter__())
            await asyncio.wait({joining, stopping}, return_when=asyncio.FIRST_COMPLETED)
            if not joining.done():
                joining.cancel()
                await asyncio.wait({joining})
                break
            try:
                joining.result()
            except FATAL_JOIN_ERRORS:
                if may_start:
                    await self._stop_program()
                raise
            except CoordError as error:
                refused = not isinstance(error, Unavailable)
                if self._join_error != error.message:
                    self._join_error = error.message
                    offline = may_start and not refused
                    meanwhile = "the server runs read-only" if offline else "nothing is started"
                    log.error("not joined yet, %s: %s", meanwhile, error.message)
                self._member = self._new_member(None)
                if may_start:
                    self._apply(self._supervisor.join_failed(self._now(), refused=refused))
                await asyncio.wait({stopping}, timeout=JOIN_RETRY_S)
            else:
                stopping.cancel()
                self._join_error = ""
                return True
        if may_start:
            await self._stop_program()
        return False

    def _new_member(self, handoff: Handoff | None) -> aio.Member:
        session = SessionHandoff.from_json(handoff.state["session"]) if handoff else None
        until_ms = handoff.until_ms if handoff else MemberMs(0)
        lease_tracker = HandoffTracker(self._set_session, session, until_ms)
        lease_tracker.failsafe.stop_margins.append(self._supervisor.stop_margin_ms)
        self._failsafe.tracker = lease_tracker
        if handoff and session and session.failsafe and "failsafe" in handoff.state:
            self._failsafe.restore(handoff.state["failsafe"], session.failsafe.view)
        if self._database is not None:
            self._database.lease_tracker = lease_tracker
        return _create_member(
            self._settings, self._connection, lease_tracker, self._on_promote, self._on_demote
        )

    def _on_promote(self, granted: records.Grant) -> None:
        grant, own = Grant(granted.slot, granted.term), self._accepted
        if self._member.term(grant.slot) != grant.term:
            return  # It was lost before this callback started.
        if own is not None and own != grant and self._member.term(own.slot) == own.term:
            log.warning("releasing slot %d: the program serves slot %d", grant.slot, own.slot)
            self._declined.add(grant)
            self._spawn(self._member.step_down(grant.slot))
            return
        self._accepted = grant
        self._apply(self._supervisor.promoted(self._now(), grant))
        self._handle_update()

    async def _on_demote(self, granted: records.Grant) -> None:
        """Returns when the program no longer works under the grant. Only then does the slot
        move."""
        grant = Grant(granted.slot, granted.term)
        if grant in self._declined:
            self._declined.remove(grant)
            return
        self._stopped.clear()
        self._apply(self._supervisor.demoted(self._now(), grant))
        await self._stopped.wait()

    def _handle_update(self) -> None:
        """Handles a message from the coordinator, or promises that extend the lease."""
        now, member = self._now(), self._member
        # Also pass on that there is no primary, so that the same primary's return counts as a
        # change.
        primary = self._failsafe.primary = self._primary()
        other = primary.member if primary and primary.member != member.member else ""
        self._apply(self._supervisor.follow(now, other))
        self._apply(
            self._supervisor.renewed(
                now, left_ms=member.lease_left_ms(), lease_ms=member.lease_ms, term_of=member.term
            )
        )
        if self._progress_task is None or self._progress_task.done():
            self._progress_task = self._spawn(self._update_progress())

    # ---- handoff between agents ----

    def _resume(self, handoff: Handoff) -> None:
        saved = SupervisorHandoff.from_json(handoff.state["program"])
        lease_ms = handoff.state["session"]["lease_ms"]
        if handoff.main is not None:
            # The previous agent may have died before it learned that the program had started.
            saved = replace(saved, began=True)
        now = self._now()
        self._supervisor.resume(now, saved, left_ms=handoff.until_ms - now, lease_ms=lease_ms)
        self._program, self._accepted = handoff.main, saved.working
        if handoff.main is None:
            self._pending.program_started()
        if pending := self._pending.describe():
            log.warning("these settings take effect when the service restarts: %s", pending)

    def _set_session(self, session: SessionHandoff | None) -> None:
        self._session = session
        if session is not None:
            self._pending.set_session(session.session)
        self._save_handoff()

    def _save_handoff(self) -> None:
        """Stores in the guardian the state that another agent needs to take over."""
        saved, state = self._supervisor.handoff(), None
        if self._session is not None and saved is not None:
            session, program = self._session.to_json(), saved.to_json()
            state = {"agent": os.getpid(), "session": session, "program": program}
            state["settings"] = self._pending.to_json()
            if self._failsafe.enabled:
                state["failsafe"] = self._failsafe.to_json()
            if replication := self._replication():
                state["replication"] = int(replication.state)
        if state != self._saved_state:
            self._saved_state = state
            self._processes.set_handoff(state)

    # ---- the supervisor's actions ----

    def _apply(self, actions: list[Action]) -> None:
        # Save first: a successor must know what was started and what was released.
        self._save_handoff()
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

    def _execute(self, action: Action) -> None:
        match action:
            case SetKillDeadline(at_ms):
                supervisor = self._supervisor
                self._processes.set_kill_deadline(at_ms, supervisor.margin_ms, supervisor.grace_ms)
                self._update_cleanup_command()
            case Start(grant):
                self._prepare(self._role_context(grant))
            case Stop(reason):
                log.info("stopping the program: %s", reason)
                self._checks.stop()
                if self._program is not None:
                    self._processes.stop(self._program)
                elif self._preparing is not None:
                    self._preparing.cancel()
            case ChangeRole(change, grant):
                self._change_role(
                    change, self._role_context(grant, demoting=change == RoleChange.DEMOTE)
                )
            case Interrupt():
                assert self._role_change is not None
                self._role_change.cancel()
            case Stopped():
                self._stopped.set()
            case StepDown(slot):
                self._spawn(self._member.step_down(slot))
            case Report(healthy, detail):
                self._healthy, self._detail = healthy, detail
                self._report()
            case Log(text, is_error):
                log.log(logging.ERROR if is_error else logging.INFO, text)
            case _:
                assert_never(action)

    def _update_cleanup_command(self) -> None:
        """Stores in the guardian the command that demotes the host if this process cannot."""
        active = self._supervisor.active_grant
        if active != self._cleanup_grant:
            self._cleanup_grant = active
            context = self._role_context(active, demoting=True)
            self._processes.set_cleanup_command(
                self._driver.cleanup_command(context) if active else (),
                context.environment(),
                CLEANUP_TIMEOUT_MS,
            )

    def _prepare(self, context: RoleContext) -> None:
        preparing = self._preparing = asyncio.ensure_future(self._driver.prepare(context))

        def prepared(done: asyncio.Future[None]) -> None:
            self._preparing = None
            reason = _error_message(done)
            retry = self._must_retry(done, offline=not self._connected())
            # A Stop that came after the task was done could not cancel it.
            if reason or self._supervisor.phase == Phase.STOPPING:
                self._apply(self._supervisor.exited(self._now(), reason, retry=retry))
            else:
                self._launch(context)

        # A callback, because a task that is cancelled before it starts runs none of its own code.
        preparing.add_done_callback(prepared)

    def _launch(self, context: RoleContext) -> None:
        settings = self._settings
        environment = {
            **context.environment(),
            ENDPOINTS_VARIABLE: ",".join(settings.member.endpoints),
            WITNESS_VARIABLE: str(settings.socket),
        }
        stop = (settings.program.stop_signal, settings.program.stop_timeout_ms)
        command = self._driver.command(context)
        log.info("starting the program as %s", context.role)
        # A database stops its own processes. Any that outlive the server must not go on writing.
        tree = self._database is None
        self._pending.program_started()
        self._monitor(self._processes.run(command, environment, main=True, stop=stop, tree=tree))

    def _monitor(self, program: GuardedProcess) -> None:
        self._program = program

        def started(pid: asyncio.Future[int]) -> None:
            if not pid.cancelled():
                self._checks.start(pid.result())
                self._apply(self._supervisor.started(self._now()))

        def ended(done: asyncio.Future[str]) -> None:
            self._program = None
            self._checks.stop()
            self._apply(self._supervisor.exited(self._now(), done.result()))

        program.pid.add_done_callback(started)
        program.ended.add_done_callback(ended)

    def _change_role(self, change: RoleChange, context: RoleContext) -> None:
        log.info("%s: changing the program's role", change.value)
        task = self._role_change = asyncio.ensure_future(self._driver.change_role(change, context))

        def finished(done: asyncio.Future[None]) -> None:
            reason = _error_message(done)
            retry = self._must_retry(done)
            self._apply(
                self._supervisor.role_change_finished(self._now(), not reason, reason, retry=retry)
            )

        task.add_done_callback(finished)

    def _must_retry(self, done: asyncio.Future[None], *, offline: bool = False) -> bool:
        """Whether a driver call failed through no fault of the program."""
        error = None if done.cancelled() else done.exception()
        retry = isinstance(error, CoordError if offline else RetryLater)
        waiting = str(error) if retry else ""
        if waiting and waiting != self._waiting:
            log.warning("waiting: %s", waiting)
        self._waiting = waiting
        return retry

    # ---- database drivers ----

    def _restart(self, reason: str) -> None:
        self._apply(self._supervisor.restart(self._now(), reason))

    def _replication(self) -> Replication | None:
        if self._database is None:
            return None
        ready = self._supervisor.phase == Phase.READY
        current = (self._database.replication() or self._inherited) if ready else None
        return current or Replication(state=ReplicationState.STARTING, detail=self._waiting)

    async def _poll_status(self, driver: DatabaseDriver) -> None:
        inherited_until_ms = self._now() + INHERITED_MS
        while True:
            await asyncio.sleep(STATUS_POLL_S)
            if driver.replication() is not None or self._now() >= inherited_until_ms:
                self._inherited = None
                self.resumed.set()
            self._report()

    async def _poll_startup(self, driver: DatabaseDriver) -> None:
        last: object = None
        interval_s = min(STARTUP_POLL_S, self._settings.program.start_timeout_ms / 4000)
        while True:
            await asyncio.sleep(interval_s)
            if self._supervisor.phase != Phase.STARTING or self._program is None:
                continue
            try:
                async with asyncio.timeout(STARTUP_POLL_TIMEOUT_S):
                    progress = await driver.startup_progress()
            except Exception as error:
                log.warning("cannot read the progress of recovery: %r", error)
                continue
            if progress is not None and progress != last:
                last = progress
                self._apply(self._supervisor.progressed(self._now()))

    # ---- helpers ----

    def _connected(self) -> bool:
        """Whether the coordinator renews the lease."""
        return self._member.lease_left_ms() > 0 and not self._member.in_failsafe()

    def _primary(self) -> records.Primary | None:
        """As last reported. In failsafe mode, that may have been to the previous agent."""
        return self._failsafe.primary if self._failsafe.inherited else self._member.primary()

    def _role_context(self, grant: Grant | None, *, demoting: bool = False) -> RoleContext:
        primary = self._primary()
        return RoleContext(
            group=self._member.group,
            member=self._member.member,
            role="primary" if grant and not demoting else "standby",
            slot=grant.slot if grant else 0,
            term=grant.term if grant else 0,
            primary=primary.member if primary else "",
            primary_address=primary.address if primary else "",
        )

    def _report(self) -> None:
        healthy = self._healthy and not self._driver.problem
        # Report both texts: the driver's includes the remedy for the operator.
        advice = "" if self._driver.problem in self._detail else self._driver.problem
        detail = "; ".join(filter(None, (self._detail, advice)))
        self._member.report(
            "healthy" if healthy else "failed",
            detail,
            progress=self._progress,
            replication=self._replication(),
        )

    async def _update_progress(self) -> None:
        self._progress = await self._driver.progress()
        self._report()

    def _spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = asyncio.create_task(work)
        self._tasks.add(task)

        def finished(done: asyncio.Task[None]) -> None:
            self._tasks.discard(done)
            if reason := _error_message(done):
                log.warning("%s", reason)

        task.add_done_callback(finished)
        return task

    def _now(self) -> MemberMs:
        return self._clock.member_ms()


def _error_message(done: asyncio.Future[None]) -> str:
    """The task's error message, or an empty string if it succeeded."""
    if done.cancelled():
        return "cancelled"
    error = done.exception()
    if error is None:
        return ""
    if not isinstance(error, CoordError):
        log.error("unexpected exception in the driver", exc_info=error)
    return str(error) or type(error).__name__


def _build_rules(settings: MemberConfig, driver: Driver) -> Rules:
    program = settings.program
    return Rules(
        always=program.run == Run.ALWAYS,
        role_changes=driver.role_changes,
        role_specific_start=driver.role_specific_start,
        checks={
            check.name: CheckRule(rise=check.rise, fall=check.fall, host=check.about == About.HOST)
            for check in settings.checks
        },
        stop_timeout_ms=program.stop_timeout_ms,
        start_timeout_ms=program.start_timeout_ms,
        restarts=program.restarts,
        within_ms=program.within_ms,
    )


def _run_drill(
    settings: MemberConfig,
    processes: GuardianClient,
    member: aio.Member,
    kind: str,
    duration_ms: int,
    drill_id: str,
) -> None:
    """Injects a drill's fault into this member. The agent's other members are not affected."""
    if kind == "crash":
        (settings.state / SESSION_FILE).unlink(missing_ok=True)
    elif kind == "freeze" and settings.shared:
        log.warning("drill %s: %s is cut off for %d ms", drill_id, settings.name, duration_ms)
        member.simulate_partition(duration_ms)
        return
    processes.set_handoff(None)  # A drill must cause a real failover, so no agent may take over.
    drill.perform(kind, duration_ms, drill_id)


def _create_member(
    settings: MemberConfig,
    connection: SharedConnection,
    lease_tracker: LeaseTracker,
    on_promote: Callback,
    on_demote: Callback,
) -> aio.Member:
    identity = settings.member
    return connection.member(
        identity.group,
        identity.id,
        address=identity.address,
        zone=identity.zone,
        region=identity.region,
        priority=identity.priority,
        nofailover=identity.nofailover,
        drillable=identity.drillable,
        failsafe_address=identity.failsafe_address,
        failsafe_listen=identity.failsafe_listen,
        capacity=1,  # One program serves one slot; more slots are for more members.
        on_promote=on_promote,
        on_demote=on_demote,
        witness=str(settings.socket),
        state_file=settings.state / SESSION_FILE,
        open_timeout_ms=JOIN_TIMEOUT_MS,
        tracker=lease_tracker,
    )
