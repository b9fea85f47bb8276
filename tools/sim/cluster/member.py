"""A member: the real SDK in a simulated process that can crash, freeze and be partitioned."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Protocol

from coord.api.v1.member_pb2 import Open
from coord.api.v1.types_pb2 import Diagnostics
from coord.client.aio import Member
from coord.client.lease.records import Authority
from coord.client.lease.tracker import LeaseTracker
from coord.client.locks.opening import open_for_lock
from coord.client.member.options import Connector, SessionOptions
from coord.client.member.session import MemberSession
from coord.client.records import Grant, Health
from coord.client.runtime.timers import POLL_MS
from coord.client.transport.directory import NodeDirectory
from coord.core.ids import GroupName, MemberId, SessionId
from coord.core.pauses import READ_EVERY_NS
from coord.core.planning.ranking import Report
from coord.errors import CoordError
from tools.sim.cluster.links import SimLinks
from tools.sim.cluster.node import SimNode
from tools.sim.cluster.streams import SimNodes
from tools.sim.cluster.witness import SimReporter, resume_witness
from tools.sim.cluster.work import SlowWork
from tools.sim.env.clock import MS, SLOW_READING_MAX_US, MachineClock, World
from tools.sim.env.kernel import Killed, SimKernel, current
from tools.sim.env.network import Network
from tools.sim.env.rng import SimRandomSource

ENDPOINT = "simulated:1"
OPEN_RETRY_S = 0.45
OPEN_TIMEOUT_MS = 30_000
DEMOTE_LATE_MS = 3 + 4 * SLOW_READING_MAX_US // MS
"""Timers are rounded to milliseconds, and a few readings of the clock may be slow."""
SLOW_START_SHARE = 0.1
"""In this share of promotions, `on_promote` takes up to a lease."""
LONG_USE_LEASES = 4
"""The longest use of a lock with `slow_work`."""
ZONES = ("east", "west")
HEALTH: tuple[Health, ...] = ("healthy", "degraded", "failed")


class MemberWatcher(Protocol):
    """Receives every change of a member's authority, and every write."""

    def fail(self, violation: str) -> None: ...

    def authority_changed(self, member: "SimMember") -> None: ...

    def promoted(self, member: "SimMember", slot: int, term: int) -> None: ...

    def wrote(self, member: "SimMember", slot: int, term: int) -> None: ...

    def promise_made(self, member: "SimMember", incarnation: str, duration_ms: int) -> None: ...

    def acked(self, session: SessionId, sequence: int) -> None: ...


class _SimConnector(Connector):
    def __init__(self, member: "SimMember", nodes: Sequence[SimNode]) -> None:
        directory = NodeDirectory([node.name for node in nodes])
        super().__init__(ENDPOINT, discover=directory, clock=member.clock, rng=member.rng)
        self._member, self._nodes = member, nodes

    def connect(self, send_heartbeat: Callable[[], None]) -> SimNodes:
        return SimNodes(self._member, self._nodes, self.directory)


class SimMember:
    """One service that uses `coord.Member`, across all its restarts."""

    under_agent = False

    def __init__(
        self,
        name: str,
        group: GroupName,
        world: World,
        network: Network,
        clock: MachineClock,
        rng: SimRandomSource,
        nodes: Sequence[SimNode],
        watcher: MemberWatcher,
        time_scale: float,
        host: str,
        ports: dict[str, SimLinks],
    ) -> None:
        """`host`: the machine's name. `ports`: all members' open ports, by address."""
        self.name = name
        self.host = host
        self.group = group
        self.clock = clock
        self.world = world
        self.network = network
        self.ports = ports
        self.rng = rng
        self.watcher = watcher
        self.time_scale = time_scale
        self.alive = False
        self.retired = False  # It is never started again.
        self.frozen = False
        self.left = False
        """It was asked to leave its group."""
        self.stop_ms = 1.0
        """How long its work takes to stop."""
        self._start_rng = rng.child("start")
        self.keeps_token = rng.happens(0.7)
        """Has a state file with its last session's resume token."""
        self.priority = rng.weighted([0, 1], [2, 1])
        self.zone = rng.child("zone").one_of(ZONES)
        self.region = ""
        self.capacity = 0
        self.nofailover = False
        self.takes_locks = False
        """Each of its sessions is one use of a lock."""
        self.creates_lock, self.min_hold_ms = False, 0
        self.slow_work = False
        """Its code is a `SlowWork`. Otherwise it has a stop margin of 0, and never exits."""
        self._work: SlowWork | None = None
        self._work_rng = rng.child("work")
        self.keeps_lock = False
        """The faults are over: its next use waits and does not end, and its code stops in time."""
        self.knows_failsafe = True
        """False for a release from before failsafe mode."""
        self.witnessed = False
        """An agent on its host reports the end of its process."""
        self.reporter = SimReporter(host, group, MemberId(name), world, network, nodes)
        self.kernel = SimKernel(
            host, world, clock, lambda error: watcher.fail(f"{self.key}: {error}")
        )
        self.tracker = LeaseTracker()
        self.misrouted: dict[str, SimNode] = {}
        """The endpoints at which a node of another cluster answers."""
        self._nodes = nodes
        self._report = Report()
        self._pending_writes: dict[int, int] = {}
        """Writes that passed the lease check but were unsent when the process froze: slot -> term.
        """
        self._generation = 0
        self._last_authority: Authority | None = None
        self._thawed_us = 0
        self._unchecked_until_us = 0
        self._member: MemberSession | None = None
        self._stop = asyncio.Event()
        self._loop = self._agent = self.kernel.fork()
        self._loop.kill()

    @property
    def key(self) -> str:
        return f"{self.group}/{self.name}"

    @property
    def report(self) -> Report:
        """Health and progress, sent with its heartbeats."""
        return self._report

    @report.setter
    def report(self, report: Report) -> None:
        self._report = report
        self._loop.call_soon(self._send_report)

    # ---- the process ----

    def start(self) -> None:
        if not (self.alive or self.retired):
            self.kernel.thaw()
            if self.witnessed and not self._agent.alive:
                self._start_witness()
            self.alive, self.frozen, self.left = True, False, False
            self._start_process()

    def crash(self) -> None:
        self.end_processes()

    def end_processes(self) -> None:
        """The host keeps running."""
        self.alive = self.frozen = False
        self._loop.kill()
        self._forget_process()

    def kill_agent(self) -> None:
        """Replaces the agent that is its witness."""
        self._agent.kill()
        self._start_witness()

    def freeze(self, *, machine: bool) -> None:
        if self.alive and not self.frozen:
            self.frozen = True
            self._loop.freeze()
            self._pending_writes = self.primary_terms()
            if machine:
                self.clock.suspend()

    def thaw(self) -> None:
        if self.clock.paused:
            self.world.at(self.clock.paused_until_us + 1, self.thaw)
            return
        if self.clock.suspended:
            self._resumed()
        self.kernel.thaw()
        if self.frozen:
            self.frozen = False
            self._thawed_us = self.world.now_us
            for slot, term in self._pending_writes.items():
                self.watcher.wrote(self, slot, term)

    def pause(self, span_us: int) -> None:
        """The hypervisor stops the machine with all its clocks. Nothing ends that early."""

        def resume() -> None:
            self._resumed()
            self.clock.end_pause()
            for process in list(self.kernel.processes.values()):
                if not process.frozen:
                    process.thaw()

        self.clock.pause(span_us)
        self.world.after(span_us, resume)

    def _resumed(self) -> None:
        if self.clock.paused:  # `is_primary` may use a reading of the host clock from before.
            self.skip_checks(READ_EVERY_NS / 1000 * self.time_scale)

    def skip_checks(self, span_us: float) -> None:
        """Only fencing by term covers this time."""
        until_us = self.world.now_us + self.clock.true_span_us(span_us) + MS
        self._unchecked_until_us = max(self._unchecked_until_us, until_us)
        self.world.at(self._unchecked_until_us, self._check_again)

    def _check_again(self) -> None:
        self.watcher.authority_changed(self)

    def leave(self) -> None:
        if self.alive and not self.frozen:
            self.left = True
            self._loop.call_soon(self._stop.set)

    def _start_witness(self) -> None:
        async def main() -> None:
            self.kernel.witness = current(), resume_witness(self.rng, self.reporter)

        self._agent = self.kernel.fork()
        self._agent.spawn(main())

    def _start_process(self) -> None:
        self._generation += 1
        self._stop = asyncio.Event()
        self._loop = self.kernel.fork()
        self._loop.on_idle = self._check_authority
        self._loop.spawn(self._main())

    def _forget_process(self) -> None:
        self._member = self._work = None
        self.tracker = LeaseTracker()  # Its lease state is lost with the process.

    # ---- authority ----

    def primary_terms(self) -> dict[int, int]:
        """Slot -> term for the slots of which it considers itself primary at this instant."""
        if self.clock.paused or self.world.now_us < self._unchecked_until_us:
            return {}
        authority = self.tracker.authority
        return dict(authority.terms) if self.clock.peek_member_ms() < authority.until_ms else {}

    def work(self) -> object:
        """What it runs as primary, also while checks are skipped. False if it runs nothing."""
        authority = self.tracker.authority
        return self.clock.peek_member_ms() < authority.until_ms and dict(authority.terms)

    def lease_end_us(self) -> int:
        """The true time at which its lease ends unless it is renewed."""
        return self.clock.true_us_at_member_ms(self.tracker.authority.until_ms)

    def heartbeat_lease_end_us(self) -> int:
        """As `lease_end_us`, for the present session and without promises."""
        if self.tracker._deadline is None and not self.tracker.authority.terms:
            return 0  # `authority` still has the end of an earlier session's lease.
        if not self.tracker.failsafe.extended_ms:
            return self.lease_end_us()
        return self.clock.true_us_at_member_ms(self.tracker._deadline or 0)

    def extended_until_us(self) -> int:
        """The true time at which its term ends, if promises have moved that. Otherwise 0."""
        authority = self.tracker.authority
        floor_ms = max(self.tracker._deadline or 0, self.clock.peek_member_ms())
        if authority.terms and authority.until_ms > floor_ms:
            until_us = self.clock.true_us_at_member_ms(authority.until_ms)
            return until_us if until_us > self.world.now_us else 0  # After an unnoticed pause.
        return 0

    def promised(self, incarnation: str, duration_ms: int) -> None:
        self.watcher.promise_made(self, incarnation, duration_ms)

    def check_ack(self, session: SessionId, sequence: int) -> None:
        self.watcher.acked(session, sequence)

    def _check_authority(self) -> None:
        if self.tracker.authority is not self._last_authority:
            self._last_authority = self.tracker.authority
            self.watcher.authority_changed(self)

    # ---- the service ----

    def session(self, request: Open, options: SessionOptions) -> MemberSession:
        """Builds the process's next member, on the simulated network."""
        self.tracker = options.tracker or LeaseTracker()
        options = replace(
            options,
            witness="simulated",
            open_timeout_ms=int(OPEN_TIMEOUT_MS * self.time_scale),
            tracker=self.tracker,
        )
        member = self._member = MemberSession(request, _SimConnector(self, self._nodes), options)
        description = f"{self.host} life {self._generation}"
        member._describe_process = lambda: description  # type: ignore[method-assign]
        self._send_report()
        return member

    def _build(self, request: Open, unused: Connector, options: SessionOptions) -> MemberSession:
        if self.takes_locks:
            waits = self.keeps_lock or self.rng.happens(0.6)
            min_hold_ms = self.min_hold_ms and self.rng.one_of([0, self.min_hold_ms])
            lock = open_for_lock(
                self.group, self.name, wait=waits, create=self.creates_lock, min_hold_ms=min_hold_ms
            )
            lock.capacity = self.capacity
            request.MergeFrom(lock)
        return self.session(request, options)

    def _send_report(self) -> None:
        if self._member is not None:
            report = self._report
            progress = report.progress if report.progress >= 0 else None
            if report.diagnostics or self._member._diagnostics:
                self._member.set_diagnostics(Diagnostics.FromString(report.diagnostics or b""))
            self._member.report(HEALTH[report.health], report.detail, progress, None)

    async def _main(self) -> None:
        while not self._stop.is_set():
            try:
                member = Member(
                    self.group,
                    self.name,
                    endpoints=ENDPOINT,
                    clock=self.clock,
                    zone=self.zone,
                    region=self.region,
                    priority=self.priority,
                    capacity=self.capacity,
                    nofailover=self.nofailover,
                    on_promote=self._promoted,
                    on_demote=self._demoted,
                    state_file="simulated" if self.keeps_token else None,
                    stop_margin_ms=None if self.slow_work else 0,
                    end_stuck_callbacks=self.slow_work,
                    track_work=not self.slow_work,
                    _build=self._build,
                )
                assert self._member is not None
                if self.slow_work:
                    self._add_work(self._member)
                if self.takes_locks:
                    await self._use_lock(member, self._member)
                else:
                    async with member:
                        if self._work and self._work_rng.happens(0.5):
                            self._loop.create_task(member.run_while_primary(self._work.work))
                        await self._stop.wait()
            except CoordError:
                await asyncio.sleep(OPEN_RETRY_S * self.time_scale)

    async def _use_lock(self, member: Member, session: MemberSession) -> None:
        """Leaves after a random time, whether it holds the lock by then or still waits."""
        final = self.keeps_lock
        async with member:
            session.require_runner().on_slow_close = lambda: None
            longest_s = LONG_USE_LEASES * member.lease_ms / 1000 if self._work else self.time_scale
            with suppress(TimeoutError):
                async with asyncio.timeout(None if final else self.rng.fraction() * longest_s):
                    await self._stop.wait()

    def _add_work(self, member: MemberSession) -> None:
        work = self._work = SlowWork(
            member,
            self.clock,
            self._work_rng,
            fail=lambda violation: self.watcher.fail(f"{self.key}: {violation}"),
            may_be_slow=lambda: not self.keeps_lock,
        )

        def exit_and_restart(reason: str) -> None:
            work.exited(reason)
            self.crash()
            self.world.after(int(OPEN_RETRY_S * self.time_scale * 1000 * MS), self.start)

        self._loop.on_forced_exit = exit_and_restart

    def _promoted(self, grant: Grant) -> "asyncio.Future[None] | None":
        if self._work is None or self._work.promoted(grant):
            self.watcher.promoted(self, grant.slot, grant.term)
        if not self._start_rng.happens(SLOW_START_SHARE):
            return None
        return self._after(self._start_rng.between(0, 1) * self.tracker.lease_ms)

    def _demoted(self, grant: Grant) -> Awaitable[None]:
        if not current().alive:
            raise Killed
        if self._work is not None:
            return self._work.demoted(grant)
        late_ms = self.clock.peek_member_ms() - self.tracker.authority.until_ms
        # Timers follow a jump of the clock at their next poll.
        jumped_us = max(self._thawed_us, self.clock.jumped_us)
        poll_us = self.clock.true_span_us((2 * POLL_MS * self.time_scale + DEMOTE_LATE_MS) * MS)
        excused_us = max(jumped_us, self.clock.slewed_us + self.tracker.lease_ms * MS) + poll_us
        if late_ms > DEMOTE_LATE_MS and self.world.now_us > excused_us:
            self.watcher.fail(f"{self.key}: on_demote ran {late_ms} ms after the lease ended")
        return self._after(self.stop_ms * self.rng.between(0.5, 1.5))

    def _after(self, delay_ms: float) -> "asyncio.Future[None]":
        over: asyncio.Future[None] = self._loop.create_future()
        self._loop.call_later(
            delay_ms / 1000, lambda: None if over.done() else over.set_result(None)
        )
        return over
