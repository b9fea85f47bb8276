"""Runs one rolling restart on the leader, from the point that its record has reached.

Each change of phase is a log entry that names the record's revision, so of two leaders only one can
make it. The time limits of a step are local: they start again under a new leader.
"""

import asyncio
import logging
from collections.abc import Callable
from dataclasses import replace
from typing import Any, Final

from coord.core.commands import AdvanceRestart, AskedRelease, AskRelease
from coord.core.drain_times import drain_timeout_ms
from coord.core.ids import Term, WallMs
from coord.core.planning.routers import move_allowance_ms
from coord.core.restarts import (
    Restart,
    RestartMethod,
    RestartOptions,
    RestartPhase,
    RestartStatus,
    RestartStep,
    describe_remainder,
)
from coord.core.schedule import LATE_MS, Appointment
from coord.errors import Conflict, CoordError, OutcomeUnknown, Rejected, Unavailable
from coord.interfaces import RandomSource
from coord.node.interface import Coordinator
from coord.server.admin.restart_plan import ONLY_STANDBY, GroupSurvey, Obstacle
from coord.server.admin.switchover import run_switchover
from coord.system.timeouts import scaled

log = logging.getLogger(__name__)

POLL_S: Final = 0.1
SETTLE_MS: Final = 2_500
"""Until the members have reported a setting that was changed just before the request."""
DRAIN_MS: Final = 4_000
"""For load balancers to notice that a standby gets no clients, and for its requests to end."""
FAULT_MS: Final = 30_000
"""How long a fault may hold up a step."""
STEP_MS: Final = 600_000
"""How long a step may take."""


class _Stop(Exception):
    """The restart ends here."""


def check_consent(steps: tuple[RestartStep, ...], options: RestartOptions) -> None:
    """Raises Conflict, with the fact `downtime`."""
    step = next((step for step in steps if step.downtime), None)
    if step is not None and not options.allow_downtime:
        downtime = f"restarting {step.member} causes downtime: {step.downtime}"
        raise Conflict(f"{downtime}. To accept that, add --yes", downtime=downtime)


def check_health(survey: GroupSurvey, steps: tuple[RestartStep, ...]) -> None:
    """Raises Conflict if a fault would hold up the first step."""
    obstacle = survey.obstacle_to(steps[0].member) if steps else None
    if obstacle is not None and obstacle.fault:
        raise Conflict(
            f"the group cannot do without {steps[0].member} now: {obstacle.why}. Repair that "
            f"first, or drain a member that is to stay out of service",
            group=survey.group.name,
        )


class RestartRunner:
    def __init__(
        self,
        coordinator: Coordinator,
        rng: RandomSource,
        operation: Appointment,
        on_wait: Callable[[str], None],
    ) -> None:
        """`on_wait` gets what the restart is waiting for, or an empty string."""
        assert operation.restart is not None
        self._coordinator = coordinator
        self._rng = rng
        self._operation = operation
        self._options = operation.restart
        self._on_wait = on_wait
        self._step_since_ms = self._phase_since_ms = self._sound_ms = self._now_ms()
        """`_sound_ms`: when no fault was last in the way."""

    async def run(self) -> None:
        """Returns when the restart has ended, or cannot begin yet. Raises Unavailable and
        OutcomeUnknown, after which a leader has to run it again."""
        try:
            if not self._operation.begun_ms:
                await self._begin()
            await self._stop_if_late()
            while (restart := self._running()) is not None:
                await self._poll(restart)
        except Rejected as error:  # It was cancelled, or another leader has moved it on.
            log.info("a restart has changed meanwhile", extra={"why": error.message})

    def _running(self) -> Restart | None:
        group = self._coordinator.state.groups.get(self._operation.group)
        restart = group.restart if group else None
        return restart if restart and restart.id == self._operation.id else None

    def _survey(self) -> GroupSurvey:
        return GroupSurvey(self._coordinator, self._operation.group)

    def _now_ms(self) -> int:
        return self._coordinator.leader_view().leases.now_ms

    async def _begin(self) -> None:
        operation, options, clock = self._operation, self._options, self._coordinator.cluster_clock
        if options.immediate and (options.pending or self._survey().group.data):
            await asyncio.sleep(max(0, scaled(SETTLE_MS) - clock.age_ms(operation.due_ms)) / 1000)
        survey, now_ms = self._survey(), clock.now_ms()
        if (other := survey.group.restart) is not None:
            self._on_wait(f"restart {other.id} is running")
            return
        restart = Restart(
            id=operation.id,
            actor=operation.actor,
            reason=operation.reason,
            at_ms=now_ms,
            promotable=len(set(survey.group.heirs) & survey.live.keys()),
        )
        late_ms = now_ms - operation.due_ms
        try:
            steps = survey.plan(options)
            check_consent(steps, options)
            check_health(survey, steps)
            refusal = "it could not start in time" if late_ms > LATE_MS else ""
        except (Rejected, Unavailable) as error:
            steps, refusal = (), error.message
            if late_ms < (scaled(FAULT_MS) if options.immediate else LATE_MS):
                self._on_wait(refusal)
                return
        if refusal:
            await self._store(replace(restart, outcome=f"nothing was restarted: {refusal}"))
        else:
            await self._store(replace(restart, steps=steps))

    async def _stop_if_late(self) -> None:
        """After a long outage of the nodes, nobody expects the remaining steps. Not `age_ms`, which
        leaves out the time for which all nodes were down."""
        if (restart := self._running()) is None:
            return
        idle_ms = self._coordinator.cluster_clock.now_ms() - restart.changed_ms
        if idle_ms > LATE_MS:
            why = f"it was interrupted for {idle_ms // 60_000} min"
            await self._update(restart, outcome=self._describe_stop(restart, why))

    async def _poll(self, restart: Restart) -> None:
        try:
            survey = self._survey()
            obstacle = await self._advance(restart, survey)
            if obstacle is None:
                return
            now_ms = self._now_ms()
            if not obstacle.fault:
                self._sound_ms = now_ms
            step_ms = STEP_MS + move_allowance_ms(survey.group)
            if now_ms - self._sound_ms > scaled(FAULT_MS) or now_ms - self._step_since_ms > step_ms:
                raise _Stop(obstacle.why)
        except _Stop as stop:
            await self._update(restart, outcome=self._describe_stop(restart, str(stop)))
            return
        self._on_wait(obstacle.why)
        await asyncio.sleep(POLL_S)

    async def _advance(self, restart: Restart, survey: GroupSurvey) -> Obstacle | None:
        """Makes one change, or returns what it has to wait for. Raises _Stop."""
        step = restart.step
        if step is None:
            return await self._finish(restart, survey)
        if restart.phase == RestartPhase.WAITING:
            return await self._start_step(restart, step, survey)
        candidate = survey.live.get(step.member)
        if restart.withdrawn and step.member in survey.slots:
            raise _Stop(f"{step.member} was made primary")
        if restart.phase == RestartPhase.DRAINING and self._is_needed(step, survey):
            await self._update(restart, phase=RestartPhase.WAITING)
            return None
        if candidate is None:
            return Obstacle(f"{step.member} is not live")
        status = candidate.report.restart
        if status is None or status.step != restart.step_id:
            return Obstacle(f"the agent of {step.member} has not confirmed the step")
        if status.failure:
            raise _Stop(f"{step.member} did not come back: {status.failure}")
        match restart.phase:
            case RestartPhase.MOVING:
                return await self._move(restart, step, status, survey)
            case RestartPhase.DRAINING:
                return await self._drain(restart, step, status, survey)
            case RestartPhase.RESTARTING:
                return await self._restart(restart, step, status, survey)
            case _:
                return await self._rejoin(restart, step, survey)

    # ---- the phases of a step ----

    async def _start_step(
        self, restart: Restart, step: RestartStep, survey: GroupSurvey
    ) -> Obstacle | None:
        """Roles may have changed since the plan was made, so the method is chosen again."""
        member, consent = step.member, self._options.allow_downtime
        if obstacle := survey.obstacle_to(member):
            return obstacle
        primary_first = step.method == RestartMethod.IN_PLACE and not step.downtime
        if member not in survey.slots:
            if primary_first:
                raise _Stop(f"{member} is no longer primary")
            step = RestartStep(member=member, downtime=ONLY_STANDBY * survey.commits_need(member))
        elif not primary_first and survey.has_successor():
            step = RestartStep(member=member, method=RestartMethod.SWITCHOVER)
        elif step.method != RestartMethod.IN_PLACE:
            return Obstacle(f"no other member can take over from {member}")
        elif reason := survey.why_not_in_place(member):
            return Obstacle(reason)
        if step.downtime and not consent:
            return Obstacle(f"restarting {member} would cause downtime: {step.downtime}")
        phase = {
            RestartMethod.STANDBY: RestartPhase.DRAINING,
            RestartMethod.SWITCHOVER: RestartPhase.MOVING,
            RestartMethod.IN_PLACE: RestartPhase.RESTARTING,
        }[step.method]
        slot = survey.slots.get(member)
        await self._update(
            restart,
            steps=(*restart.steps[: restart.done], step, *restart.steps[restart.done + 1 :]),
            phase=phase,
            term=Term(0) if slot is None else survey.group.slots[slot].term,
        )
        return None

    async def _move(
        self, restart: Restart, step: RestartStep, status: RestartStatus, survey: GroupSurvey
    ) -> Obstacle | None:
        index = survey.slots.get(step.member)
        if index is None:
            # Until the successor serves, the member must remain able to take the slot back.
            if vacancy := survey.vacancy():
                return Obstacle(vacancy)
            for owner, owned in survey.slots.items():
                if survey.group.slots[owned].starting:
                    return survey.obstacle_of(owner)
            phase = RestartPhase.RESTARTING if status.stopped else RestartPhase.DRAINING
            await self._update(restart, phase=phase)
            return None
        slot = survey.group.slots[index]
        if slot.term != restart.term:
            raise _Stop(f"no successor of {step.member} began to serve, so it has its slot again")
        if slot.release is not None:
            return Obstacle(f"{step.member} is handing over", fault=False)
        try:
            await run_switchover(
                self._coordinator,
                survey.group.name,
                index,
                "",
                reason=self._reason(step),
                actor=restart.actor,
                request_id=self._request_id(),
                force=self._options.force,
            )
        except (Unavailable, OutcomeUnknown):
            raise
        except Rejected as error:
            return Obstacle(error.message, fault="behind" not in error.facts)
        except CoordError as error:
            if survey.group.name in self._coordinator.state.groups:
                new = self._coordinator.state.owner_of(survey.group.name, index)
                if new is None or new.member != error.facts.get("member"):
                    raise _Stop(error.message) from None
        return Obstacle("the successor is starting", fault=False)

    def _is_needed(self, step: RestartStep, survey: GroupSurvey) -> bool:
        """Whether a member that is draining must return to service, as another has failed."""
        status = survey.live[step.member].report.restart if step.member in survey.live else None
        if status is not None and status.stopped:
            return False
        obstacle = survey.obstacle_to(step.member)
        stalls = survey.commits_need(step.member) and not self._options.allow_downtime
        return stalls or (obstacle is not None and obstacle.fault)

    async def _drain(
        self, restart: Restart, step: RestartStep, status: RestartStatus, survey: GroupSurvey
    ) -> Obstacle | None:
        if not status.stopped:
            if obstacle := survey.obstacle_to(step.member):
                return obstacle
            for owner in survey.slots.keys() & survey.live if survey.group.data else ():
                primary = survey.live[owner].report.restart
                if primary is None or primary.step != restart.step_id or primary.awaits_member:
                    return Obstacle(f"commits on {owner} still wait for {step.member}")
            waited_ms = survey.now_ms - self._phase_since_ms
            if waited_ms < DRAIN_MS:
                return Obstacle("", fault=False)
            group, handle = survey.group, survey.live[step.member].session.handle
            in_use = self._coordinator.router_reports.is_in_use(group, handle, survey.now_ms)
            if in_use and waited_ms < drain_timeout_ms(group.spec.release_timeout_ms):
                return Obstacle(f"routers still have requests at {step.member}", fault=False)
        await self._update(restart, phase=RestartPhase.RESTARTING)
        return None

    async def _restart(
        self, restart: Restart, step: RestartStep, status: RestartStatus, survey: GroupSurvey
    ) -> Obstacle | None:
        if status.stopped and status.ready:
            await self._update(restart, phase=RestartPhase.REJOINING)
            return None
        index = survey.slots.get(step.member)
        slot = None if index is None else survey.group.slots[index]
        unasked = slot is not None and slot.term == restart.term and slot.release is None
        if index is not None and unasked and not status.stopped:
            # A move to the owner itself: routers hold their callers as in any other move.
            move = AskedRelease(
                group=survey.group.name, slot=index, term=restart.term, to=step.member
            )
            command = AskRelease(
                request_id=self._request_id(),
                asked=(move,),
                reason=self._reason(step),
                at_ms=self._coordinator.cluster_clock.now_ms(),
            )
            try:
                await self._coordinator.submit(command)
            except Rejected as error:
                raise _Stop(error.message) from None
        return survey.obstacle_of(step.member) or Obstacle("", fault=False)

    async def _rejoin(
        self, restart: Restart, step: RestartStep, survey: GroupSurvey
    ) -> Obstacle | None:
        if obstacle := survey.obstacle_of(step.member):
            return obstacle
        # With a count of synchronous standbys, another one may have taken its place.
        heirs = survey.group.heirs
        if step.member not in heirs and len(heirs) < restart.promotable:
            return Obstacle(f"{step.member} is not promotable yet", fault=False)
        await self._update(restart, done=restart.done + 1, phase=RestartPhase.WAITING)
        return None

    async def _finish(self, restart: Restart, survey: GroupSurvey) -> Obstacle | None:
        members = list(dict.fromkeys(step.member for step in restart.steps))
        for member in members:
            if obstacle := survey.obstacle_of(member):
                return obstacle
            pending = survey.pending(member)
            if pending is None and (survey.group.data or self._options.pending):
                return Obstacle(f"{member} has not reported whether a restart is pending")
            if pending:
                names = ", ".join(setting.name for setting in pending)
                raise _Stop(
                    f"{member} still has a restart pending for {names}, which has changed again "
                    f"or is lower than on the primary"
                )
        for member in (self._options.members or survey.live) if self._options.pending else ():
            if pending := survey.pending(member):
                names = ", ".join(setting.name for setting in pending)
                raise _Stop(f"{member} has a restart pending for {names}, which it reported later")
        outcome = f"restarted {', '.join(members)}" if members else "no program needed a restart"
        await self._update(restart, outcome=outcome, succeeded=True)
        return None

    # ---- the record ----

    def _reason(self, step: RestartStep) -> str:
        reason = self._operation.reason
        return f"restart of {step.member}" + (f": {reason}" if reason else "")

    def _describe_stop(self, restart: Restart, why: str) -> str:
        survey = self._survey()
        serving = [member for member in survey.slots if survey.obstacle_of(member) is None]
        state = f"serving: {', '.join(serving[:8]) or 'no member'}"
        return f"{why or 'the step took too long'}; {describe_remainder(restart)}; {state}"

    def _request_id(self) -> str:
        return f"restart/{self._rng.token(12).hex()}"

    async def _update(self, restart: Restart, **changes: Any) -> None:
        await self._store(replace(restart, revision=restart.revision + 1, **changes))
        if "done" in changes:
            self._step_since_ms = self._phase_since_ms

    async def _store(self, restart: Restart) -> None:
        now_ms = WallMs(self._coordinator.cluster_clock.now_ms())
        restart = replace(restart, changed_ms=now_ms)
        await self._coordinator.submit(
            AdvanceRestart(request_id=self._request_id(), restart=restart, at_ms=now_ms)
        )
        self._on_wait("")
        if restart.outcome:
            extra = {"group": self._operation.group, "outcome": restart.outcome}
            log.info("a restart has ended", extra=extra)
        self._phase_since_ms = self._sound_ms = self._now_ms()
