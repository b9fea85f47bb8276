"""Runs a standby: compares it with the primary, keeps it replicating, and reports its state."""

import asyncio
import logging
import math
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from typing import Final, NoReturn

from pymysql.constants import CR

from coord.agent.databases.lineage.group_record import GroupState
from coord.agent.databases.lineage.rules import PromotionDecision, PromotionStep, errant
from coord.agent.databases.mysql.checks.probe import PEER_S
from coord.agent.databases.mysql.config.accounts import replication_credentials
from coord.agent.databases.mysql.config.options import canonical
from coord.agent.databases.mysql.config.settings import Mysql
from coord.agent.databases.mysql.events.scheduler import CYCLE_S as EVENTS_CYCLE_S
from coord.agent.databases.mysql.replication import rolled_back, unsynced
from coord.agent.databases.mysql.replication.context import Context, Source, repeat
from coord.agent.databases.mysql.replication.locks import release_locks
from coord.agent.databases.mysql.replication.memory_tables import ROW_ERRORS, table_to_clone
from coord.agent.databases.mysql.server.binlog import Position, files_with
from coord.agent.databases.mysql.server.connections import error_number
from coord.agent.databases.mysql.server.control import READ_TIMEOUT_S
from coord.agent.databases.mysql.server.state import LOCK_WAIT, ReplicaStatus, ServerState
from coord.agent.databases.mysql.synchronous.large_transactions import announce_growth
from coord.agent.databases.mysql.synchronous.promotable import eligible
from coord.agent.databases.replication.history import History
from coord.agent.databases.replication.replay_lag import ReplayLag
from coord.agent.databases.settings import SynchronousMode
from coord.agent.databases.signs import Pace, Sign
from coord.agent.databases.storage.flags import Flag
from coord.core.replication import Replication, ReplicationState, SyncMode
from coord.core.warnings import StatusWarning
from coord.errors import StorageError, Unavailable
from coord.interfaces import NodeMs
from coord.system.polling import pause
from coord.system.timeouts import scaled

log = logging.getLogger("coord.agent")

CYCLE_S: Final = 0.7
STEADY_S: Final = 2.0
"""The period of the cycle while the standby keeps up, and commits are the only sign. The
last cycle before a rest is never left out."""
JOIN_CYCLE_S: Final = 0.04
JOIN_MS: Final = 3000
"""After a change of primary or source, cycles are short for at most this long."""
RETRY_MS: Final = 5000
"""The delay between restarts of a replication thread that fails."""
UNANSWERED_MS: Final = 1500
"""In failsafe mode, the last known primary is queried when no node has answered for this long."""
COMPARE_LAG_MS: Final = 2000
"""A standby that is further behind begins no comparison of its tables."""
RESUME_MS: Final = 2000
"""How long after a comparison's pause the driver may still report a state from within it."""
REINIT: Final = "fix the cause, or replace this copy: coord-agent reinit"
NEW_RELAY_LOG: Final = "it replaces its relay log when a primary runs"


class StandbyMonitor:
    """The standby's monitoring loop. A new one is created for each start of the server."""

    def __init__(self, context: Context, reclone: Callable[[PromotionDecision], None]) -> None:
        self.following = asyncio.Event()
        """Set once it replicates from the primary and, if it can be listed as promotable, is. The
        driver clears it whenever it applies the standby's role, and `on_standby` waits for it."""
        self.credentials_changed = False
        """Replication must be configured again, because a reload has changed the login or the
        source has rejected it. `_started` clears it."""
        self._context = context
        self._control = context.control
        self._reclone = reclone
        self._source: Source | None = None
        """The primary as it was last read. It stays set when that primary is lost, so `_lag` tells
        whether there still is one."""
        self._term = 0
        """The primary's term for which this monitor has started or accepted replication. 0 before
        that, and after it has stopped receiving on purpose, so that this is not reported as an
        operator's stop."""
        self._successor_term: int | None = None
        """The new owner's term, once `_leave_former_primary` has stopped receiving because of
        it."""
        self._listed = False
        """The list of promotable members, as last seen, has this one, or is empty and so admits
        all."""
        self._has_joined = False
        """Whether the last cycle found it replicating and, if it can be listed, listed."""
        self._strict_term = 0
        """The term whose primary was last seen to be strict, or 0. It is remembered for an outage
        of the nodes, which are the only source of the primary's setting."""
        self._lag: int | None = None
        """How many transactions it was behind the primary at the last comparison. None while there
        is no primary to compare with."""
        self._source_progress = 0
        """The primary's position in that comparison. It means nothing while `_lag` is None."""
        self._replay_lag = ReplayLag()
        self._lag_ms: int | None = None
        """How long it has been behind, from the last `measure_lag`; None: unknown."""
        self._blocked = False
        """At the last `check_locks`, it was behind and an applier waited for a lock."""
        self._is_fetched_from = False
        """Whether a successor replicated from it while it was behind, at the last `check_locks`."""
        self._needed_by = ""
        """The address of the primary, while this server is being made to replicate from it."""
        self._joining_until = NodeMs(0)
        """Cycles are short until this time, or until `following` is set; see JOIN_MS."""
        self._retry_at = NodeMs(0)
        """Failed replication is not retried before this time."""
        self._login_at = NodeMs(0)
        """After the source has rejected the login, passwords are not tried again before this
        time."""
        self._retried = False
        """`_retry` has run since replication last worked. Restarted threads may run briefly and
        fail again, so running counts as working only from `_retry_at` on, or without lag."""
        self._recovered = False
        """`_read` has dealt with the relay log that the server started with. Cleared when MariaDB
        has forgotten errant transactions, so that the applier is started again."""
        self._relay_log_error = ""
        """Why the relay log could not be applied, or empty. It may hold acknowledged commits, so
        this rules out a promotion until replication is set up again."""
        self._wait_reason = ""
        """Why replication has not been started, or empty. Shown only while it is disconnected."""
        self._pace = Pace(context.signs, Sign.WORK)
        """That of `_cycle`. `_answered_ms` is on its clock."""
        self._steady_pace = Pace(context.signs, Sign.STATE, STEADY_S)
        self._answered_ms: NodeMs | None = None
        """When `_cycle` last read the group's record. `_check_last_primary` acts only if it has not
        done so within UNANSWERED_MS."""
        self._check = rolled_back.StandbyCheck(context, self._pause)
        self._paused_until: float = 0
        """Until this time, an applier that is stopped without an error counts as running."""
        self._changing = asyncio.Lock()
        """Held while replication is started or stopped, and during the read that decides so.
        `_cycle` and `_check_last_primary` run concurrently, and could otherwise undo each other's
        change."""

    async def run(self) -> None:
        self._joining_until = self._context.now() + scaled(JOIN_MS)
        signs = self._context.signs
        await asyncio.gather(
            repeat(self._cycle, lambda: JOIN_CYCLE_S if self._joining() else CYCLE_S, self._pace),
            repeat(self._check_last_primary, lambda: CYCLE_S, Pace(signs)),
            repeat(self._compare_tables, lambda: CYCLE_S, Pace(signs)),
            repeat(self._watch_events, lambda: EVENTS_CYCLE_S, Pace(signs)),
            repeat(self._context.events.find_log_end, lambda: CYCLE_S, Pace(signs, Sign.WORK)),
            repeat(lambda: announce_growth(self._control), lambda: CYCLE_S, Pace(signs)),
            release_locks(self._control, self._holds_up_successor),
            self._watch_primary(),
        )

    async def _watch_primary(self) -> NoReturn:
        """Ends the rest when the primary is lost or has changed, and keeps a standby awake that
        has not caught up or is not listed yet."""
        context = self._context
        while True:
            await pause(scaled(PEER_S))
            if self._source is None or self._lag is None:
                context.signs.note()
                continue
            if not self._is_steady():
                context.signs.note(Sign.WORK)
            await context.probe.primary(self._source.address)

    def _is_steady(self) -> bool:
        caught_up = self._lag == 0 and not self._lag_ms and self._context.tracker.verified
        return caught_up and self._has_joined

    async def _holds_up_successor(self) -> bool:
        """Whether the successor needs this standby's transactions, or has no other standby."""
        primary = await self._context.try_read(self._needed_by)
        return self._is_fetched_from or bool(primary and primary.semisync and not primary.clients)

    @property
    def warning(self) -> StatusWarning | None:
        return self._check.warning(self._source.term if self._source else 0)

    async def _compare_tables(self) -> None:
        source = self._source
        if source is None or self._lag is None or not self._check.is_due(source):
            return
        self._context.signs.note()
        replica = (await self._control.read()).replica
        if not (replica and replica.connected and replica.applying) or replica.delayed:
            return
        if replica.filters and not self._context.server.marked(Flag.ROLLED_BACK):
            return  # A difference would say nothing about the primary.
        if self._term == source.term and (self._lag_ms or 0) <= scaled(COMPARE_LAG_MS):
            await self._check.run(source)
            self._context.signs.note()

    @asynccontextmanager
    async def _pause(self) -> AsyncIterator[None]:
        """See `table_comparison.Pause`. After an exception, the next cycle, a promotion or the next
        agent restarts the applier."""
        async with self._changing:
            replica = (await self._read()).replica
            if not (replica and replica.running and self._source) or replica.delayed:
                raise Unavailable("the comparison ends, because it does not replicate")
            self._recovered, self._paused_until = False, math.inf
            try:
                yield
                await self._read()
            finally:
                self._paused_until = self._context.now() + scaled(RESUME_MS)

    async def _watch_events(self) -> None:
        source = self._source if self._lag is not None else None
        await self._context.events.on_standby(*(source[:2] if source else ("", 0)))

    def _joining(self) -> bool:
        return not self.following.is_set() and self._context.now() < self._joining_until

    @property
    def awaits_first_comparison(self) -> bool:
        """Whether its first look at the primary and the group's record is still to come."""
        return self._source is None and self._joining()

    def measure_lag(self, own: ServerState) -> None:
        target = (own.history or own.applied).progress
        if self._lag is not None:
            target = max(target, self._source_progress)
        estimate_ms = (own.replica.lag_ms or 0) if own.replica else 0
        behind_ms = self._replay_lag.measure(
            self._context.now(), own.applied.progress, target, estimate_ms=estimate_ms
        )
        # Without a primary to compare with, having applied everything does not make it current.
        self._lag_ms = None if self._lag is None and not behind_ms else behind_ms

    async def check_locks(self) -> None:
        """SHOW REPLICA STATUS omits the state of parallel appliers, which are MySQL's default."""
        sessions = []
        if self._lag_ms:
            (sessions,) = await self._context.server.query_each(
                "SHOW PROCESSLIST", timeout_s=READ_TIMEOUT_S
            )
        user, _ = replication_credentials(self._context.settings)
        self._is_fetched_from = self._lag is None and any(
            one["User"] == user and "Binlog" in one["Command"] for one in sessions
        )
        self._blocked = any(
            one["User"] == "system user" and LOCK_WAIT.fullmatch(one["State"] or "")
            for one in sessions
        )

    def _compare_progress(self, own: ServerState, source: Source) -> None:
        self._source_progress = source.state.applied.progress
        self._lag = max(0, self._source_progress - own.applied.progress)

    def replication(self, own: ServerState) -> Replication:
        replica, source = own.replica, self._source
        if replica and not replica.apply_error and self._context.now() < self._paused_until:
            replica = ReplicaStatus(replica.row | {"Slave_SQL_Running": "Yes"})
        state, detail = ReplicationState.STREAMING, ""
        if own.writable:
            state, detail = ReplicationState.STOPPED, "it was made writable"
        elif replica and self._term and not replica.running:
            state, detail = ReplicationState.STOPPED, _stop_reason(replica)
        elif replica is None or not replica.connected or not replica.applying:
            state = ReplicationState.DISCONNECTED
            detail = self._wait_reason or (replica and replica.receive_error) or "it has no source"
        elif source and replica.source != source.address:
            state = ReplicationState.DISCONNECTED
            detail = f"it replicates from {replica.source}, which is not the primary"
        elif self._joining() and not self._listed:
            state, detail = ReplicationState.STARTING, "it is joining the primary"
        elif own.unproven and own.ack_enabled:
            state = ReplicationState.STARTING
            detail = "it has restarted with an unsynced or damaged relay log, and has not caught up"
        elif self._lag_ms and self._blocked:
            detail = "a lock on this standby blocks replay; see SHOW PROCESSLIST"
        streaming = state is ReplicationState.STREAMING
        waited_for = streaming and own.ack_active and self._listed
        return Replication(
            state=state,
            sync=SyncMode.SYNC if waited_for else SyncMode.ASYNC,
            # After a stall, the primary lists it again as soon as it has caught up.
            can_sync=streaming and own.ack_active,
            lag=self._lag,
            lag_ms=self._lag_ms,
            detail=detail,
        )

    async def _cycle(self) -> None:
        context, server = self._context, self._context.server
        is_due = self._steady_pace.is_due() or context.signs.is_quiet(Sign.WORK)
        if not is_due and self._is_steady():
            self._answered_ms = self._pace.without_rests(context.now())  # Like a rest.
            return
        if server.marked(Flag.INCOMPLETE):
            context.restart("its copy of the data is incomplete")
            return
        log_end = context.events.log_end
        try:
            async with self._changing:
                own, term = await self._read(), self._term
            group_state = await context.group_record.read()
        except Unavailable:
            if not context.group_record.failsafe.enabled:
                self._lag = None
            raise
        self._answered_ms = self._pace.without_rests(context.now())
        if group_state.data and group_state.data != server.name():
            context.restart("the group has another database")
            return
        try:
            source, self._wait_reason = await context.source(group_state), "there is no primary"
        except Unavailable as error:
            source, self._wait_reason = None, f"cannot query the primary: {error.message}"
            no_tls = error_number(error) == CR.CR_SSL_CONNECTION_ERROR
            if no_tls and own.replica and own.replica.receiving:
                # MariaDB's replication thread falls back to plaintext.
                log.error("stopping replication: %s", error.message)
                async with self._changing:
                    self._term = 0
                    await self._control.execute("STOP REPLICA IO_THREAD")
        async with self._changing:
            if await self._resolve_errant(own, source, group_state, log_end):
                return
        shared = group_state.record.position
        history = context.errant.without(own.history or own.applied, shared)
        if source is None:
            self._lag = None
            await self._leave_former_primary(group_state)
            if self._joining() and self._successor_term == group_state.owner_term:
                return  # A comparison would wait for the lost host, and delay the next cycle.
            problem = self._defect(own, group_state) or context.unmanaged_source(own, group_state)
            context.set_problem(problem or await context.tracker.why_not_promotable(history))
            return
        self._source, self._wait_reason = source, ""
        self._compare_progress(own, source)
        self._listed = not group_state.promotable or context.member in group_state.promotable
        if server.marked(Flag.REINIT):
            self._reclone(
                PromotionDecision(PromotionStep.RECLONE, "an operator ran coord-agent reinit")
            )
            return
        await server.take_format(source.address)
        decision = self._compare(own, source, group_state)
        if decision.action is PromotionStep.FOLLOW and self._check.clone_reason:
            decision = PromotionDecision(PromotionStep.RECLONE, self._check.clone_reason)
        if decision.action is PromotionStep.FOLLOW:
            async with self._changing:
                if self._term == term:  # Otherwise `_check_last_primary` has outdated `own`.
                    await self._follow(own, source, group_state)
        elif decision.action is PromotionStep.WAIT:
            context.set_problem(decision.reason)
        else:
            self._reclone(await self._keep_log(own, decision))

    async def _leave_former_primary(self, group_state: GroupState) -> None:
        """MariaDB takes a second to stop receiving from a lost host. Do that during the successor's
        promotion, and not afterwards, when commits wait."""
        context = self._context
        if isinstance(context.settings, Mysql) or not 0 < self._term < group_state.owner_term:
            return
        successor = await context.group_record.owner(group_state)
        async with self._changing:
            own = await self._control.read()
            # The relay log is kept only while the applier runs.
            if not (own.ack_enabled and own.replica and own.replica.running):
                return
            if successor is None or successor.address == own.replica.source:
                return
            log.info("no longer receiving from %s, whose term has ended", own.replica.source)
            self._term, self._successor_term = 0, group_state.owner_term
            await self._control.execute("STOP REPLICA IO_THREAD")

    async def _keep_log(self, own: ServerState, decision: PromotionDecision) -> PromotionDecision:
        """A diverged copy stays expendable only if its extra transactions can be set aside."""
        server, extra = self._context.server, decision.diverged
        if not decision.expendable:
            return decision
        self._context.set_problem(self._context.problem or decision.reason)
        tool = "mysqlbinlog" if isinstance(server.settings, Mysql) else "mariadb-binlog"
        reason = (
            f"the primary never had the transactions {extra}; read them there with: {tool} -v *"
        )
        try:
            if own.applied.contains(extra) and (paths := await files_with(server, extra)):
                await server.directory.keep_log(paths, reason, expendable=False)
                return decision
        except StorageError as error:
            log.warning("cannot set the binary log aside: %s", error.message)
        return replace(decision, expendable=False)

    async def _check_last_primary(self) -> None:
        """In failsafe mode the primary continues without nodes. This keeps the lag known, and
        resumes replication after a restart of this server, for which commits may be waiting."""
        context, failsafe = self._context, self._context.group_record.failsafe
        primary, promotable = failsafe.primary, failsafe.promotable
        if not failsafe.enabled or self._is_answered():
            return
        if primary is None or primary.member == context.member or promotable is None:
            self._lag = None
            return
        self._listed = not promotable or context.member in promotable
        try:
            own = await self._control.read()
            source = Source(
                primary.address, primary.term, await self._control.read(primary.address)
            )
        except Unavailable:
            self._lag = None
            raise
        if not source.state.writable:
            self._lag = None
            return
        self._compare_progress(own, source)
        # Anything but reconnecting to the same primary in the same term needs the group's record.
        if own.replica is None or own.replica.source != primary.address:
            return
        if own.unproven and self._term == source.term and own.history and source.state.history:
            context.tracker.observe(own.history, source.state.history)
        failed = own.replica.failure or own.replica.login_rejected
        stopped = not self._term or failed or self._retried
        if stopped and failsafe.promised and not context.server.marked(Flag.INCOMPLETE):
            async with self._changing:
                await self._resume(source, GroupState(context.server.name(), promotable))

    async def _resume(self, source: Source, group_state: GroupState) -> None:
        """Without nodes, start replication, or retry it if it has failed."""
        own = await self._read()
        # The standby first: a primary that was read earlier might seem to lack its last commits.
        source = source._replace(state=await self._control.read(source.address))
        if self._term not in (0, source.term) or self._is_answered():
            return
        if await self._resolve_errant(own, source, group_state, None):
            return
        if self._compare(own, source, group_state).action is PromotionStep.FOLLOW:
            # The list of promotable standbys stands in for the regions, which only the nodes know.
            is_nearby = bool(self._context.settings.synchronous_regions) and not self._listed
            self._source = source = source._replace(is_nearby=is_nearby)
            self._context.set_problem(self._defect(own))
            await self._follow(own, source, group_state)

    def _is_answered(self) -> bool:
        at_ms, now = self._answered_ms, self._pace.without_rests(self._context.now())
        return at_ms is not None and now - at_ms < scaled(UNANSWERED_MS)

    async def _read(self) -> ServerState:
        """After a restart, apply the relay log: a successor can fetch only what is applied. That
        stops replication, and must precede its start. Call it with `_changing` held."""
        own = await self._control.read()
        if own.replica and not own.replica.delayed and (not self._recovered or own.history is None):
            try:
                own = await self._control.start_applier()
            except StorageError as error:
                self._relay_log_error = error.message
        self._recovered = True
        return own

    async def _resolve_errant(
        self, own: ServerState, source: Source | None, group_state: GroupState, end: Position | None
    ) -> bool:
        """Deal with errant transactions that changed no data. True: `own` is outdated."""
        transactions, record = self._context.errant, group_state.record
        if source is None:
            if record.primary == self._context.member:
                return False
            listed = History(own.applied.ranges)
            legitimate, end = listed - errant(listed, record), None
        elif source.state.history and source.state.history.contains(record.confirmed):
            legitimate = source.state.history | record.confirmed
        else:
            return False
        if await transactions.examine(own, legitimate, end):
            self._recovered, self._relay_log_error = False, ""
            return True
        if source and own.replica and own.replica.connected:
            with suppress(Unavailable):  # The next cycle tries again.
                await transactions.share(source.address, source.state)
        return False

    def _compare(
        self,
        own: ServerState,
        source: Source,
        group_state: GroupState,
        *,
        log_missing: bool = False,
    ) -> PromotionDecision:
        was_replica = own.replica is not None or self._context.server.marked(Flag.BEHIND)
        return self._context.tracker.following(
            self._context.errant.without(own.history or own.applied, source.state.history),
            source.state.history,
            group_state=group_state,
            log_missing=log_missing,
            local_writer=own.writer if was_replica else "",
        )

    def _defect(self, own: ServerState, group_state: GroupState | None = None) -> str:
        """What rules out a promotion, whatever the other members have. `group_state`: given while
        there is no primary."""
        return self._replication_defect(own) or rolled_back.why_not_promotable(
            self._context, group_state
        )

    def _replication_defect(self, own: ServerState) -> str:
        if self._relay_log_error:
            return f"{self._relay_log_error}; start another member"
        if own.replica is None:
            return ""
        if own.replica.apply_error:
            return _stop_reason(own.replica)
        configured = set(map(canonical, self._context.settings.options))
        if filters := [name for name in own.replica.filters if canonical(name) not in configured]:
            return (
                f"it skips changes ({', '.join(filters)}); remove the filter and run coord-agent "
                f"reinit, or put it in `options` if it is intended"
            )
        return ""

    async def _follow(self, own: ServerState, source: Source, group_state: GroupState) -> None:
        context, control, replica = self._context, self._control, own.replica
        settings, self._has_joined = context.settings, False
        if reason := rolled_back.why_not_promotable(context):
            context.set_problem(context.problem or reason)
        delayed = replica is not None and replica.delayed
        acks = settings.synchronous_mode != SynchronousMode.OFF and not (
            settings.nosync or delayed or source.is_nearby
        )
        if own.ack_enabled != acks:
            # Not a start-up option: before 10.6.19 and 10.11.9, MariaDB would then truncate its
            # last commits after a crash, acknowledged or not (MDEV-33465).
            await control.enforce({control.ack_variable: int(acks)})
        if acks and not self._listed and self._lists_first(source):
            self._wait_reason = (
                "the primary has not listed it yet; can its agent reach this server?"
            )
            if replica and replica.receiving:
                await control.execute("STOP REPLICA IO_THREAD")
                self._term = 0
            return
        if replica and replica.login_rejected and context.now() >= self._login_at:
            # The source has changed its password. A new connection shows to which.
            self._login_at = context.now() + RETRY_MS
            await context.server.query(endpoint=source.address)
            self.credentials_changed = True
        if (
            replica is None
            or not context.server.uses_source(replica.row, source.address)
            or self._relay_log_error
            or self.credentials_changed
        ):
            log.info("replicating from %s", source.address)
            self._needed_by = source.address if acks else ""
            if replica and replica.source == source.address:
                try:  # The relay log may hold the only other copy of this primary's last commits.
                    await control.drain()
                except StorageError:
                    await unsynced.give_up_relay_log(context)
            await control.change_source(source.address)
            self._started(source)
        elif self._term != source.term or (
            replica.connected and replica.applying and own.ack_active != acks
        ):
            if not (replica.connected and replica.applying and own.ack_active == acks):
                if replica.apply_error:  # MariaDB keeps its relay log only while a thread runs.
                    await unsynced.give_up_relay_log(context)
                await control.reconnect(source.address)
            self._started(source)
        elif not replica.running:
            context.set_problem(_stop_reason(replica))
            if replica.failure and context.now() >= self._retry_at:
                await self._retry(own, replica, source, group_state)
        elif not self._retried or context.now() >= self._retry_at or not self._lag:
            self._retried = False
            context.set_problem(self._defect(own))
            if replica.connected and (self._listed or not eligible(settings.synchronous_mode, own)):
                self._has_joined = True
                self.following.set()

    def _lists_first(self, source: Source) -> bool:
        """Whether the primary is strict, and so lists a standby before it connects."""
        is_strict = self._context.settings.synchronous_mode == SynchronousMode.STRICT
        commits_alone = source.state.writable and not source.state.semisync
        if commits_alone or source.synchronous not in ("", "strict"):
            self._strict_term = 0
            if is_strict:  # That primary may drop standbys whose source is still this server.
                self._context.server.mark(Flag.UNLISTED)
        elif source.synchronous or is_strict:
            self._strict_term = source.term
        return self._strict_term == source.term

    def _started(self, source: Source) -> None:
        self._needed_by = ""
        if not self.following.is_set():
            self._joining_until = self._context.now() + scaled(JOIN_MS)
        self._term, self._retried, self._retry_at = source.term, False, NodeMs(0)
        self._relay_log_error, self.credentials_changed = "", False
        self._context.server.mark(Flag.BEHIND)
        self._context.server.mark(Flag.CLOSED, on=False)

    async def _retry(
        self, own: ServerState, replica: ReplicaStatus, source: Source, group_state: GroupState
    ) -> None:
        control = self._control
        repeated, self._retried = self._retried, True
        self._retry_at = self._context.now() + (RETRY_MS if repeated else RETRY_MS // 5)
        if replica.log_missing and repeated:
            if not await self._catch_up_from_peer(own, source):
                decision = self._compare(own, source, group_state, log_missing=True)
                # A GTID that the primary cannot find may be one that it never had.
                expendable = decision.expendable and replica.log_purged and not decision.diverged
                self._reclone(
                    PromotionDecision(decision.action, decision.reason, expendable=expendable)
                )
        elif replica.relay_log_damaged or (replica.apply_error and not replica.receiving):
            # The primary has all of it, but this copy is incomplete until it has caught up.
            await unsynced.give_up_relay_log(self._context)
            await control.change_source(source.address)
        elif (
            replica.apply_error
            and replica.row["Last_SQL_Errno"] in ROW_ERRORS
            and own.rolled_back
            and source.state.writable
            and not source.state.rolled_back
        ):
            reason = f"after its crash recovery, replication failed: {replica.apply_error}"
            self._reclone(PromotionDecision(PromotionStep.RECLONE, reason))
        elif replica.apply_error and (table := await table_to_clone(self._context, replica)):
            decision = self._compare(own, source, group_state, log_missing=True)
            reason = f"a restart has emptied the MEMORY table {table}; InnoDB would need no clone"
            self._reclone(replace(decision, reason=reason))
        elif replica.apply_error:
            await control.execute("START REPLICA SQL_THREAD")
        else:
            await control.reconnect(source.address)

    async def _catch_up_from_peer(self, own: ServerState, source: Source) -> bool:
        """Another standby may still have the log that the primary has purged. False: none has."""
        context, control = self._context, self._control
        for name, address in (await context.peers()).items():
            peer = await context.try_read(address) if address != source.address else None
            if peer is None or (own.history or own.applied).contains(peer.applied):
                continue
            primary = (await control.read(source.address)).history or History()
            if not primary.contains(peer.applied):
                continue
            log.info("the primary no longer has the log that it needs; trying %s", name)
            try:
                await control.fetch(address, peer.applied)
            except Unavailable:
                replica = (await control.read()).replica
                if replica and replica.log_missing:
                    continue
                raise
            await control.wait_applied(peer.applied)
            return True
        return False


def _stop_reason(replica: ReplicaStatus) -> str:
    if replica.failure:
        remedy = NEW_RELAY_LOG if replica.relay_log_damaged else REINIT
        return f"replication failed: {replica.failure}; {remedy}"
    return "replication was stopped by hand; resume it with START REPLICA"
