"""One agent: the supervisor, and everything that carries out what it decides."""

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
from coord.agent.config.member import About, MemberConfig, Run
from coord.agent.drivers.base import DatabaseDriver, Driver, RetryLater, RoleContext
from coord.agent.health.checks import Checks
from coord.agent.health.condition import Condition
from coord.agent.process.guardian_client import GuardedProcess, GuardianClient, Handoff
from coord.agent.supervisor import CheckRule, Phase, Rules, Supervisor, SupervisorHandoff
from coord.client import aio, drill, records
from coord.client.callbacks import Callback
from coord.client.channel import ENDPOINTS_VARIABLE
from coord.client.handoff import HandoffTracker, SessionHandoff
from coord.client.session import LeaseTracker
from coord.client.shared_connection import SharedConnection
from coord.client.witness import VARIABLE as WITNESS_VARIABLE
from coord.core.replication import Replication, ReplicationState
from coord.errors import CoordError, InvalidArgument, PermissionDenied, Unauthenticated, Unavailable
from coord.ports import Clock

log = logging.getLogger("coord.agent")

JOIN_MS: Final = 10_000
SESSION: Final = "session.json"
"""In the member's folder: its proof of being the same member again."""
JOIN_RETRY_S: Final = 1.0
"""Between tries to join: another agent may be this member, or the cluster may not be up yet."""
INHERITED_MS: Final = 3000
STATUS_POLL_S: Final = 0.25
STARTUP_POLL_S: Final = 1.0
STARTUP_POLL_TIMEOUT_S: Final = 5.0
WILL_MS: Final = 10_000
"""For an on_demote that the guardian must run itself."""
HOPELESS: Final = (InvalidArgument, PermissionDenied, Unauthenticated)
"""Refusals that only another configuration can mend."""


class ManagedMember:
    """Keeps one program as one member, from `run` until it returns."""

    def __init__(
        self,
        settings: MemberConfig,
        role: Driver,
        processes: GuardianClient,
        held: Handoff | None,
        *,
        company: SharedConnection,
        clock: Clock,
    ) -> None:
        """`held`: what the last agent has left. `company`: the agent's connection."""
        self._settings = settings
        self._driver = role
        self._database = role if isinstance(role, DatabaseDriver) else None
        self._processes = processes
        self._company = company
        self._clock = clock
        self._supervisor = Supervisor(rules_of(settings, role))
        self._session: SessionHandoff | None = None
        self._bequest = held.state if held else None
        self._held = held
        state = held.state.get("replication") if held else None
        self._inherited = next((Replication(state=s) for s in ReplicationState if s == state), None)
        """What the last agent reported. It stands until the driver has examined the server."""
        self.resumed = asyncio.Event()
        """Set when `condition` knows as much as the last agent did."""
        if held is None:
            self.resumed.set()
        self._member = self._new_member(held)
        self._program: GuardedProcess | None = None
        self._preparing: asyncio.Future[None] | None = None
        self._telling: asyncio.Future[None] | None = None
        self._accepted: Grant | None = None
        self._declined: set[Grant] = set()
        """Granted while the program serves another slot."""
        self._willed: Grant | None = None
        self._fit, self._detail = True, ""
        self._progress: int | None = None
        self._waiting = ""
        """Why the role's last step has to be repeated."""
        self._progressing: asyncio.Task[None] | None = None
        self._tasks: set[asyncio.Task[None]] = set()
        self._alarm: asyncio.TimerHandle | None = None
        self._stopped = asyncio.Event()
        self._down = asyncio.Event()
        self._trouble = ""
        self._checks = Checks(
            settings.checks,
            processes,
            lambda name, good, why: self._do(
                self._supervisor.checked(self._now(), name, good, why)
            ),
            self._database.check if self._database else None,
        )

    async def run(self, stop: asyncio.Event) -> None:
        """Until `stop` is set: then ends the program, hands the role over, and leaves the group.

        Raises CoordError if the member can never join.
        """
        if self._held is not None:
            self._resume(self._held)
        polling = []
        if self._database is not None:
            self._database.on_restart = self._restart
            polling = [
                asyncio.create_task(self._poll_status(self._database)),
                asyncio.create_task(self._poll_startup(self._database)),
            ]
        try:
            if await self._join(stop):
                await self._work(stop)
        finally:
            for task in polling:
                task.cancel()
            self._checks.close()
            if self._alarm is not None:
                self._alarm.cancel()

    def condition(self) -> Condition:
        """Reads the lease clock: no timer has to fire for the answer to change."""
        supervisor, member = self._supervisor, self._member
        working, primary = supervisor.working, member.primary()
        leader = working is not None and member.term(working.slot) == working.term
        return Condition(
            leader=leader,
            serving=leader and supervisor.serves(self._now()),
            standby=working is None,
            running=supervisor.phase == Phase.READY,
            connected=member.lease_left_ms() > 0,
            has_primary=primary is not None,
            trouble=supervisor.trouble or self._driver.trouble,
            replication=self._replication(),
        )

    def status(self) -> dict[str, object]:
        """For `coord-agent status`."""
        supervisor, identity = self._supervisor, self._settings.member
        working = supervisor.working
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
            "term": working.term if working else None,
            "slot": working.slot if working else None,
            "program": supervisor.phase.value,
            "pid": self._program.pid.result() if self._program and running else None,
            "guardian": self._processes.guardian,
            "primary": self._role_context(None).primary,
            "lease_left_ms": self._member.lease_left_ms(),
            "trouble": self._trouble or condition.trouble or self._waiting or unfit,
            **condition.replication_fields(),
        }

    # ---- the member ----

    async def _work(self, stop: asyncio.Event) -> None:
        try:
            self._member.set_update_callback(self._news)
            self._member.set_drill_handler(
                partial(strike, self._settings, self._processes, self._member)
            )
            held = self._held
            if held is not None and held.main is not None:
                log.info("going on with the program of the last agent")
                self._driver.resume(self._role_context(self._supervisor.working))
                self._look_after(held.main)
            self._do(self._supervisor.joined(self._now()))
            if held is not None and held.main is None and held.state["program"]["began"]:
                self._do(self._supervisor.exited(self._now(), held.result))
            if self._database is None:
                self.resumed.set()
            await stop.wait()
            log.info("leaving: the program is being stopped")
            # The lease is kept until the program has ended: nobody works meanwhile, but nobody else
            # must either.
            await self._stop_program()
        finally:
            await self._member.__aexit__(None, None, None)

    async def _stop_program(self) -> None:
        self._do(self._supervisor.leave(self._now()))
        while self._supervisor.phase != Phase.DOWN or self._supervisor.working:
            self._down.clear()
            await self._down.wait()

    async def _join(self, stop: asyncio.Event) -> bool:
        """Tries until there is a session. Before, nothing is started: another agent may be this
        member. Only a database starts, read-only, if no coordinator answers."""
        may_start = self._database is not None and self._held is None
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
            except HOPELESS:
                if may_start:
                    await self._stop_program()
                raise
            except CoordError as error:
                refused = not isinstance(error, Unavailable)
                if self._trouble != error.message:
                    self._trouble = error.message
                    offline = may_start and not refused
                    meanwhile = "the server runs read-only" if offline else "nothing is started"
                    log.error("not joined yet, %s: %s", meanwhile, error.message)
                self._member = self._new_member(None)
                if may_start:
                    self._do(self._supervisor.join_failed(self._now(), refused=refused))
                await asyncio.wait({stopping}, timeout=JOIN_RETRY_S)
            else:
                stopping.cancel()
                self._trouble = ""
                return True
        if may_start:
            await self._stop_program()
        return False

    def _new_member(self, held: Handoff | None) -> aio.Member:
        session = SessionHandoff.from_json(held.state["session"]) if held else None
        until_ms = held.until_ms if held else 0
        keeper = HandoffTracker(self._leave, session, until_ms)
        if self._database is not None:
            self._database.keeper = keeper
        return member_of(self._settings, self._company, keeper, self._promoted, self._demoted)

    def _promoted(self, granted: records.Grant) -> None:
        grant, own = Grant(granted.slot, granted.term), self._accepted
        if own is not None and own != grant and self._member.term(own.slot) == own.term:
            log.warning("releasing slot %d: the program serves slot %d", grant.slot, own.slot)
            self._declined.add(grant)
            self._run_aside(self._member.step_down(grant.slot))
            return
        self._accepted = grant
        self._do(self._supervisor.promoted(self._now(), grant))
        self._news()

    async def _demoted(self, granted: records.Grant) -> None:
        """Returns when the work has ended: then the slot moves."""
        grant = Grant(granted.slot, granted.term)
        if grant in self._declined:
            self._declined.remove(grant)
            return
        self._stopped.clear()
        self._do(self._supervisor.demoted(self._now(), grant))
        await self._stopped.wait()

    def _news(self) -> None:
        """The coordinator said something."""
        now, member = self._now(), self._member
        # Also that there is none: a program that is told so must hear of the same one's return.
        primary = member.primary()
        other = primary.member if primary and primary.member != member.member else ""
        self._do(self._supervisor.follow(now, other))
        self._do(
            self._supervisor.renewed(now, left_ms=member.lease_left_ms(), lease_ms=member.lease_ms)
        )
        if self._progressing is None or self._progressing.done():
            self._progressing = self._run_aside(self._ask_progress())

    # ---- from one agent to the next ----

    def _resume(self, held: Handoff) -> None:
        handoff, lease_ms = (
            SupervisorHandoff.of(held.state["program"]),
            held.state["session"]["lease_ms"],
        )
        if held.main is not None:
            # The last agent may have died before it learned that the guardian had started it.
            handoff = replace(handoff, began=True)
        now = self._now()
        self._supervisor.resume(now, handoff, left_ms=held.until_ms - now, lease_ms=lease_ms)
        self._program, self._accepted = held.main, handoff.working

    def _leave(self, session: SessionHandoff | None) -> None:
        self._session = session
        self._bequeath()

    def _bequeath(self) -> None:
        """Leaves with the guardian what another agent needs to go on from here."""
        handoff, bequest = self._supervisor.handoff(), None
        if self._session is not None and handoff is not None:
            session, program = self._session.to_json(), handoff.told()
            bequest = {"agent": os.getpid(), "session": session, "program": program}
            if replication := self._replication():
                bequest["replication"] = int(replication.state)
        if bequest != self._bequest:
            self._bequest = bequest
            self._processes.set_handoff(bequest)

    # ---- what the supervisor decides ----

    def _do(self, actions: list[Action]) -> None:
        self._bequeath()  # First: whoever goes on must know what was begun, and what was given up.
        for action in actions:
            self._carry_out(action)
        self._down.set()
        if self._alarm is not None:
            self._alarm.cancel()
            self._alarm = None
        now = self._now()
        wake_at = self._supervisor.wake_at(now)
        if wake_at is not None:
            self._alarm = asyncio.get_running_loop().call_later(
                (wake_at - now) / 1000, lambda: self._do(self._supervisor.tick(self._now()))
            )

    def _carry_out(self, action: Action) -> None:
        match action:
            case SetKillDeadline(at_ms):
                supervisor = self._supervisor
                self._processes.set_kill_deadline(at_ms, supervisor.margin_ms, supervisor.grace_ms)
                self._set_will()
            case Start(grant):
                self._prepare(self._role_context(grant))
            case Stop(why):
                log.info("stopping the program: %s", why)
                self._checks.end()
                if self._program is not None:
                    self._processes.stop(self._program)
                elif self._preparing is not None:
                    self._preparing.cancel()
            case ChangeRole(change, grant):
                self._tell(change, self._role_context(grant, demoting=change == RoleChange.DEMOTE))
            case Interrupt():
                assert self._telling is not None
                self._telling.cancel()
            case Stopped():
                self._stopped.set()
            case StepDown(slot):
                self._run_aside(self._member.step_down(slot))
            case Report(fit, detail):
                self._fit, self._detail = fit, detail
                self._report()
            case Log(text, bad):
                log.log(logging.ERROR if bad else logging.INFO, text)
            case _:
                assert_never(action)

    def _set_will(self) -> None:
        """Leaves with the guardian what must happen if this process no longer can."""
        working = self._supervisor.working
        if working != self._willed:
            self._willed = working
            context = self._role_context(working, demoting=True)
            self._processes.set_cleanup_command(
                self._driver.cleanup_command(context) if working else (),
                context.environment(),
                WILL_MS,
            )

    def _prepare(self, context: RoleContext) -> None:
        preparing = self._preparing = asyncio.ensure_future(self._driver.prepare(context))

        def prepared(done: asyncio.Future[None]) -> None:
            self._preparing = None
            why = _failure(done)
            retry = self._must_retry(done, offline=not self._member.lease_left_ms())
            # A Stop that came after the task was done could not cancel it.
            if why or self._supervisor.phase == Phase.STOPPING:
                self._do(self._supervisor.exited(self._now(), why, retry=retry))
            else:
                self._launch(context)

        # Not inside the task: one that is cancelled before it began would never say so.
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
        self._look_after(self._processes.run(command, environment, main=True, stop=stop))

    def _look_after(self, program: GuardedProcess) -> None:
        self._program = program

        def started(pid: asyncio.Future[int]) -> None:
            if not pid.cancelled():
                self._checks.begin(pid.result())
                self._do(self._supervisor.started(self._now()))

        def ended(result: asyncio.Future[str]) -> None:
            self._program = None
            self._checks.end()
            self._do(self._supervisor.exited(self._now(), result.result()))

        program.pid.add_done_callback(started)
        program.ended.add_done_callback(ended)

    def _tell(self, change: RoleChange, context: RoleContext) -> None:
        log.info("%s: telling the program", change.value)
        telling = self._telling = asyncio.ensure_future(self._driver.change_role(change, context))

        def told(done: asyncio.Future[None]) -> None:
            why = _failure(done)
            retry = self._must_retry(done)
            self._do(self._supervisor.told(self._now(), not why, why, retry=retry))

        telling.add_done_callback(told)

    def _must_retry(self, done: asyncio.Future[None], *, offline: bool = False) -> bool:
        """Whether a step of the role failed through no fault of the program."""
        error = None if done.cancelled() else done.exception()
        retry = isinstance(error, CoordError if offline else RetryLater)
        waiting = str(error) if retry else ""
        if waiting and waiting != self._waiting:
            log.warning("waiting: %s", waiting)
        self._waiting = waiting
        return retry

    # ---- a database's driver ----

    def _restart(self, why: str) -> None:
        self._do(self._supervisor.restart(self._now(), why))

    def _replication(self) -> Replication | None:
        if self._database is None:
            return None
        ready = self._supervisor.phase == Phase.READY
        known = (self._database.replication() or self._inherited) if ready else None
        return known or Replication(state=ReplicationState.STARTING, detail=self._waiting)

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
                self._do(self._supervisor.progressed(self._now()))

    # ---- small things ----

    def _role_context(self, grant: Grant | None, *, demoting: bool = False) -> RoleContext:
        primary = self._member.primary()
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
        fit = self._fit and not self._driver.trouble
        # Both: the role's has the advice for the operator.
        advice = "" if self._driver.trouble in self._detail else self._driver.trouble
        detail = "; ".join(filter(None, (self._detail, advice)))
        self._member.report(
            "healthy" if fit else "failed",
            detail,
            progress=self._progress,
            replication=self._replication(),
        )

    async def _ask_progress(self) -> None:
        self._progress = await self._driver.progress()
        self._report()

    def _run_aside(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = asyncio.create_task(work)
        self._tasks.add(task)

        def finished(done: asyncio.Task[None]) -> None:
            self._tasks.discard(done)
            if why := _failure(done):
                log.warning("%s", why)

        task.add_done_callback(finished)
        return task

    def _now(self) -> int:
        return self._clock.member_ms()


def _failure(done: asyncio.Future[None]) -> str:
    """Why it failed; nothing if it did not."""
    if done.cancelled():
        return "called off"
    error = done.exception()
    if error is None:
        return ""
    if not isinstance(error, CoordError):
        log.error("a defect of the role", exc_info=error)
    return str(error) or type(error).__name__


def rules_of(settings: MemberConfig, role: Driver) -> Rules:
    program = settings.program
    return Rules(
        always=program.run == Run.ALWAYS,
        role_changes=role.role_changes,
        role_specific_start=role.role_specific_start,
        checks={
            check.name: CheckRule(rise=check.rise, fall=check.fall, host=check.about == About.HOST)
            for check in settings.checks
        },
        stop_timeout_ms=program.stop_timeout_ms,
        start_timeout_ms=program.start_timeout_ms,
        restarts=program.restarts,
        within_ms=program.within_ms,
    )


def strike(
    settings: MemberConfig,
    processes: GuardianClient,
    member: aio.Member,
    kind: str,
    duration_ms: int,
    drill_id: str,
) -> None:
    """Does what a drill asks for, to this member only: others of the agent go on."""
    if kind == "crash":
        (settings.state / SESSION).unlink(missing_ok=True)
    elif kind == "freeze" and settings.shared:
        log.warning("drill %s: %s is cut off for %d ms", drill_id, settings.name, duration_ms)
        member.simulate_partition(duration_ms)
        return
    processes.set_handoff(None)  # It shall be what it is called: nobody goes on from here.
    drill.perform(kind, duration_ms, drill_id)


def member_of(
    settings: MemberConfig,
    company: SharedConnection,
    keeper: LeaseTracker,
    on_promote: Callback,
    on_demote: Callback,
) -> aio.Member:
    identity = settings.member
    return company.member(
        identity.group,
        identity.id,
        address=identity.address,
        zone=identity.zone,
        region=identity.region,
        priority=identity.priority,
        nofailover=identity.nofailover,
        drillable=identity.drillable,
        capacity=1,  # One program serves one slot; more slots are for more members.
        on_promote=on_promote,
        on_demote=on_demote,
        witness=str(settings.socket),
        state_file=settings.state / SESSION,
        open_timeout_ms=JOIN_MS,
        tracker=keeper,
    )
