"""The asyncio API: `Member` joins a group and holds its lease, `Client` looks up the primary."""

import asyncio
import os
import socket
from asyncio.tasks import create_task, sleep
from collections.abc import Awaitable, Callable, Mapping, Sequence
from pathlib import Path
from types import TracebackType
from typing import Self

from coord.api.v1 import member_pb2, types_pb2
from coord.client.callbacks.calls import check_callback
from coord.client.callbacks.node_waits import POLL_S, until_overdue
from coord.client.callbacks.scope import current_scopes
from coord.client.callbacks.sequencer import Callback
from coord.client.discovery import Client
from coord.client.failsafe.addresses import Addresses
from coord.client.lease.promotions import UNCONFIRMED_MAX
from coord.client.lease.tracker import LeaseTracker
from coord.client.member.joining import closed_error
from coord.client.member.registration import Registration
from coord.client.member.runner import SessionRunner
from coord.client.member.slots import SlotCheck, check_slot_number
from coord.client.member.withdrawal import Withdrawal
from coord.client.member.work import Work, WorkRunner
from coord.client.records import HEALTH, ConnectionStatus, Grant, Health, Primary
from coord.client.runtime import fork
from coord.client.runtime.loop_binding import LoopBinding
from coord.client.transport.channel import Tls, Token, endpoints_or_default
from coord.client.transport.directory import NodeDirectory
from coord.client.transport.stream import StreamFactory
from coord.client.witness import VARIABLE, refuse_group_of_own_agent, register, register_child
from coord.core.ids import SessionId
from coord.core.replication import Replication, shorten
from coord.errors import InvalidArgument, Unavailable
from coord.interfaces import Clock, RandomSource
from coord.system import SystemRandomSource
from coord.system.host_clock import MemberClock, member_clock
from coord.wire.api import opening_from_proto
from coord.wire.diagnostics import bounded
from coord.wire.replication import encode_replication

__all__ = ["Client", "Member"]


class Member:
    """A member of a group, in an `async with` block or between `start` and `close`.

    >>> async def serve():
    ...     async with coord.Member("payments", "gateway-1", address="10.0.0.1:9001") as member:
    ...         grant = await member.until_primary()
    ...         return grant.slot, member.is_primary(), member.term() == grant.term
    >>> asyncio.run(serve())
    (0, True, True)

    Entering the block calls `start`, and leaving it calls `close`. A session that is lost in
    between is reopened automatically. Most services need only `run_while_primary`.

    Callbacks receive a `Grant` and may be functions or coroutine functions. Functions run in the
    event loop and must not block. Exceptions are logged; SystemExit and KeyboardInterrupt also end
    the main thread's event loop.

    - `on_promote`: start the work. Callers are sent to the member when this has returned, or,
      unless `run_while_primary` waits for it, after 10 s. If it raises, the member steps down.
    - `on_demote`: the member is no longer primary; stop the work. The slot moves when this returns
      or raises, so keep it short. A running `on_promote` coroutine is cancelled first. Without a
      renewal, it is called `stop_margin_ms` before the lease ends. If the lease is renewed after
      all, `on_promote` follows with the same term.
    - `on_at_risk`: the lease ends soon unless a heartbeat is acknowledged.

    Code that has not stopped when the lease ends, or within the group's `release_timeout`, ends the
    process with status 70. docs/how-to/sdk-stopping.md says which threads and processes count.
    """

    def __init__(
        self,
        group: str,
        member: str,
        *,
        endpoints: str | Sequence[str] | None = None,
        address: str = "",
        zone: str = "",
        region: str = "",
        priority: int = 0,
        weight: int = 100,
        capacity: int = 0,
        nofailover: bool = False,
        labels: Mapping[str, str] | None = None,
        on_promote: Callback | None = None,
        on_demote: Callback | None = None,
        on_at_risk: Callback | None = None,
        stop_margin_ms: int | None = None,
        drillable: bool = False,
        witness: str = "",
        state_file: str | Path | None = None,
        open_timeout_ms: int = 30_000,
        join_in_background: bool = False,
        tls: Tls | None = None,
        token: Token | None = None,
        discover: bool | NodeDirectory = True,
        clock: Clock | None = None,
        rng: RandomSource | None = None,
        _tracker: LeaseTracker | None = None,
        end_stuck_callbacks: bool = True,
        track_work: bool = True,
        failsafe_address: str = "",
        failsafe_listen: str = "",
        host_clock: str = "",
        cluster: str = "",
    ) -> None:
        """`member` is the member's id, which must be unique in `group`.

        - `endpoints` are the nodes' gRPC addresses, as a list or separated by commas. The default
          is the environment variable COORD_ENDPOINTS.
        - `address` is where clients reach this member. coord only passes it on, as it does
          `labels`.
        - `priority` ranks otherwise equal members: the highest becomes primary. `zone` and `region`
          say where the member runs, for drains and the group's `zone_preference`. A member with
          `nofailover` is promoted only if an operator names it.
        - In an active-active group, a member's share of the slots is proportional to its `weight`,
          but at most `capacity` slots, unless that is 0.
        - `stop_margin_ms` is how long before the lease ends the callbacks and the work are told to
          stop: by default a quarter of the lease, and at most half. With 0, the member is primary
          until the lease ends. Its code then has the group's `release_timeout` to stop, and can
          work beside the next primary.
        - `open_timeout_ms` is how long `start` waits for a node to answer.
        - With `join_in_background`, `start` does not wait for the cluster. The member is a standby
          until it has joined, and keeps trying through outages and refusals (see `connection`).
        - `cluster` is the cluster's identity as `coordctl status` shows it, by default the
          environment variable COORD_CLUSTER. Without it, the member stays with the first cluster
          that it reaches, and with a `state_file` also after a restart.
        - `discover`: also use the cluster's other nodes when `endpoints` fail. Turn it off if all
          traffic must pass through a proxy.
        - `token` is the token itself, the `Path` of a file that holds it, or a function that
          returns it. Files, also those of `tls`, and functions are read again for new connections.
        - `state_file` lets a restarted process resume as the same member. Without it, the process
          joins as a new one when the old lease has run out. In failsafe mode, it also keeps the
          proof of a clean stop across a reboot.
        - `drillable` allows an operator's drill to kill or freeze this process.
        - `witness` is the socket of the coord-agent on this host, by default the environment
          variable COORD_WITNESS. With it, a killed process is replaced at once instead of when its
          lease ends (see `register_child`).
        - `clock` and `rng` replace the system's clock and random numbers, for coord's own tests.
        - With `end_stuck_callbacks=False`, code that does not stop is neither cancelled again nor
          ends the process. The member stays out of the group until that code returns.
        - With `track_work=False`, a release neither cancels nor waits for the tasks, jobs, threads
          and processes that the work and `on_promote` have started. You must stop them yourself.
        - `failsafe_address` (HOST or HOST:PORT) is where the other members reach this one if the
          group is in failsafe mode. The default is a free port, on this host's address towards the
          nodes. `failsafe_listen` is the address to bind if that differs, as behind NAT.
        - `host_clock` notices a pause of this virtual machine: "rtc", the path of a PTP device, or
          "off". The default is the environment variable COORD_HOST_CLOCK, or else the RTC if there
          is one.
        """
        callbacks = {"on_promote": on_promote, "on_demote": on_demote, "on_at_risk": on_at_risk}
        for name, callback in callbacks.items():
            if callback is not None:
                check_callback(name, callback, "grant")
        if stop_margin_ms is not None and not stop_margin_ms >= 0:
            raise InvalidArgument(
                f"stop_margin_ms must be 0 or more, or None for a quarter of the lease, not "
                f"{stop_margin_ms}"
            )
        if stop_margin_ms is None and _tracker is not None:
            stop_margin_ms = 0  # The tracker's owner, such as the agent, times its own stop.
        self._stop_margin_ms = None if stop_margin_ms is None else int(stop_margin_ms)
        self._awaits_at_risk = False
        self.group = group
        self.member = member
        self._endpoints = endpoints_or_default(endpoints, has_tls=tls is not None)
        refuse_group_of_own_agent(group, self._endpoints)
        self._callbacks = (on_promote, on_demote, on_at_risk)
        self._state_file = state_file
        self._open_timeout_ms = open_timeout_ms
        self._join_in_background = join_in_background
        self._tls = tls
        self._token = token
        self._discover = NodeDirectory.of(self._endpoints, discover, cluster)
        self._clock = clock or member_clock(host_clock)
        self._rng = rng or SystemRandomSource()
        self._witness = witness or os.environ.get(VARIABLE, "")
        self._report = member_pb2.Beat(health=HEALTH["healthy"])
        self._diagnostics: types_pb2.Diagnostics | None = None
        self._prepare_move: Callable[[], Awaitable[None]] | None = None
        self._close_sessions: Callable[[], Awaitable[None]] | None = None
        """The agent sets both before it joins, since a move may be under way after a reload."""
        self._tracker = _tracker
        self._end_stuck_callbacks = end_stuck_callbacks
        self._track_work = track_work
        self._failsafe = Addresses(failsafe_address, failsafe_listen)
        self._runner: SessionRunner | None = None
        self._loop = LoopBinding("member")
        self._start_lock = asyncio.Lock()
        self._closing: asyncio.Task[None] | None = None
        self._left_block = False
        self._block_failed = False
        """An error ended the `with` block, so a successor should not wait for routers."""
        self._pool_factory = self._create_pool
        """Creates the member's connections. `SharedConnection` replaces it."""
        self._open_request = member_pb2.Open(
            group=group,
            member=member,
            address=address,
            zone=zone,
            region=region,
            priority=priority,
            weight=weight,
            capacity=capacity,
            nofailover=nofailover,
            labels=labels or {},
            drillable=drillable,
            reports_serving=True,
            host_clock=self._clock.host_clock if isinstance(self._clock, MemberClock) else "",
        )
        if join_in_background:
            # The nodes' own check, whose refusal would reach no caller.
            opening_from_proto(self._open_request, SessionId(b""))

    def _create_pool(self) -> StreamFactory:
        return StreamFactory(
            self._endpoints,
            tls=self._tls,
            token=self._token,
            discover=self._discover,
            clock=self._clock,
            rng=self._rng,
        )

    def is_primary(self, slot: int = 0) -> bool:
        """Whether this process owns the slot right now. Each call compares the clock with the
        lease's deadline, without asking a node. It turns false earlier if the slot has code to
        stop: at the stop margin with `on_promote` or `on_demote`, and otherwise at half of it.
        Always false in a forked child, and for a slot that the group lacks. Thread-safe."""
        return self.term(slot) is not None

    def term(self, slot: int = 0) -> int | None:
        """The slot's term (its fencing token), or None if this member is not its primary.
        Thread-safe."""
        if (runner := self._runner) is None:
            return None
        term = runner.ownership.term(slot)
        if term is None and slot != 0:
            runner.slots.warn_if_missing(slot)
        return term

    def terms(self) -> dict[int, int]:
        """Slot -> term, for every slot that this member owns right now."""
        return {} if self._runner is None else self._runner.ownership.terms()

    def lease_left_ms(self) -> int:
        """How long this member keeps its slots if no further heartbeat is acknowledged. Stays
        positive while the work on a slot that is being released stops."""
        return 0 if self._runner is None else self._runner.ownership.left_ms()

    def in_failsafe(self) -> bool:
        """Whether this member is primary only because the other members promise not to take over,
        while no heartbeat is acknowledged."""
        return self._runner is not None and self._runner.in_failsafe()

    def connection(self) -> ConnectionStatus:
        """Whether this member is in contact with the cluster, and if not, why. It asks no node,
        and notices nodes that have fallen silent after one lease. Thread-safe."""
        if self._runner is None or self._runner.ownership.inherited:
            return ConnectionStatus("closed", "the member was not started in this process")
        return self._runner.monitor.status()

    @property
    def lease_ms(self) -> int:
        """The lease duration of the current session."""
        return 0 if self._runner is None else self._runner.ownership.lease_ms

    def set_update_callback(self, call: Callable[[], object]) -> None:
        """Runs `call` after each message from the coordinator, which may have extended the lease or
        named another primary, and when promises extend the lease in failsafe mode."""
        check_callback("the update callback", call)
        self._require_runner().on_update = call

    def set_drill_handler(self, perform: Callable[[str, int, str], object]) -> None:
        """Makes drills call `perform(kind, duration_ms, drill_id)` instead of killing or freezing
        this process."""
        check_callback("the drill handler", perform, "kind", "duration_ms", "drill_id")
        self._require_runner().perform_drill = perform

    def simulate_partition(self, for_ms: int) -> None:
        """For drills: drops all messages to and from the coordinator for `for_ms`."""
        self._require_runner().simulate_partition(for_ms)

    def primary(self, slot: int = 0) -> Primary | None:
        """The slot's owner as last reported to this member; may be stale. Not reported in groups of
        more than 16 slots."""
        if self._runner is None:
            return None
        self._runner.slots.warn_if_missing(slot)
        return self._runner.owners.get(slot)

    async def until_primary(self, slot: int = 0) -> Grant:
        """Waits until this member owns the slot. Does not wait for `on_promote` to finish. Raises
        Unavailable if `close` is called meanwhile, and NotFound if the group has no such slot."""
        runner = self._require_runner()
        check = SlotCheck(runner.slots, slot)

        def closed() -> bool:
            # After an `async with` block, programs cancel their waiting tasks and expect no error.
            return runner.leaving and not self._left_block

        await runner.changes.until(
            lambda: runner.ownership.term(slot) is not None or closed() or check.raise_if_missing()
        )
        if closed():
            raise closed_error(f"{self.group}/{self.member}")
        return Grant(self.group, slot, runner.ownership.term(slot) or 0)

    async def run_while_primary(
        self,
        work: Work,
        slot: int = 0,
        *,
        stop_margin_ms: int | None = None,
        hang_timeout_ms: int | None = None,
    ) -> None:
        """Runs `await work(grant)` whenever this member owns the slot, until this call is cancelled
        or the member is closed. Both cancel the work and wait for it to end.

        The work starts after `on_promote` has returned. On demotion it is cancelled, and the slot
        is released only after it has ended, with the jobs, tasks, threads and processes that it has
        started. It is also cancelled `stop_margin_ms` before the lease ends, and started again if
        the lease is renewed after all. The default is the member's margin, or a quarter of the
        lease if that is 0. Just before the lease ends, its cleanup is cancelled too, and then the
        process exits. Pass blocking code to `coord.run_blocking`.

        If the work raises, the member logs that and steps down, as for `on_promote`. If it returns,
        the member stays primary. In both cases it starts again at the next promotion.

        Raises NotFound if the group has no such slot. If the slot is removed later, this waits for
        its return.

        With `hang_timeout_ms`, the work must call `still_working` at least that often. Otherwise
        the member logs where it hangs, and steps down as if it had raised.
        """
        await WorkRunner(self._require_runner(), work, slot, stop_margin_ms, hang_timeout_ms).run()

    def still_working(self, slot: int = 0) -> None:
        """Restarts the `hang_timeout_ms` of the slot's work. Does nothing if no such work runs.
        Thread-safe, and cheap enough for every step of the work."""
        if self._runner is not None:
            self._runner.callbacks.still_working(slot, self._clock.engine_s())

    async def step_down(self, slot: int = 0) -> None:
        """Gives up a slot in favour of another eligible member. Returns once the work has stopped
        and the release is queued; in a callback or the work, it does not wait. Does nothing unless
        this member is primary. The group's routers, if any, drain first. Raises NotFound if the
        group has no such slot."""
        check_slot_number(slot)
        self._loop.check()
        if (runner := self._runner) is None or runner.ownership.inherited:
            return
        if runner.ownership.held_term(slot) is not None:
            await runner.step_down(slot)
        elif runner.ownership.lease_ms and not runner.leaving:
            await runner.slots.require(slot)

    def report(
        self,
        health: Health = "healthy",
        detail: str = "",
        progress: int | None = None,
        *,
        replication: Replication | None = None,
    ) -> None:
        """Sets the status that heartbeats carry from now on. Thread-safe.

        `health` is "healthy", "degraded" or "failed", and `detail` says why. A primary that
        reports "failed" does not count as serving. `progress` is how recent the member's data is
        (a WAL position, for example) and is used to choose the next primary. A standby whose
        `replication` shows that it is not replicating gets no client traffic.
        """
        if health not in HEALTH:
            raise InvalidArgument(f"health must be one of {', '.join(HEALTH)}, not '{health}'")
        before = (self._report.health, self._report.replication.state)
        self._report = member_pb2.Beat(
            health=HEALTH[health],
            detail=shorten(detail),
            progress=progress,
            replication=encode_replication(replication),
        )
        if self._runner is not None:
            self._runner.set_report(self._report)
            if before != (self._report.health, self._report.replication.state):
                self.send_heartbeat()

    def send_heartbeat(self) -> None:
        """Sends a heartbeat now. Later ones follow it at the usual interval."""
        if (runner := self._runner) is not None and not runner.ownership.inherited:
            self._loop.call(runner.expedite_heartbeat)

    async def register_child(self, pid: int) -> None:
        """Await this BEFORE a child process works under this member's terms, so that the witness
        does not report the member dead while the child is alive.

        Raises CoordError if the witness did not record the child, which then must not work. Does
        nothing without a witness.
        """
        if self._open_request.witness:
            await register_child(self._witness, self._open_request.witness, pid)

    async def start(self) -> None:
        """Joins the group. Does nothing if the member has joined already.

        If the member id is still in use, as after a crash, this waits for the old lease to end. It
        raises AlreadyExists if the other process keeps renewing that lease, NotFound if there is no
        such group, and Unavailable if no node answers for `open_timeout_ms`.

        A start that fails or is cancelled closes the member first, and may be repeated. It waits
        briefly to end a session that it has requested, which otherwise ends with its lease. Until
        it is closed, the member belongs to this event loop, and raises Conflict in any other.

        With `join_in_background`, it neither waits for a node nor raises these errors. It still
        raises for a mistake on this host, such as a certificate file that does not exist. If
        `token` is a function, however, the credentials are read and retried in the background.
        """
        fork.require_usable_grpc()
        if self._loop.claim():
            self._start_lock = asyncio.Lock()
        async with self._start_lock:
            if self._closing is not None and not self._closing.done():
                await asyncio.wait({self._closing})
            if self._runner is None or self._runner.closed:
                self._closing, self._left_block, self._block_failed = None, False, False
                self._loop.claim()
                fork.note_open(self)
                try:
                    async with until_overdue("a session"):
                        await self._join()
                except BaseException:
                    await self._undo_start()
                    raise

    async def close(self) -> None:
        """Stops the work and leaves the group, so that a standby need not wait for the lease to
        end. May be called repeatedly, and before `start`. It continues if the caller is cancelled.
        In a callback or the work, it does not wait. The group's routers, if any, drain first."""
        runner = self._runner
        if runner is not None and runner.ownership.inherited:
            return  # The session belongs to the parent process.
        self._loop.check()
        closing = self._begin_closing()
        if runner is not None and runner.callbacks.caller is not None:
            # Leaving waits for the caller. One step begins it, and one delivers the cancellation.
            await sleep(0)
            await sleep(0)
        elif not closing.done():
            while current_scopes.get() and not closing.done():
                if self._is_wait_overdue():
                    return
                await asyncio.wait({closing}, timeout=POLL_S)
            await asyncio.shield(closing)

    async def __aenter__(self) -> Self:
        await self.start()
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self._left_block, self._block_failed = True, isinstance(error, Exception)
        await self.close()

    async def _join(self) -> None:
        # A description of the process, unrelated to a node's or a failsafe incarnation.
        self._open_request.incarnation = self._describe_process()
        if self._witness:
            self._open_request.witness = await register(self._witness, self.group, self.member)
        on_promote, on_demote, on_at_risk = self._callbacks
        self._registration = Registration(
            self._open_request, self._rng, self._state_file, self._discover.cluster
        )
        await self._registration.load()
        if self._closing is not None:
            raise closed_error(f"{self.group}/{self.member}")
        self._runner = SessionRunner(
            self._open_request,
            self._registration,
            self._pool_factory(),
            on_promote=on_promote,
            on_demote=on_demote,
            on_at_risk=on_at_risk,
            awaits_at_risk=self._awaits_at_risk,
            stop_margin_ms=self._stop_margin_ms,
            tracker=self._tracker or LeaseTracker(UNCONFIRMED_MAX),
            end_stuck_callbacks=self._end_stuck_callbacks,
            track_work=self._track_work,
            failsafe=self._failsafe,
        )
        self._runner.handover.prepare = self._prepare_move
        self._runner.handover.withdrawal.close_sessions = self._close_sessions
        self._runner.set_report(self._report)
        if self._diagnostics is not None:
            self._runner.diagnostics.set(bounded(self._diagnostics))
        if self._join_in_background:
            # A token function may depend on a service that is down too.
            await self._runner.open_in_background(
                self._open_timeout_ms, read_credentials=not callable(self._token)
            )
            return
        await self._runner.open(self._open_timeout_ms)
        await self._registration.wait_saved()

    async def _undo_start(self) -> None:
        """Delays a cancellation until it is done: the caller has no member that it would close, and
        may end the event loop next."""
        cancelled = None
        while not (closing := self._begin_closing()).done() and not self._is_wait_overdue():
            try:
                await asyncio.wait({closing}, timeout=POLL_S if current_scopes.get() else None)
            except asyncio.CancelledError as error:
                cancelled = error
        if closing.done():
            self._release_loop()
        if cancelled is not None:
            raise cancelled

    def _is_wait_overdue(self) -> bool:
        """Whether closing waits only for the nodes, and the work or lock around the caller has to
        end now. For any thread."""
        runner = self._runner
        if runner is None or not any(scope.is_overdue() for scope in current_scopes.get()):
            return False
        return runner.has_stopped

    def _begin_closing(self) -> asyncio.Task[None]:
        if self._closing is None or self._closing.cancelled():
            self._closing = create_task(self._leave())
        return self._closing

    async def _leave(self) -> None:
        runner = self._runner
        if runner is None or runner.closed:
            return
        try:
            if not self._block_failed:
                await runner.handover.before_leaving()
            await runner.leave()
        finally:
            try:
                await runner.close()
                await self._registration.wait_saved()
            finally:
                self._release_loop()

    def _release_loop(self) -> None:
        fork.note_closed(self)
        self._loop.release()

    def _withdrawal(self) -> Withdrawal | None:
        """For the agent. None before the member has begun to join."""
        return self._runner.handover.withdrawal if self._runner else None

    def _set_diagnostics(self, diagnostics: types_pb2.Diagnostics) -> bool:
        """For the agent. Returns whether they have changed."""
        if diagnostics == self._diagnostics:
            return False
        self._diagnostics = diagnostics
        if self._runner is not None:
            self._runner.diagnostics.set(bounded(diagnostics))
        return True

    def _describe_process(self) -> str:
        return f"{socket.gethostname()} pid {os.getpid()}"

    def _require_runner(self) -> SessionRunner:
        if self._runner is None:
            raise Unavailable("the member has not joined yet: use `async with`, or await start()")
        if self._runner.ownership.inherited:
            raise Unavailable("this member belongs to the parent process, which forked this one")
        self._loop.check()
        if self._loop.is_foreign:
            raise closed_error(f"{self.group}/{self.member}")
        return self._runner
