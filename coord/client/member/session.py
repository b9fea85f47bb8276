"""Starts and closes a member, and answers for it while it has no runner."""

import asyncio
import os
import socket
from asyncio.tasks import create_task, sleep

from coord.api.v1 import member_pb2, types_pb2
from coord.client.callbacks.node_waits import POLL_S, until_overdue
from coord.client.callbacks.scope import current_scopes
from coord.client.member.joining import closed_error
from coord.client.member.options import Connector, SessionOptions
from coord.client.member.registration import Registration
from coord.client.member.runner import SessionRunner
from coord.client.member.slots import SlotCheck
from coord.client.records import HEALTH, ConnectionStatus, Health, Primary
from coord.client.runtime import fork
from coord.client.runtime.loop_binding import LoopBinding
from coord.client.witness import refuse_group_of_own_agent, register, register_child
from coord.core.replication import Replication, shorten
from coord.errors import Unavailable
from coord.system.host_clock import MemberClock
from coord.wire.diagnostics import bounded
from coord.wire.replication import encode_replication


class MemberSession:
    """The member behind `coord.Member`, a lock or the agent. `coord.Member` documents the methods
    of the same names, and checks their arguments."""

    def __init__(
        self, request: member_pb2.Open, connector: Connector, options: SessionOptions
    ) -> None:
        """Keeps `request`, and adds what the SDK says about itself and its process."""
        refuse_group_of_own_agent(request.group, connector.endpoints)
        self.group, self.member, self.clock = request.group, request.member, connector.clock
        request.reports_serving = True
        request.host_clock = self.clock.host_clock if isinstance(self.clock, MemberClock) else ""
        self.request = request
        self._connector = connector
        self._options = options
        self._report = member_pb2.Beat(health=HEALTH["healthy"])
        self._diagnostics: types_pb2.Diagnostics | None = None
        self.runner: SessionRunner | None = None
        """Each start creates one, which stays after it is closed."""
        self._loop = LoopBinding("member")
        self._start_lock = asyncio.Lock()
        self._closing: asyncio.Task[None] | None = None
        self.left_block = False
        self.block_failed = False
        """An error ended the `with` block, so a successor should not wait for routers."""

    def term(self, slot: int) -> int | None:
        if (runner := self.runner) is None:
            return None
        term = runner.ownership.term(slot)
        if term is None and slot != 0:
            runner.slots.warn_if_missing(slot)
        return term

    def terms(self) -> dict[int, int]:
        return {} if self.runner is None else self.runner.ownership.terms()

    def lease_left_ms(self) -> int:
        return 0 if self.runner is None else self.runner.ownership.left_ms()

    def in_failsafe(self) -> bool:
        return self.runner is not None and self.runner.in_failsafe()

    def connection(self) -> ConnectionStatus:
        if self.runner is None or self.runner.ownership.inherited:
            return ConnectionStatus("closed", "the member was not started in this process")
        return self.runner.monitor.status()

    @property
    def lease_ms(self) -> int:
        return 0 if self.runner is None else self.runner.ownership.lease_ms

    def primary(self, slot: int = 0) -> Primary | None:
        if self.runner is None:
            return None
        self.runner.slots.warn_if_missing(slot)
        return self.runner.slots.owners.get(slot)

    async def until_primary(self, slot: int) -> int:
        """Returns the term."""
        runner = self.require_runner()
        check = SlotCheck(runner.slots, slot)

        def closed() -> bool:
            # After an `async with` block, programs cancel their waiting tasks and expect no error.
            return runner.leaving and not self.left_block

        await runner.changes.until(
            lambda: runner.ownership.term(slot) is not None or closed() or check.raise_if_missing()
        )
        if closed():
            raise closed_error(f"{self.group}/{self.member}")
        return runner.ownership.term(slot) or 0

    def still_working(self, slot: int) -> None:
        if self.runner is not None:
            self.runner.callbacks.still_working(slot, self.clock.engine_s())

    async def step_down(self, slot: int) -> None:
        self._loop.check()
        if (runner := self.runner) is None or runner.ownership.inherited:
            return
        if runner.ownership.held_term(slot) is not None:
            await runner.step_down(slot)
        elif runner.ownership.lease_ms and not runner.leaving:
            await runner.slots.require(slot)

    def report(
        self, health: Health, detail: str, progress: int | None, replication: Replication | None
    ) -> None:
        before = (self._report.health, self._report.replication.state)
        self._report = member_pb2.Beat(
            health=HEALTH[health],
            detail=shorten(detail),
            progress=progress,
            replication=encode_replication(replication),
        )
        if self.runner is not None:
            self.runner.heartbeats.set_report(self._report)
            if before != (self._report.health, self._report.replication.state):
                self.send_heartbeat()

    def send_heartbeat(self) -> None:
        if (runner := self.runner) is not None and not runner.ownership.inherited:
            self._loop.call(runner.expedite_heartbeat)

    async def register_child(self, pid: int) -> None:
        if self.request.witness:
            await register_child(self._options.witness, self.request.witness, pid)

    async def start(self) -> None:
        fork.require_usable_grpc()
        if self._loop.claim():
            self._start_lock = asyncio.Lock()
        async with self._start_lock:
            if self._closing is not None and not self._closing.done():
                await asyncio.wait({self._closing})
            if self.runner is None or self.runner.closed:
                self._closing, self.left_block, self.block_failed = None, False, False
                self._loop.claim()
                fork.note_open(self)
                try:
                    async with until_overdue("a session"):
                        await self._join()
                except BaseException:
                    await self._undo_start()
                    raise

    async def close(self) -> None:
        runner = self.runner
        if runner is not None and runner.ownership.inherited:
            return  # The session belongs to the parent process.
        self._loop.check()
        closing = self.begin_closing()
        if runner is not None and runner.callbacks.caller is not None:
            # Leaving waits for the caller. One step begins it, and one delivers the cancellation.
            await sleep(0)
            await sleep(0)
        elif not closing.done():
            while current_scopes.get() and not closing.done():
                if self.is_wait_overdue():
                    return
                await asyncio.wait({closing}, timeout=POLL_S)
            await asyncio.shield(closing)

    async def _join(self) -> None:
        request, connector, options = self.request, self._connector, self._options
        # A description of the process, unrelated to a node's or a failsafe incarnation.
        request.incarnation = self._describe_process()
        if options.witness:
            request.witness = await register(options.witness, self.group, self.member)
        self._registration = Registration(
            request, connector.rng, options.state_file, connector.directory.cluster
        )
        await self._registration.load()
        if self._closing is not None:
            raise closed_error(f"{self.group}/{self.member}")
        pool = connector.connect(self.send_heartbeat)
        runner = self.runner = SessionRunner(request, self._registration, pool, options)
        runner.heartbeats.set_report(self._report)
        if self._diagnostics is not None:
            runner.heartbeats.diagnostics.set(bounded(self._diagnostics))
        if options.join_in_background:
            # A token function may depend on a service that is down too.
            is_function = callable(connector.pool_options["token"])
            await runner.open_in_background(read_credentials=not is_function)
            return
        await runner.open()
        await self._registration.wait_saved()

    async def _undo_start(self) -> None:
        """Delays a cancellation until it is done: the caller has no member that it would close, and
        may end the event loop next."""
        cancelled = None
        while not (closing := self.begin_closing()).done() and not self.is_wait_overdue():
            try:
                await asyncio.wait({closing}, timeout=POLL_S if current_scopes.get() else None)
            except asyncio.CancelledError as error:
                cancelled = error
        if closing.done():
            self._release_loop()
        if cancelled is not None:
            raise cancelled

    def is_wait_overdue(self) -> bool:
        """Whether closing waits only for the nodes, and the work or lock around the caller has to
        end now. For any thread."""
        runner = self.runner
        if runner is None or not any(scope.is_overdue() for scope in current_scopes.get()):
            return False
        return runner.has_stopped

    def begin_closing(self) -> asyncio.Task[None]:
        if self._closing is None or self._closing.cancelled():
            self._closing = create_task(self._leave())
        return self._closing

    async def _leave(self) -> None:
        runner = self.runner
        if runner is None or runner.closed:
            return
        try:
            if not self.block_failed:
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

    def set_diagnostics(self, diagnostics: types_pb2.Diagnostics) -> bool:
        """Returns whether they have changed."""
        if diagnostics == self._diagnostics:
            return False
        self._diagnostics = diagnostics
        if self.runner is not None:
            self.runner.heartbeats.diagnostics.set(bounded(diagnostics))
        return True

    def _describe_process(self) -> str:
        return f"{socket.gethostname()} pid {os.getpid()}"

    def require_runner(self) -> SessionRunner:
        if self.runner is None:
            raise Unavailable("the member has not joined yet: use `async with`, or await start()")
        if self.runner.ownership.inherited:
            raise Unavailable("this member belongs to the parent process, which forked this one")
        self._loop.check()
        if self._loop.is_foreign:
            raise closed_error(f"{self.group}/{self.member}")
        return self.runner
