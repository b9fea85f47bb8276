"""Runs scheduled operations (`Appointment` records) on the leader when they are due.

A drill starts with a log entry that succeeds only once for each due time, and only the node that
submitted it runs the drill. A switchover is retried under the same request id, so it happens once.
A leader change in the middle can therefore lose the result, but never causes a second outage. A
restart records each of its steps, and the next leader continues it.
"""

import asyncio
import logging
from functools import partial
from typing import Final

from coord.core.commands import KeepAppointment
from coord.core.ids import LogIndex
from coord.core.planning.routers import move_allowance_ms
from coord.core.schedule import LATE_MS, Appointment, ScheduledAction, due_at_ms, next_due_ms
from coord.errors import CoordError, OutcomeUnknown, Rejected, Unavailable
from coord.interfaces import RandomSource
from coord.node.interface import Coordinator
from coord.server.admin.drills import Drills, format_outcome
from coord.server.admin.restart_runner import RestartRunner
from coord.server.admin.switchover import run_switchover
from coord.system.polling import pause

log = logging.getLogger(__name__)

POLL_INTERVAL_S: Final = 1.0
CONCURRENT_MAX: Final = 16
"""Operations in progress. Drills run one at a time, so that a problem can be traced to one."""
RESTARTS_MAX: Final = 100
"""Restarts in progress. They take minutes, and must not delay the other operations."""
INTERRUPTED_MS: Final = 180_000
"""A drill without a recorded outcome after this time has lost the node that ran it."""
RECORD_ATTEMPTS: Final = 20
"""About a minute without a majority; after that the drill counts as interrupted."""


class Scheduler:
    def __init__(self, coordinator: Coordinator, drills: Drills, rng: RandomSource) -> None:
        self._coordinator = coordinator
        self._drills = drills
        self._rng = rng
        self._running: dict[str, asyncio.Task[None]] = {}
        self._restarts: set[str] = set()
        """The ids in `_running` that are restarts."""
        self._drill_running = False
        self.waiting: dict[str, str] = {}
        """By operation id, the reason why a due operation has not started."""

    async def run(self) -> None:
        """Runs until cancelled."""
        try:
            while True:
                try:
                    self.start_due()
                except Exception:  # A failure must not stop the scheduler.
                    log.exception("could not check for due scheduled operations")
                await pause(POLL_INTERVAL_S)
        finally:
            for task in self._running.values():
                task.cancel()

    def start_due(self) -> None:
        """Starts the operations that are due, if this node is the leader."""
        appointments = self._coordinator.state.appointments
        if not self._coordinator.leading:
            self.waiting.clear()
            return
        for removed in self.waiting.keys() - appointments.keys():
            del self.waiting[removed]
        now_ms = self._coordinator.cluster_clock.now_ms()
        for operation in list(appointments.values()):
            if operation.id in self._running or not self._has_room(operation):
                continue
            if self._is_due(operation, now_ms):
                if operation.act is ScheduledAction.RESTART:
                    self._restarts.add(operation.id)
                task = asyncio.create_task(self._execute(operation, now_ms))
                self._running[operation.id] = task
                task.add_done_callback(partial(self._on_done, operation.id))

    def _has_room(self, operation: Appointment) -> bool:
        if operation.act is ScheduledAction.RESTART:
            return bool(operation.begun_ms) or len(self._restarts) < RESTARTS_MAX
        return len(self._running) - len(self._restarts) < CONCURRENT_MAX

    def _on_done(self, id: str, task: asyncio.Task[None]) -> None:
        del self._running[id]
        self._restarts.discard(id)
        if not task.cancelled() and (error := task.exception()) is not None:
            log.error("a scheduled operation failed", exc_info=error, extra={"id": id})

    def _is_due(self, operation: Appointment, now_ms: int) -> bool:
        clock = self._coordinator.cluster_clock
        if operation.restart is not None and operation.restart.immediate:
            return True
        if operation.begun_ms:
            moves_ms = 2 * move_allowance_ms(self._coordinator.state.groups.get(operation.group))
            return (
                operation.act is not ScheduledAction.DRILL
                or clock.age_ms(operation.begun_ms) > INTERRUPTED_MS + moves_ms
            )
        if operation.due_ms > now_ms or due_at_ms(operation, now_ms, steps=1) is None:
            self.waiting.pop(operation.id, None)
            return False
        if doubt := clock.why_doubtful(operation.due_ms):
            self.waiting[operation.id] = f"waits: {doubt}"
        return not doubt

    async def _execute(self, operation: Appointment, now_ms: int) -> None:
        try:
            if operation.act is ScheduledAction.RESTART:
                on_wait = partial(self._set_waiting, operation.id)
                await RestartRunner(self._coordinator, self._rng, operation, on_wait).run()
                return
            if operation.act is ScheduledAction.DRILL:
                outcome = await self._run_drill(operation)
            else:
                outcome = await self._run_switchover(operation, now_ms)
            if outcome:
                log.info(
                    "ran a scheduled operation",
                    extra={"group": operation.group, "outcome": outcome},
                )
                await self._record_outcome(operation, outcome)
        except (Unavailable, OutcomeUnknown) as error:
            # No majority, or leadership has moved. The current leader will try again.
            log.warning(
                "a scheduled operation was postponed",
                extra={"id": operation.id, "why": error.message},
            )

    def _set_waiting(self, id: str, why: str) -> None:
        self.waiting[id] = why and f"waits: {why}"

    async def _run_switchover(self, operation: Appointment, now_ms: int) -> str:
        """Returns the outcome to record, or "" if the switchover did not start."""

        async def switch(*, dry_run: bool) -> LogIndex:
            return await run_switchover(
                self._coordinator,
                operation.group,
                operation.slot,
                operation.to,
                reason=operation.reason or "as scheduled",
                actor=operation.actor,
                request_id=f"switchover/appointment-{operation.id}-{operation.due_ms}",
                dry_run=dry_run,
            )

        if not operation.begun_ms:
            refusal = ""
            try:
                await switch(dry_run=True)
            except Rejected as error:
                refusal = error.message
            if refusal and now_ms < operation.due_ms + LATE_MS:
                self.waiting[operation.id] = f"waits: {refusal}"
                return ""
            if not await self._claim(operation):
                return ""
            if refusal:
                return f"given up: {refusal}"
        try:
            return f"done, log index {await switch(dry_run=False)}"
        except (Unavailable, OutcomeUnknown):
            raise
        except CoordError as error:
            return f"failed: {error.message}"

    async def _run_drill(self, operation: Appointment) -> str:
        group = self._coordinator.state.groups[operation.group]
        if operation.begun_ms:
            return await self._drills.record_interrupted(group, operation.kind, operation.actor)
        if self._drill_running:
            return ""
        self._drill_running = True
        try:
            self._drills.check(group, operation.kind)
            if unready := self._drills.why_not_ready(group):
                self.waiting[operation.id] = (
                    f"waits until every standby is eligible ({'; '.join(unready)})"
                )
                return ""
            if not await self._claim(operation):
                return ""
            request_id = f"drill/appointment-{operation.id}-{operation.due_ms}"
            return format_outcome(
                await self._drills.run(group, operation.kind, operation.actor, request_id)
            )
        except Rejected as error:
            self.waiting[operation.id] = f"waits: {error.message}"
            return ""
        finally:
            self._drill_running = False

    async def _claim(self, operation: Appointment) -> bool:
        """Records the start. False if another leader has started it, or it was cancelled."""
        self.waiting.pop(operation.id, None)
        command = KeepAppointment(
            # A new id each time, so that no leader gets the stored result of another's claim.
            request_id=f"begin/{self._rng.token(12).hex()}",
            id=operation.id,
            due_ms=operation.due_ms,
            at_ms=self._coordinator.cluster_clock.now_ms(),
        )
        try:
            await self._coordinator.submit(command)
        except Rejected:
            return False
        return True

    async def _record_outcome(self, operation: Appointment, outcome: str) -> None:
        now_ms = self._coordinator.cluster_clock.now_ms()
        command = KeepAppointment(
            request_id=f"end/{self._rng.token(12).hex()}",
            id=operation.id,
            due_ms=operation.due_ms,
            outcome=outcome,
            next_ms=next_due_ms(operation, now_ms),
            at_ms=now_ms,
        )
        for _ in range(RECORD_ATTEMPTS):
            try:
                await self._coordinator.submit(command)
            except (Unavailable, OutcomeUnknown):
                await asyncio.sleep(POLL_INTERVAL_S)
            except Rejected as error:
                log.info(
                    "a scheduled operation was removed while it ran", extra={"why": error.message}
                )
                return
            else:
                return
