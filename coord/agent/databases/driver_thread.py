"""Runs a database's driver in a thread of its own, so that no lease waits for its disk.

The driver's file calls block only its own loop. So they keep their order, and a record is durable
before the driver's next step. The agent reads a copy of the driver's status. What must go on during
a stall stays in the agent's loop: the hooks, and the decision whether the disk is dead.
"""

import asyncio
import logging
from collections.abc import Callable, Iterable
from dataclasses import replace
from functools import partial
from typing import Final, Self, TypeVar

from coord.agent.databases.base import DatabaseDriver, ServerDriver
from coord.agent.databases.checks.admission import AdmissionCheck
from coord.agent.databases.checks.examination import Examination
from coord.agent.databases.checks.slowing_standbys import SlowingStandbys
from coord.agent.databases.disk_watch import DiskWatch
from coord.agent.databases.sessions.lost_clients import watch_clients
from coord.agent.databases.sign_watch import SignWatch
from coord.agent.databases.signs import Pace
from coord.agent.databases.storage.disk_probe import DiskProbe
from coord.agent.drivers.base import RoleContext
from coord.agent.drivers.findings import Finding
from coord.agent.drivers.hooks import HookDriver
from coord.agent.failsafe import FailsafeState
from coord.agent.supervisor.actions import RoleChange
from coord.agent.worker_loop import Work, WorkerLoop
from coord.api.v1.types_pb2 import Diagnostics
from coord.client.lease.tracker import LeaseTracker
from coord.core.replication import COMMITS_WAIT, Replication, ReplicationState, SyncMode
from coord.core.warnings import StatusWarning
from coord.interfaces import Clock, NodeMs
from coord.router.reachability import ROUND_S, ReachabilityCheck
from coord.system.fatal_errors import mark_essential
from coord.system.timeouts import scaled

log = logging.getLogger("coord.agent")

T = TypeVar("T")

POLL_S: Final = 0.1
OUTDATED_MS: Final = 3000
"""The age at which a copy of the status is outdated."""
SYNC_OUTDATED_MS: Final = 1500
"""The same for `can_sync`: less than a primary waits for a standby."""


class _Status:
    """A copy of the driver's status. It never changes, so the agent's loop reads it freely."""

    def __init__(self, driver: ServerDriver, now: NodeMs) -> None:
        self.at_ms = now
        self.problem = driver.problem
        self.not_serving = driver.not_serving
        self.replication = driver.replication()
        self.warnings = driver.warnings()
        self.failover_quorum = driver.failover_quorum()
        self.is_replaceable = driver.is_replaceable()

    @property
    def is_healthy(self) -> bool:
        state = self.replication and self.replication.state
        works = state in (ReplicationState.PRIMARY, ReplicationState.STREAMING)
        return works and not (self.problem or self.not_serving)

    @property
    def outline(self) -> object:
        """What is reported, without all that changes with each commit. Whole seconds of lag count,
        because routers go by them, and a resting member reports only after a renewal."""
        if replication := self.replication:
            replication = replace(replication, lag=None, lag_ms=(replication.lag_ms or 0) // 1000)
        return replication, self.problem, self.not_serving, self.warnings, self.failover_quorum


class DriverThread(DatabaseDriver):
    @classmethod
    async def open(
        cls, member: str, create: Callable[[], ServerDriver], hooks: HookDriver, clock: Clock
    ) -> Self:
        """Starts the thread. `hooks` follow role changes; `clock` is the lease's."""

        async def begin() -> tuple[ServerDriver, _Status]:
            driver = create()
            return driver, _Status(driver, clock.node_ms())

        worker = WorkerLoop("driver")
        return cls(member, worker, *await worker.call(begin), hooks, clock)

    def __init__(
        self,
        member: str,
        worker: WorkerLoop,
        driver: ServerDriver,
        status: _Status,
        hooks: HookDriver,
        clock: Clock,
    ) -> None:
        self._worker = worker
        self._driver = driver
        self._hooks = hooks
        self._clock = clock
        self._agent_loop = asyncio.get_running_loop()
        self._status = status
        """The driver's status, copied after each call, before each callback and probe, and every
        POLL_S after a sign."""
        self._command: tuple[str, ...] = ()
        self._changing = asyncio.Lock()
        """The worker's lock, which lets one start or role change run at a time."""
        self.signs = signs = driver.signs
        self._watch = SignWatch(driver, self._is_healthy)
        self._logins = Pace(signs)
        self._logged_in = False
        """Whether the last check that had to log in has passed."""
        self.leaving, self.quorum_commit = driver.leaving, driver.quorum_commit
        driver.on_change, driver.on_restart = self._publish, self._forward_restart
        probe = DiskProbe(lambda: driver.volumes.found, clock)
        self._disk = DiskWatch(member, probe, driver.group_record, clock, signs)
        self.disk = driver.disk = self._disk.rule
        worker.is_excused = lambda: self._disk.rule.explains_failures
        self._reachability = ReachabilityCheck(member)
        self._slowing = SlowingStandbys(member)
        self._admission = AdmissionCheck(member, driver.admissions)
        self._tasks: list[asyncio.Future[None]] = []
        self._add_task(self._disk.run)
        self._add_task(partial(worker.call, self._keep_publishing))
        self._add_task(partial(worker.call, self._watch.run))
        self._add_task(partial(worker.call, partial(watch_clients, driver.client_sockets)))

    async def close(self) -> None:
        self.on_change = self.on_restart = None
        for task in self._tasks:
            task.cancel()
        await self._worker.cancel_tasks()

    def use_failsafe(self, failsafe: FailsafeState) -> None:
        self._driver.group_record.failsafe = failsafe

    def use_tracker(self, tracker: LeaseTracker) -> None:
        self.lease_tracker = self._driver.lease_tracker = tracker

    # ---- status ----

    @property
    def problem(self) -> str:  # type: ignore[override]
        return self._disk.problem or self._status.problem

    def replication(self) -> Replication | None:
        status, age_ms = self._status.replication, self._outdated_ms()
        is_recent = self._clock.node_ms() - self._status.at_ms < SYNC_OUTDATED_MS
        if status is not None and status.replicating and not is_recent:
            status = replace(status, sync=SyncMode.UNKNOWN, can_sync=False)
        if status is None or status.lag_ms is None or not age_ms:
            return status
        return replace(status, lag=None, lag_ms=status.lag_ms + age_ms)

    def warnings(self) -> tuple[StatusWarning, ...]:
        return (*filter(None, [self._disk.warning, self._slowing.warning]), *self._status.warnings)

    def failover_quorum(self) -> int:
        return self._status.failover_quorum

    def is_replaceable(self) -> bool:
        return self._status.is_replaceable and not self._outdated_ms()

    def is_blocked(self) -> bool:
        return bool(self._outdated_ms())

    async def check(self) -> str:
        return await self._worker.call(self._check)

    async def examine(self) -> Examination:
        return await self._call(self._driver.examine)

    async def check_usability(self) -> None:
        await asyncio.gather(
            self._reachability.run(self._driver.group_record.members, Pace(self.signs).is_due),
            self._worker.call(self._check_admission),
        )

    def watch_slowing_standbys(self, *, waits_for_all: bool) -> None:
        """Starts the check of `SlowingStandbys`, which lasts until `close`."""
        run = partial(self._slowing.run, Pace(self.signs))
        self._add_task(partial(run, lambda: self._reachability.members, waits_for_all))

    def usability(self) -> Diagnostics:
        return Diagnostics(
            reachability=self._reachability.report(), refusal=self._admission.refusal
        )

    async def progress(self) -> int | None:
        return self._driver.position()

    async def startup_progress(self) -> object:
        if self._disk.rule.stalled:  # The start timeout must not restart the server.
            return self._clock.node_ms()
        return await self._call(self._driver.startup_progress)

    def start_faults(self) -> Iterable[Finding]:
        return self._driver.start_faults()

    def _outdated_ms(self) -> int:
        age_ms = self._clock.node_ms() - self._status.at_ms
        return age_ms if age_ms >= scaled(OUTDATED_MS) else 0

    def _update_serving(self) -> None:
        """Copies `not_serving`, unless a stall of the disk explains the waiting commits."""
        reason = self._status.not_serving
        explained = reason.startswith(COMMITS_WAIT) and self._disk.rule.explains_failures
        if self.not_serving or not explained:
            self.set_not_serving(reason)

    # ---- starts and roles ----

    async def prepare(self, context: RoleContext) -> None:
        async def prepare() -> tuple[str, ...]:
            await self._driver.prepare(context)
            return self._driver.command(context)

        self.must_kill = False
        try:
            self._command = await self._change(prepare)
        except asyncio.CancelledError:
            await self._change(partial(asyncio.sleep, 0))  # Its tools may still be writing.
            raise

    def resume(self, context: RoleContext) -> None:
        async def resume() -> None:
            self._driver.resume(context)

        async def finish() -> None:
            await asyncio.wrap_future(started)

        started = self._worker.start(resume)  # At once, to precede every later call.
        self._add_task(finish)

    def command(self, context: RoleContext) -> tuple[str, ...]:
        return self._command

    def cleanup_command(self, context: RoleContext) -> tuple[str, ...]:
        return self._hooks.cleanup_command(context)

    async def change_role(self, change: RoleChange, context: RoleContext) -> None:
        work = partial(self._change, partial(self._driver.change_role, change, context))
        if change != RoleChange.DEMOTE:
            await work()
        elif not await self._while_possible(work):
            self.must_kill = True
        if change in self._hooks.role_changes:
            await self._hooks.change_role(change, context)

    async def prepare_move(self) -> None:
        await self._while_possible(partial(self._call, self._driver.prepare_move))

    async def close_sessions(self) -> None:
        await self._while_possible(partial(self._call, self._driver.close_sessions))

    async def _while_possible(self, work: Work[None]) -> bool:
        """Runs a step of an orderly stop. Returns False if it was given up, because the disk is
        dead or the lease has ended."""
        task = asyncio.create_task(work())
        try:
            while not self._disk.rule.dead:
                self.signs.note()
                await asyncio.wait([task], timeout=POLL_S)
                if task.done():
                    task.result()
                    return True
                lease = self.lease_tracker
                if lease and self._clock.member_ms() >= lease.authority.until_ms:
                    break
            return False
        finally:
            task.cancel()

    async def _change(self, work: Work[T]) -> T:
        async def in_turn() -> T:
            async with self._changing:
                self.signs.note()
                return await work()

        return await self._call(in_turn)

    async def _call(self, work: Work[T]) -> T:
        async def run() -> T:
            try:
                return await work()
            finally:
                self._publish()

        return await self._worker.call(run)

    def _add_task(self, work: Work[None]) -> None:
        self._tasks.append(task := asyncio.create_task(work()))
        mark_essential(task)

    # ---- in the worker ----

    def _publish(self) -> None:
        before, self._status = self._status, _Status(self._driver, self._clock.node_ms())
        self.signs.observe("status", self._status.outline)
        if not before.not_serving == self._status.not_serving == self.not_serving:
            self._agent_loop.call_soon_threadsafe(self._update_serving)

    async def _keep_publishing(self) -> None:
        pace = Pace(self.signs)
        while True:
            await pace.pause(scaled(POLL_S))
            self._publish()

    def _is_healthy(self) -> bool:
        """Without a lease that the nodes renew, the member may not hear of a new role."""
        self._publish()
        lease, now = self.lease_tracker, self._clock.member_ms()
        has_lease = lease and now < lease.authority.until_ms and not lease.in_failsafe(now)
        return bool(has_lease) and self._status.is_healthy and not self._changing.locked()

    async def _check(self) -> str:
        """A login costs as much as fifty queries. At rest, the probe stands in for most."""
        if self._logged_in and not self._logins.is_due() and await self._watch.answers():
            return ""
        self._logged_in = False
        try:
            failure = await self._driver.check()
            self._logged_in = not failure
            return failure
        finally:
            if not self._logged_in:
                self.signs.note()
            self._publish()

    async def _check_admission(self) -> None:
        pace, check = Pace(self.signs), self._admission
        while True:
            if check.is_busy:
                await asyncio.sleep(scaled(ROUND_S))
            elif await pace.pause(scaled(ROUND_S)):
                check.note_rest()
            try:
                await check.run_round(self._reachability.members)
            except Exception as error:
                log.warning("cannot check whether the server admits sessions: %r", error)

    def _forward_restart(self, reason: str) -> None:
        self._publish()
        self._agent_loop.call_soon_threadsafe(self.request_restart, reason)
