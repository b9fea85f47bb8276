"""Keeps appointments when their time comes, on whichever node leads.

A drill is begun by an entry in the log that counts only once for each time: whoever has it applied
kills, and nobody else does. A switchover may be asked for twice under the same request id, and
happens once. So a change of leader in the midst of it costs a record, never a second outage.
"""

import asyncio
import logging
from functools import partial
from typing import Final

from coord.core.commands import KeepAppointment
from coord.core.ids import LogIndex, WallMs
from coord.core.schedule import LATE_MS, Appointment, ScheduledAction, due_at_ms, next_due_ms
from coord.errors import CoordError, OutcomeUnknown, Rejected, Unavailable
from coord.node.port import Coordinator
from coord.ports import Clock, RandomSource
from coord.server.admin.drills import Drills, outcome_noted
from coord.server.admin.switchover import run_switchover

log = logging.getLogger("coord.server.keeper")

LOOK_EVERY_S: Final = 1.0
KEPT_AT_ONCE: Final = 16
"""Drills are held one at a time: two at once could hide which of them hurt."""
INTERRUPTED_MS: Final = 180_000
"""A drill that has not told its outcome by then has lost the node that held it."""
TELL_TRIES: Final = 20
"""About a minute without a majority; after that the drill counts as interrupted."""


class Keeper:
    def __init__(
        self, coordinator: Coordinator, drills: Drills, clock: Clock, rng: RandomSource
    ) -> None:
        self._coordinator = coordinator
        self._drills = drills
        self._clock = clock
        self._rng = rng
        self._keeping: dict[str, asyncio.Task[None]] = {}
        self._drilling = False
        self.waiting: dict[str, str] = {}
        """By id: why what is due has not begun."""

    async def run(self) -> None:
        """Until cancelled."""
        try:
            while True:
                try:
                    self.look()
                except Exception:  # One that is broken must not keep the others from their time.
                    log.exception("what is due could not be looked at")
                await asyncio.sleep(LOOK_EVERY_S)
        finally:
            for task in self._keeping.values():
                task.cancel()

    def look(self) -> None:
        """Begins what is due."""
        appointments = self._coordinator.state.appointments
        if not self._coordinator.leading:
            self.waiting.clear()
            return
        for known in [known for known in self.waiting if known not in appointments]:
            del self.waiting[known]
        now_ms = self._clock.wall_ms()
        for one in list(appointments.values()):
            if len(self._keeping) >= KEPT_AT_ONCE:
                return
            if one.id not in self._keeping and self._is_due(one, now_ms):
                task = asyncio.create_task(self._keep(one, now_ms))
                self._keeping[one.id] = task
                task.add_done_callback(partial(self._kept, one.id))

    def _kept(self, id: str, task: asyncio.Task[None]) -> None:
        del self._keeping[id]
        if not task.cancelled() and (error := task.exception()) is not None:
            log.error("keeping an appointment failed", exc_info=error, extra={"id": id})

    def _is_due(self, one: Appointment, now_ms: int) -> bool:
        if one.begun_ms:
            return one.act is ScheduledAction.SWITCHOVER or now_ms > one.begun_ms + INTERRUPTED_MS
        return one.due_ms <= now_ms and due_at_ms(one, now_ms, steps=1) is not None

    async def _keep(self, one: Appointment, now_ms: int) -> None:
        try:
            if one.act is ScheduledAction.DRILL:
                outcome = await self._drill(one)
            else:
                outcome = await self._switch(one, now_ms)
            if outcome:
                log.info("kept an appointment", extra={"group": one.group, "outcome": outcome})
                await self._tell(one, outcome)
        except (Unavailable, OutcomeUnknown) as error:
            # No majority now, or another node leads: it is looked at again, there or here.
            log.warning("an appointment must wait", extra={"id": one.id, "why": error.message})

    async def _switch(self, one: Appointment, now_ms: int) -> str:
        """How it went; empty: not yet."""

        async def switch(*, dry_run: bool) -> LogIndex:
            return await run_switchover(
                self._coordinator,
                one.group,
                one.slot,
                one.to,
                reason=one.reason or "as scheduled",
                actor=one.actor,
                request_id=f"switchover/appointment-{one.id}-{one.due_ms}",
                dry_run=dry_run,
            )

        if not one.begun_ms:
            refusal = ""
            try:
                await switch(dry_run=True)
            except Rejected as error:
                refusal = error.message
            if refusal and now_ms < one.due_ms + LATE_MS:
                self.waiting[one.id] = f"waits: {refusal}"
                return ""
            if not await self._begin(one):
                return ""
            if refusal:
                return f"given up: {refusal}"
        try:
            return f"done, log index {await switch(dry_run=False)}"
        except (Unavailable, OutcomeUnknown):
            raise
        except CoordError as error:
            return f"failed: {error.message}"

    async def _drill(self, one: Appointment) -> str:
        group = self._coordinator.state.groups[one.group]
        if one.begun_ms:
            return await self._drills.interrupted(group, one.kind, one.actor)
        if self._drilling:
            return ""
        self._drilling = True
        try:
            self._drills.check(group, one.kind)
            if unready := self._drills.unready(group):
                self.waiting[one.id] = f"waits until every standby is fit ({'; '.join(unready)})"
                return ""
            if not await self._begin(one):
                return ""
            request_id = f"drill/appointment-{one.id}-{one.due_ms}"
            return outcome_noted(await self._drills.run(group, one.kind, one.actor, request_id))
        except Rejected as error:
            self.waiting[one.id] = f"waits: {error.message}"
            return ""
        finally:
            self._drilling = False

    async def _begin(self, one: Appointment) -> bool:
        """False: another leader has begun it, or it was cancelled."""
        self.waiting.pop(one.id, None)
        command = KeepAppointment(
            # Never the same twice: each leader must get an answer of its own.
            request_id=f"begin/{self._rng.token(12).hex()}",
            id=one.id,
            due_ms=one.due_ms,
            at_ms=WallMs(self._clock.wall_ms()),
        )
        try:
            await self._coordinator.submit(command)
        except Rejected:
            return False
        return True

    async def _tell(self, one: Appointment, outcome: str) -> None:
        now_ms = WallMs(self._clock.wall_ms())
        command = KeepAppointment(
            request_id=f"end/{self._rng.token(12).hex()}",
            id=one.id,
            due_ms=one.due_ms,
            outcome=outcome,
            next_ms=next_due_ms(one, now_ms),
            at_ms=now_ms,
        )
        for _ in range(TELL_TRIES):
            try:
                await self._coordinator.submit(command)
            except (Unavailable, OutcomeUnknown):
                await asyncio.sleep(LOOK_EVERY_S)
            except Rejected as error:
                log.info("an appointment had gone meanwhile", extra={"why": error.message})
                return
            else:
                return
