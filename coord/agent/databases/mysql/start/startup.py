"""Before the server starts: reads the facts and runs the steps of rules.py."""

import asyncio
import logging
from contextlib import suppress
from functools import partial
from typing import Final, assert_never

from coord.agent.databases.base import retried
from coord.agent.databases.lineage.group_record import UNKNOWN
from coord.agent.databases.lineage.rules import PromotionDecision
from coord.agent.databases.mysql.replication.context import Context
from coord.agent.databases.mysql.start.rules import RULES, Fact, Step
from coord.agent.databases.start_plan import StartRunner
from coord.agent.databases.storage.flags import Flag
from coord.agent.drivers.base import RetryLater, RoleContext
from coord.errors import CoordError, StorageError, Unavailable
from coord.interfaces import NodeMs

log = logging.getLogger("coord.agent")

POLL_S: Final = 0.3
OFFLINE_S: Final = 1.5
"""A standby that has data starts without the coordinator after this long."""
FIRST_BACKOFF_MS: Final = 2000
MAX_BACKOFF_MS: Final = 60_000


class Startup:
    def __init__(self, context: Context) -> None:
        self._context = context
        self._server = context.server
        self._requested: PromotionDecision | None = None
        """The standby's decision to be cloned, which only the next attempt uses. After a failure or
        a crash, the copy is compared with the primary again."""
        self._runner = StartRunner(RULES)
        self._group_state = UNKNOWN
        """The group's record. UNKNOWN until the current attempt has read it."""
        self._source = ""
        """The address to clone from. Valid once `Fact.SOURCE` is true in the current attempt."""
        self._clone_reason = ""
        """Why a clone is needed, as last reported. It is stored with the data that are set
        aside."""
        self._staged = ""
        """The name of the database that `Step.CREATE` has staged; empty until that has
        succeeded."""
        self._failure = ""
        """Why the last clone, or the query of its source, failed. A successful clone clears it."""
        self._backoff_ms = FIRST_BACKOFF_MS
        """The pause after the next failed clone. A failure doubles it, and a success resets it."""
        self._retry_at = NodeMs(0)
        """Before this time no clone begins, and no server is stopped for one."""

    def request_clone(self, decision: PromotionDecision) -> None:
        context = self._context
        self._report_clone(decision.reason)
        if context.now() >= self._retry_at:
            self._requested = decision
            context.restart(f"re-cloning: {decision.reason}")

    async def run(self, role_context: RoleContext) -> None:
        """Without a term, this keeps trying until there are data to start."""
        while True:
            read = partial(self._read, role_context, self._requested)
            run = partial(self._run_step, role_context, self._requested)
            self._requested, self._group_state = None, UNKNOWN
            with retried() if role_context.term else suppress(Unavailable, TimeoutError):
                return await self._runner.attempt(read, run)
            await asyncio.sleep(POLL_S)

    # ---- facts ----

    async def _read(
        self, role_context: RoleContext, requested: PromotionDecision | None, fact: Fact | Flag
    ) -> bool:
        match fact:
            case Flag():
                return self._server.marked(fact)
            case Fact.TERM:
                return bool(role_context.term)
            case Fact.EMPTY:
                return not self._server.name()
            case Fact.COMPLETE:
                return self._is_complete()
            case Fact.ONLINE:
                return self._group_state is not UNKNOWN
            case Fact.GROUP_HAS_DATA:
                return bool(self._group_state.data)
            case Fact.FOREIGN:
                return self._server.name() not in ("", self._group_state.data)
            case Fact.FORCED:
                return self._group_state.forced
            case Fact.CANNOT_FOLLOW:
                return requested is not None
            case Fact.EXPENDABLE:
                return requested is not None and requested.expendable
            case Fact.SOURCE:
                return self._context.now() >= self._retry_at and await self._find_source()

    def _is_complete(self) -> bool:
        return bool(self._server.name()) and not self._server.marked(Flag.INCOMPLETE)

    async def _find_source(self) -> bool:
        try:
            source = await self._context.source(self._group_state)
        except Unavailable as error:
            self._failure = f"cannot query the primary: {error.message}"
            return False
        self._source = source.address if source else ""
        return source is not None

    # ---- steps ----

    async def _run_step(
        self, role_context: RoleContext, requested: PromotionDecision | None, step: Step
    ) -> None:
        context, server = self._context, self._server
        match step:
            case Step.READ_RECORD if role_context.term:
                self._group_state = await context.group_record.read()
            case Step.READ_RECORD:
                with suppress(Unavailable, TimeoutError):
                    async with asyncio.timeout(OFFLINE_S if self._is_complete() else None):
                        self._group_state = await context.group_record.read()
            case Step.INSTALL:
                await self._install(self._group_state.data)
            case Step.CHECK_OTHERS:
                if reason := await context.tracker.why_not_create():
                    context.refuse(reason)
                context.set_problem("")
            case Step.CREATE:
                # A result that could not be registered yet is reused.
                if not self._staged or not server.directory.staged():
                    self._staged = ""
                    with context.bootstrap.attempt():
                        self._staged = await server.create()
            case Step.REGISTER:
                await context.group_record.set_promotable(
                    role_context.slot, role_context.term, self._staged, (context.member,)
                )
                await self._install(self._staged)
            case Step.REPORT_CLONE if server.marked(Flag.REINIT):
                self._report_clone("an operator ran coord-agent reinit")
            case Step.REPORT_CLONE if requested and self._is_complete():
                self._report_clone(requested.reason)
            case Step.REPORT_CLONE:
                self._report_clone("it has no data yet")
            case Step.CLONE | Step.CLONE_EXPENDABLE:
                await self._clone(expendable=step is Step.CLONE_EXPENDABLE)
            case Step.START_CANDIDATE:
                context.set_problem("")
            case Step.START_STANDBY:
                server.mark(Flag.DIVERGED, on=False)
            case Step.WAIT_FOR_SOURCE:
                raise RetryLater("there is no primary to copy from")
            case Step.REFUSE_EMPTY:
                context.refuse("it has no complete copy of its group's data")
            case Step.REFUSE_FOREIGN:
                context.refuse(
                    f"{server.data} holds database {server.name()}, but group {context.group} has "
                    f"{self._group_state.data}. To replace it with a clone of the primary, move it "
                    f"away or run coord-agent reinit"
                )
            case _:
                assert_never(step)

    async def _install(self, name: str) -> None:
        self._context.bootstrap.end()
        if not self._server.name():
            await self._server.finish_creation(name)

    def _report_clone(self, reason: str) -> None:
        self._clone_reason = reason
        self._context.set_problem("; ".join(filter(None, (reason, self._failure))))

    async def _clone(self, *, expendable: bool) -> None:
        """A failure ends the attempt, because `reinit --discard` has deleted the data by then."""
        context, name, reason = self._context, self._group_state.data, self._clone_reason
        log.info("copying the data of %s", self._source)
        context.tracker.reset()
        try:
            await self._server.clone(self._source, name, reason=reason, expendable=expendable)
        except CoordError as error:
            self._failure = f"cloning failed: {error.message}"
            log.log(
                logging.ERROR if isinstance(error, StorageError) else logging.WARNING, self._failure
            )
            self._retry_at = context.now() + self._backoff_ms
            self._backoff_ms = min(2 * self._backoff_ms, MAX_BACKOFF_MS)
            await self._server.prepare()
            raise RetryLater(self._failure) from None
        self._failure, self._backoff_ms = "", FIRST_BACKOFF_MS
