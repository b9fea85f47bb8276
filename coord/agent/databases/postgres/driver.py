"""The PostgreSQL driver: prepares the server for its role, promotes it and demotes it.

A server accepts writes only under a lease, and is dead before that lease ends (see guardian.py).
Without a term it runs in recovery, even if it was primary before. Under a new term it leaves
recovery once the lineage rules allow it and its effective settings have been read back.

A server outlives its agent. The next agent reads the promotable members from the coordinator, and
everything else from the server.
"""

import asyncio
import logging
import signal
from collections.abc import Iterable, Set
from contextlib import closing, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final, assert_never

from coord.agent.databases.base import ServerDriver, retried
from coord.agent.databases.bootstrap import Bootstrap
from coord.agent.databases.checks.examination import Examination, with_set_aside
from coord.agent.databases.lineage.group_record import GroupRecord, GroupState
from coord.agent.databases.lineage.rules import Acks, PromotionStep
from coord.agent.databases.lineage.tracker import LineageTracker
from coord.agent.databases.postgres.archive.monitor import ArchiveMonitor
from coord.agent.databases.postgres.checks import preflight
from coord.agent.databases.postgres.checks.examination import Examiner
from coord.agent.databases.postgres.config.settings import Postgres
from coord.agent.databases.postgres.monitor import CYCLE_S, Context
from coord.agent.databases.postgres.provisioning.clone import Cloner
from coord.agent.databases.postgres.replication import eligibility
from coord.agent.databases.postgres.replication.primary import PrimaryMonitor
from coord.agent.databases.postgres.replication.promotion import (
    activity_sampler,
    await_promotion,
    catch_up_with_standby,
    exchange_wal,
    read_candidate,
)
from coord.agent.databases.postgres.replication.resumed_primary import ResumedPrimary
from coord.agent.databases.postgres.replication.silent_clients import SilentClients
from coord.agent.databases.postgres.replication.standby import StandbyMonitor
from coord.agent.databases.postgres.server.client_sessions import PostgresSessions
from coord.agent.databases.postgres.server.health import HealthCheck, RecoveryProgress
from coord.agent.databases.postgres.server.local import PID_FILE, Server
from coord.agent.databases.postgres.server.probe import probe
from coord.agent.databases.postgres.server.program_copy import ProgramCopy
from coord.agent.databases.postgres.server.reserve import ConnectionReserve
from coord.agent.databases.postgres.server.session import SqlSession
from coord.agent.databases.postgres.server.state import ServerState, read_final_state
from coord.agent.databases.postgres.start.facts import OFFLINE_S, StartFacts
from coord.agent.databases.postgres.start.rules import RULES, Step
from coord.agent.databases.promotion_watch import PromotionWatch
from coord.agent.databases.replication.history import History
from coord.agent.databases.replication.timeline import ControlFile
from coord.agent.databases.sessions.client_sockets import ClientSocket
from coord.agent.databases.settings import SynchronousMode
from coord.agent.databases.signs import Sign
from coord.agent.databases.start_plan import StartRunner
from coord.agent.databases.storage.data_directory import POSTGRES, DataDirectoryLock
from coord.agent.databases.storage.flags import Flag
from coord.agent.databases.storage.volumes import Volumes
from coord.agent.drivers.base import RetryLater, RoleContext
from coord.agent.drivers.findings import Finding
from coord.agent.drivers.hooks import HookDriver
from coord.agent.process.guardian_client import Processes
from coord.agent.settings import Identity
from coord.agent.supervisor.actions import RoleChange
from coord.core.replication import Replication
from coord.core.warnings import StatusWarning
from coord.errors import CoordError, StorageError
from coord.interfaces import Clock, NodeMs
from coord.system.timeouts import scaled

log = logging.getLogger("coord.agent")

NO_DATA: Final = "it has no data yet"
CHECKPOINT_S: Final = 60.0
"""The limit for the checkpoint before a demotion."""
PREPARED_MS: Final = 2000
"""For this long after a checkpoint, the shutdown has little to write without a further one."""


class PostgresDriver(ServerDriver):
    """Drives PostgreSQL. Create it in a running event loop."""

    def __init__(
        self,
        identity: Identity,
        settings: Postgres,
        hooks: HookDriver,
        processes: Processes,
        clock: Clock,
    ) -> None:
        self._server = server = Server(settings, identity.id)
        self._cloner = Cloner(server, identity.id, processes)
        self._lock = DataDirectoryLock(settings.data, PID_FILE)
        self.group_record = GroupRecord(identity, clock, self.session)
        self.leaving = self.group_record.leaving
        self.leaving.needs_standby = settings.synchronous_mode == SynchronousMode.STRICT
        self.quorum_commit = bool(settings.synchronous_quorum)
        self._lineage = LineageTracker(
            identity, self.group_record, clock, settings, Acks.ALL, self._read_peer
        )
        self.volumes = Volumes(server.directories, clock, server.space_needed, self.signs)
        self._context = Context(
            identity,
            server,
            self.group_record,
            self._lineage,
            clock,
            self.request_restart,
            self.set_not_serving,
            self.volumes,
            self.signs,
        )
        self._bootstrap = Bootstrap(settings, POSTGRES, clock, self.set_not_serving)
        self._archive = ArchiveMonitor(self._context)
        self._health = HealthCheck(server, clock)
        self._recovery = RecoveryProgress(settings.data)
        self._reserve = ConnectionReserve(server, clock, self.signs)
        self._watch = PromotionWatch(self.group_record, clock, self._waits_for_disk)
        self._silent_clients = SilentClients(
            server, clock, self._needed_senders, self._member_senders, self.signs
        )
        self._programs = ProgramCopy(settings)
        self._executable: Path | None = None
        """What `prepare` has chosen for the next start."""
        session = SqlSession(server)
        self._examiner = Examiner(server, session, self._programs)
        self._clients = PostgresSessions(server, session, clock)
        self._prepared_until_ms = NodeMs(0)
        """Until when the checkpoint of the last `prepare_move` serves a demotion."""
        self.admissions = self._examiner.admissions
        self._runner = StartRunner(RULES)
        self._monitor: PrimaryMonitor | ResumedPrimary | StandbyMonitor | None = None
        """The monitor of the server's current or last role; None before the first. `prepare` stops
        it but keeps it, because a primary that restarts within its term continues with its
        lists."""
        self._problem = ""
        """Why the server could not be prepared or promoted, or which data it is waiting for. Empty
        after a `prepare` that succeeds."""
        self._refusal = ""
        """Why the last promotion was refused, or empty. The next start as a standby passes it to
        the monitor, so that the restart does not make the member eligible before it is compared
        again."""
        self._must_compare = False
        """The server was started without a term, on the data of a standby or a crashed primary. The
        member then reports `LineageTracker.unchecked`. An attempt at promotion clears it."""
        self._reload_due = False
        """Set by `resume`, until the first check. If that cannot log in, the server is reloaded by
        a signal: it may need new certificates or login rules, and monitors reload only through
        SQL."""
        self._resuming: asyncio.Task[None] | None = None
        """Takes over a running primary, and retries until that succeeds. A start or a role change
        cancels it."""
        self._unadopted: ControlFile | None = None
        """The control file of data that no agent has run yet, until the group is known to have a
        database. Its position is reported as progress, which keeps empty members from creating
        one."""
        with suppress(StorageError, OSError):  # `prepare` reports it.
            self._unadopted = None if server.is_managed else server.control()

    async def _read_peer(self, address: str) -> History | None:
        return await eligibility.read_peer(self._context, address)

    async def _needed_senders(self, silent: Set[int]) -> Set[int]:
        role = self._monitor
        return await role.needed_senders(silent) if isinstance(role, PrimaryMonitor) else set()

    def _member_senders(self) -> Set[int]:
        return self._monitor.member_senders if isinstance(self._monitor, PrimaryMonitor) else set()

    # ---- status ----

    @property
    def problem(self) -> str:  # type: ignore[override]
        running = (self._monitor.problem if self._monitor else "") or self._watch.problem
        stalled = isinstance(self._monitor, StandbyMonitor) and self._monitor.stalled
        unchecked = self._lineage.unchecked if self._must_compare and not stalled else ""
        problem = self._port_problem or self._problem or running or self._health.problem
        return problem or self.volumes.problem or self._bootstrap.problem or unchecked

    async def check(self) -> str:
        failure = await self._health.run()
        if not failure:
            self._reserve.start()
        reload_due, self._reload_due = self._reload_due, False
        if reload_due and (failure or self._health.warning):
            try:
                await self._context.write(self._server.reload_without_login)
            except StorageError as error:
                log.warning("cannot reload the server: %s", error.message)
        return failure

    async def probe(self) -> object:
        return await probe(self._server)

    def watched_paths(self, sign: Sign) -> Iterable[Path]:
        data = self._server.data
        if sign is Sign.WORK:
            return [data / "pg_wal"]
        files = {data / PID_FILE, *self._server.configuration.sources()}
        return {*files, *(file.parent for file in files)}

    def start_faults(self) -> Iterable[Finding]:
        return preflight.start_faults(self._server.settings)

    def replication(self) -> Replication | None:
        status = self._monitor.replication if self._monitor else None
        if status is None or self._health.recovering:
            return None
        return replace(status, detail=status.detail or str(self._health.warning or ""))

    async def examine(self) -> Examination:
        return await with_set_aside(await self._examiner.run(), self._server.settings, POSTGRES)

    def failover_quorum(self) -> int:
        return self._monitor.failover_quorum if isinstance(self._monitor, PrimaryMonitor) else 0

    def is_replaceable(self) -> bool:
        role = self._monitor
        return isinstance(role, PrimaryMonitor) and role.is_replaceable and not self.not_serving

    def warnings(self) -> tuple[StatusWarning, ...]:
        own = self._monitor.warnings if isinstance(self._monitor, PrimaryMonitor) else ()
        login = filter(None, [self._health.warning])
        return (*login, *self._archive.warnings, *own, *self.volumes.warnings)

    def position(self) -> int | None:
        if self._monitor and self._monitor.progress is not None:
            return self._monitor.progress
        return self._unadopted.checkpoint if self._unadopted else self._bootstrap.progress

    async def startup_progress(self) -> object:
        self._recovery.advanced()
        return self._recovery.steps

    def command(self, role_context: RoleContext) -> tuple[str, ...]:
        return self._server.command(self._executable)

    # ---- before the server starts ----

    async def prepare(self, role_context: RoleContext) -> None:
        self._stop_resuming()
        self.set_not_serving("")
        # A primary that was stopped cleanly is compared under its next term, before it starts.
        recovers = self._server.is_standby or (self._server.data / PID_FILE).exists()
        self._must_compare = not role_context.term and recovers and self._server.is_managed
        if self._monitor:
            self._monitor.stop()
            self._monitor.replication = None
        self._archive.stop()
        self._watch.stop()
        self._reserve.stop()
        self._silent_clients.start()
        self._health = HealthCheck(self._server, self._context.clock)
        await self._server.disconnect()
        await self._context.write(lambda: None)  # A cancelled job may still be writing.
        self._lineage.marker.wait()
        self._lock.acquire()
        self._reload_due = False
        await self._require_port(self._server.settings)
        try:
            await self._cloner.recover()
            self._server.clear_stale_pids()
            await self._archive.note_stop()
            facts = StartFacts(self._context, role_context, self._monitor)
            with retried():
                await self._runner.attempt(facts.read, partial(self._run_step, facts))
        except StorageError as error:
            self._problem = error.message
            raise RetryLater(error.message) from None
        self._executable = await asyncio.to_thread(self._programs.renew)
        self._problem = ""
        await self._require_port(self._server.settings)  # A clone may have taken hours.
        self._server.clear_stale_pids()  # It may have brought a pid file, or other sockets.

    async def _run_step(self, facts: StartFacts, step: Step) -> None:
        server, cloner, role_context = self._server, self._cloner, facts.role_context
        match step:
            case Step.READ_RECORD:
                await self._read_record(facts)
            case Step.INSTALL:
                await self._finish_creation(facts.group_state.data)
            case Step.VALIDATE:
                await server.validate()
            case Step.CHECK_OTHERS:
                if reason := await self._lineage.why_not_create():
                    raise StorageError(reason)
            case Step.CREATE:
                self._problem = ""
                with self._bootstrap.attempt():
                    facts.claim = ((await cloner.create()).data, History())
            case Step.COMPARE:
                own = facts.replayed()
                await self._require_promotable(role_context, own, facts.group_state)
                facts.claim = (facts.control.data, own)
            case Step.REPORT_EMPTY:
                self._problem = NO_DATA if facts.group_state.data else ""
            case Step.MARK_DIVERGED:
                await self._mark(Flag.REWIND)
            case Step.KEEP_WAL:
                await self._keep_wal(facts)
            case Step.CLONE:
                await self._clone(facts.upstream, self._problem, expendable=False)
            case Step.RECLONE:
                repair = facts.repair
                expendable = repair.expendable and not repair.diverged
                await self._clone(facts.upstream, repair.reason, expendable=expendable)
            case Step.REWIND:
                log.info("rewinding to the data of %s", facts.upstream)
                self._lineage.reset()
                await cloner.rewind(facts.upstream, expendable=facts.repair.expendable)
            case Step.FOLLOW:
                self._lineage.reset()
                await self._mark(Flag.STANDBY)
            case Step.START_AGAIN:
                assert isinstance(self._monitor, PrimaryMonitor)
                await self._monitor.write_settings()
            case Step.START_PRIMARY:
                await self._start_primary(facts)
            case Step.START_CANDIDATE:
                await self._start_standby("", candidate=True)
            case Step.START_STANDBY:
                if facts.kept_wal:
                    await self._archive.note_rejoin(facts.upstream)
                await self._start_standby(facts.upstream)
            case Step.WAIT_FOR_SOURCE:
                raise RetryLater(f"no primary to copy from: {facts.source_problem}")
            case Step.WAIT_UNCHANGED:
                self._problem = ""
                raise RetryLater("this database is left unchanged until its group has a primary")
            case Step.REFUSE_EMPTY:
                raise StorageError(
                    f"{server.data} is empty, but group {role_context.group} has a database: only "
                    f"a member with a copy can be primary. If all copies are lost, delete the "
                    f"group and create it again"
                )
            case Step.REFUSE_FOREIGN:
                raise StorageError(facts.foreign)
            case Step.REFUSE_RESTORE:
                raise StorageError(
                    f"a restored backup separates {server.data} from the primary's data, so it may "
                    f"have commits that the primary lacks. To replace it with a clone of the "
                    f"primary: coord-agent reinit. To continue with these data instead, stop all "
                    f"agents, delete the group, create it again, and start this agent first"
                )
            case _:
                assert_never(step)

    async def _mark(self, flag: Flag, *, on: bool = True) -> None:
        await self._context.write(partial(self._server.mark, flag, on=on))

    async def _read_record(self, facts: StartFacts) -> None:
        if facts.role_context.term:
            facts.group_state = await self.group_record.read()
        else:
            with suppress(CoordError, TimeoutError):
                async with asyncio.timeout(OFFLINE_S):
                    facts.group_state = await self.group_record.read()
        if facts.group_state.data:
            self._note_group_has_data()

    def _note_group_has_data(self) -> None:
        self._unadopted = None
        self._bootstrap.end()

    async def _finish_creation(self, identifier: str) -> None:
        self._bootstrap.end()
        if not (self._server.data / "PG_VERSION").exists():
            self._lineage.marker.clear()  # Left by the claim; the directory must be empty.
        await self._cloner.finish_creation(identifier)

    async def _keep_wal(self, facts: StartFacts) -> None:
        self._note_group_has_data()
        if facts.reinit:
            self._problem = "coord-agent reinit was requested"
        elif self._server.control() is None:
            self._problem = NO_DATA
        else:
            self._problem = f"it does not have the data of {facts.upstream} yet"
        await self._archive.keep(facts.upstream)
        facts.kept_wal = True

    async def _clone(self, source: str, reason: str, *, expendable: bool) -> None:
        log.info("cloning the data of %s: %s", source, reason)
        self._lineage.reset()
        await self._cloner.clone(source, reason=reason, expendable=expendable)

    async def _start_primary(self, facts: StartFacts) -> None:
        identifier, own = facts.claim or (facts.control.data, facts.checkpointed())
        primary = PrimaryMonitor(self._context, facts.role_context)
        await primary.claim(facts.group_state, identifier, own)
        await self._finish_creation(identifier)
        if self._server.is_standby:  # Archive recovery ends by itself, on a new timeline.
            await self._mark(Flag.RECOVERY)
            await self._mark(Flag.STANDBY, on=False)
        await primary.write_settings()
        self._monitor = primary

    async def _start_standby(self, address: str, *, candidate: bool = False) -> None:
        if not self._server.is_standby:
            # In this order: afterwards only the first shows that the server was writable.
            await self._mark(Flag.REWIND)
            await self._mark(Flag.STANDBY)
        standby = self._monitor = self._new_standby_monitor()
        await standby.write_settings(address)
        standby.candidate = candidate
        standby.problem, self._refusal = "" if candidate else self._refusal, ""
        standby.start()

    def _new_standby_monitor(self) -> StandbyMonitor:
        self._archive.start()
        return StandbyMonitor(self._context, self._archive.releasable)

    # ---- a server that the previous agent started ----

    def resume(self, role_context: RoleContext) -> None:
        self._lock.resume()
        self._reserve.start()
        self._silent_clients.start()
        self._reload_due = True
        self._clients.restore()
        self._health = HealthCheck(self._server, self._context.clock, was_ready=True)
        if not role_context.term:
            self._monitor = self._new_standby_monitor()
            self._monitor.start()
        elif not self._server.is_standby:
            if self.group_record.failsafe.enabled:
                self._monitor = ResumedPrimary(self._context)
                self._monitor.start()
            self._resuming = asyncio.create_task(self._resume_primary(role_context))

    async def _resume_primary(self, role_context: RoleContext) -> None:
        while True:
            if self.group_record.failsafe.offline:
                await asyncio.sleep(CYCLE_S)
                continue
            try:
                return await self._open(role_context)
            except (CoordError, OSError) as error:
                log.warning("cannot take over the running primary yet: %s", error)
                await asyncio.sleep(CYCLE_S)

    def _stop_resuming(self) -> None:
        if self._resuming is not None:
            self._resuming.cancel()
            self._resuming = None

    # ---- role changes ----

    async def change_role(self, change: RoleChange, role_context: RoleContext) -> None:
        self._stop_resuming()
        server = self._server
        if change == RoleChange.PROMOTE:
            await self._open(role_context)
            if server.marked(Flag.FIRST_SQL) and server.settings.first_sql:
                try:
                    await server.query("RESET search_path")
                    await server.query(server.settings.first_sql.read_text())
                finally:
                    await server.disconnect()
                server.mark(Flag.FIRST_SQL, on=False)
        elif change == RoleChange.DEMOTE:
            await self._demote()
            self._archive.limit_shutdown()
            self._silent_clients.start(expects_shutdown=True)
        elif isinstance(self._monitor, StandbyMonitor):
            # The owner may refuse to open. The monitor redirects an adopted standby once it has.
            other = role_context.primary not in ("", role_context.member)
            if other and not server.keeps_upstream:
                with retried():
                    await self._monitor.follow(role_context.primary_address)

    async def prepare_move(self) -> None:
        monitor = self._monitor
        if isinstance(monitor, PrimaryMonitor) and not self.volumes.problem:
            _, self._overdue = await asyncio.gather(
                monitor.checkpoint(), self._clients.wait_for_transactions(self.lease_tracker)
            )
            await monitor.checkpoint()  # For what was changed during the first, which may be long.
            self._prepared_until_ms = self._context.clock.node_ms() + scaled(PREPARED_MS)

    def client_sockets(self) -> dict[int, ClientSocket]:
        return self._clients.sockets()

    async def close_sessions(self) -> None:
        overdue, self._overdue = self._overdue, frozenset()
        await self._clients.close(overdue)

    async def _demote(self) -> None:
        """Prepares the primary for shutdown. The supervisor stops the server afterwards."""
        server = self._server
        if not isinstance(self._monitor, PrimaryMonitor):
            return
        if self.volumes.problem and server.settings.synchronous_mode != SynchronousMode.OFF:
            # There is no space for a checkpoint, and the standbys have every acknowledged commit.
            server.signal(signal.SIGQUIT)
            return
        # So that the shutdown checkpoint has little to write. Without routers, clients are still
        # served meanwhile. With routers they are held, and `prepare_move` has done it.
        with suppress(TimeoutError):
            async with asyncio.timeout(CHECKPOINT_S):
                if self._context.clock.node_ms() >= self._prepared_until_ms:
                    await self._monitor.checkpoint()
                await self._monitor.note_senders()
        self._monitor.expect_shutdown()

    async def _open(self, role_context: RoleContext) -> None:
        """Returns when the server accepts writes and is monitored as the primary."""
        monitor, self._must_compare = self._monitor, False
        with retried():
            if isinstance(monitor, StandbyMonitor):
                monitor.candidate = True
                self._reserve.note_promotion()
                self._watch.start(activity_sampler(self._context, monitor))
                state = await read_candidate(monitor.session)
                if not state.in_recovery:
                    monitor.fence()
                    raise RetryLater(monitor.problem)
            else:
                with closing(SqlSession(self._server)) as session:
                    state = await read_final_state(session)
            primary = (
                monitor
                if isinstance(monitor, PrimaryMonitor)
                else await self._claim(role_context, state)
            )
            if isinstance(monitor, StandbyMonitor):
                primary.session.take_connection(monitor.session)
            if monitor is not None:
                monitor.stop()
            self._monitor = primary
            if state.in_recovery:
                await primary.apply_settings()
                await self._server.query("SELECT pg_promote(false)")
        if state.in_recovery:
            self._watch.start(activity_sampler(self._context, primary))  # After a change of agent.
            await await_promotion(self._context, primary.session, self._watch)
            self._reserve.note_promotion()
        self._watch.stop()
        await self._mark(Flag.REWIND, on=False)
        await self._mark(Flag.CLONE, on=False)
        self._cloner.directory.cancel_reinit()
        await self._archive.start_primary()
        with retried():
            await primary.start(promoted=state.in_recovery)

    async def _claim(self, role_context: RoleContext, state: ServerState) -> PrimaryMonitor:
        group_state, control = await self.group_record.read(), self._server.require_control()
        complete: set[str] = set()
        succeeds = group_state.record.primary != role_context.member
        if group_state.record.slack and succeeds and isinstance(self._monitor, StandbyMonitor):
            state, complete = await exchange_wal(
                self._context, self._monitor, state, role_context.term
            )
        own = (
            group_state.record.confirmed
            if state.stored.contains(group_state.record.confirmed)
            else History()
        )
        # A writable server that the previous agent recorded has passed the checks.
        if state.in_recovery or succeeds:
            await self._require_promotable(role_context, state.stored, group_state)
        if (
            self._server.settings.synchronous_mode == SynchronousMode.STRICT
            and isinstance(self._monitor, StandbyMonitor)
            and not (state.needs_rewind or group_state.forced or group_state.record.slack)
            and state.timeline == group_state.record.position.timeline
        ):
            state = await catch_up_with_standby(
                self._context, self._monitor, state, group_state.record.primary
            )
        if state.in_recovery:
            own |= state.applied  # Not `stored`, which may end inside a record.
        primary = PrimaryMonitor(self._context, role_context)
        await primary.claim(
            group_state, control.data, own, runs=not state.in_recovery, complete=complete
        )
        return primary

    async def _require_promotable(
        self, role_context: RoleContext, own: History, group_state: GroupState
    ) -> None:
        self._problem = self._refusal = await self._why_not_promotable(
            role_context, own, group_state
        )
        if isinstance(self._monitor, StandbyMonitor):
            self._monitor.problem = ""
        if self._problem:
            raise RetryLater(self._problem)

    async def _why_not_promotable(
        self, role_context: RoleContext, own: History, group_state: GroupState
    ) -> str:
        if reason := eligibility.check_system_identifier(self._context, group_state):
            return reason
        if eligibility.is_approved_upgrade(self._server, group_state):
            return ""
        reason = eligibility.manual_promotion_reason(self._context, group_state)
        if reason and not group_state.is_forced(role_context.term):
            return reason
        decision = await self._lineage.promotion(own, role_context.term, group_state)
        if decision.action is PromotionStep.FETCH:
            if not group_state.is_forced(role_context.term):
                return f"it cannot fetch its missing WAL; promote {decision.source}"
            log.warning("promoted by an operator, although %s", decision.reason)
        return decision.reason if decision.action is PromotionStep.WAIT else ""
