"""Before the server starts: decides whether its data is created, cloned or used as it is."""

import asyncio
import logging
from typing import Final

from coord.agent.drivers.base import RetryLater, RoleContext
from coord.agent.drivers.flags import Flag
from coord.agent.drivers.group_record import GroupState
from coord.agent.drivers.lineage import PromotionDecision, PromotionStep
from coord.agent.drivers.mysql.context import Context
from coord.errors import CoordError, OutcomeUnknown, StorageError, Unavailable
from coord.interfaces import NodeMs

log = logging.getLogger("coord.agent")

POLL_S: Final = 0.3
COORDINATOR_TIMEOUT_S: Final = 1.5
"""A standby that has data starts without the coordinator after this long."""
FIRST_BACKOFF_MS: Final = 2000
MAX_BACKOFF_MS: Final = 60_000


class Startup:
    def __init__(self, context: Context) -> None:
        self._context = context
        self._server = context.server
        self._requested: PromotionDecision | None = None
        """Not stored: after a failure or a crash the copy is compared with the primary again."""
        self._staged = ""
        """The name of the database that has been staged."""
        self._failure = ""
        self._backoff_ms = FIRST_BACKOFF_MS
        self._retry_at = NodeMs(0)

    def request_clone(self, decision: PromotionDecision) -> None:
        context = self._context
        context.set_objection("; ".join(filter(None, (decision.reason, self._failure))))
        if context.now() >= self._retry_at:
            self._requested = decision
            context.restart(f"re-cloning: {decision.reason}")

    def _has_data(self) -> bool:
        return bool(self._server.name()) and not self._server.marked(Flag.INCOMPLETE)

    def _foreign(self, group_state: GroupState) -> str:
        name = self._server.name()
        if not name or not group_state.data or name == group_state.data:
            return ""
        return (
            f"{self._server.data} holds database {name}, but group {self._context.group} "
            f"has {group_state.data}. To replace it with a clone of the primary, move it away or "
            f"run coord-agent reinit"
        )

    async def _read_group_state(self) -> GroupState:
        group_state = await self._context.group_record.read()
        if group_state.data:
            self._context.bootstrap.end()
        if group_state.data and not self._server.name():
            await self._server.finish_creation(group_state.data)
        return group_state

    async def for_primary(self, role_context: RoleContext) -> None:
        context, server = self._context, self._server
        self._requested = None
        try:
            group_state = await self._read_group_state()
        except Unavailable as error:
            raise RetryLater(error.message) from None
        if group_state.data and (self._foreign(group_state) or not self._has_data()):
            context.set_objection(
                self._foreign(group_state) or "it has no complete copy of its group's data"
            )
            raise RetryLater(context.objection)
        if server.name():
            context.set_objection("")
        else:
            await self._require_no_database()
            name = await self._create()
            await self._require_no_database()  # A member may have joined meanwhile.
            try:
                await context.group_record.set_promotable(
                    role_context.slot, role_context.term, name, (context.member,)
                )
            except (Unavailable, OutcomeUnknown) as error:
                raise RetryLater(error.message) from None
            context.bootstrap.end()
            await server.finish_creation(name)

    async def _create(self) -> str:
        server = self._server
        # A result that could not be registered yet is reused.
        if not self._staged or not server.directory.staged():
            self._staged = ""
            with self._context.bootstrap.attempt():
                self._staged = await server.create()
        return self._staged

    async def _require_no_database(self) -> None:
        context = self._context
        try:
            context.set_objection(await context.tracker.creation_objection())
        except Unavailable as error:
            raise RetryLater(error.message) from None
        if context.objection:
            raise RetryLater(context.objection)

    async def for_standby(self) -> None:
        """Existing data is started even if cloning fails: a successor may have to query it."""
        context, server = self._context, self._server
        requested, self._requested = self._requested, None
        while True:
            try:
                async with asyncio.timeout(COORDINATOR_TIMEOUT_S if self._has_data() else None):
                    group_state = await self._read_group_state()
                    if not group_state.data and not server.name():
                        context.set_objection(await context.tracker.creation_objection())
            except (Unavailable, TimeoutError):
                group_state = GroupState("", ())
            foreign = self._foreign(group_state)
            usable = self._has_data() and not foreign
            if server.directory.reinit_requested():
                requested = PromotionDecision(
                    PromotionStep.RECLONE, "an operator ran coord-agent reinit"
                )
            elif foreign:
                requested = None
                context.set_objection(foreign)
            elif not usable:
                requested = PromotionDecision(
                    PromotionStep.RECLONE, "it has no data yet", expendable=True
                )
            if (
                requested and group_state.data and await self._clone(requested, group_state)
            ) or (usable and self._has_data()):
                server.mark(Flag.DIVERGED, on=False)
                return
            requested = None
            await asyncio.sleep(POLL_S)

    async def _clone(self, decision: PromotionDecision, group_state: GroupState) -> bool:
        context = self._context
        context.set_objection("; ".join(filter(None, (decision.reason, self._failure))))
        if context.now() < self._retry_at:
            return False
        try:
            if (source := await context.source(group_state)) is None:
                return False
        except Unavailable as error:
            self._failure = f"cannot query the primary: {error.message}"
            return False
        log.info("copying the data of %s", source.address)
        context.tracker.reset()
        try:
            await self._server.clone(
                source.address,
                group_state.data,
                reason=decision.reason,
                # The comparison may have been with the predecessor of a forced primary.
                expendable=decision.expendable and not (group_state.forced and self._has_data()),
            )
        except CoordError as error:
            self._failure = f"cloning failed: {error.message}"
            log.log(
                logging.ERROR if isinstance(error, StorageError) else logging.WARNING, self._failure
            )
            self._retry_at = context.now() + self._backoff_ms
            self._backoff_ms = min(2 * self._backoff_ms, MAX_BACKOFF_MS)
            await self._server.prepare()
            return False
        self._failure, self._backoff_ms = "", FIRST_BACKOFF_MS
        return True
