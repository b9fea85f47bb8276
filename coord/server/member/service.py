"""MemberService: members open sessions, renew their leases and learn which slots they own.

A heartbeat is parsed and passed to the node with no further state or task. Its ack returns through
the stream's outbox once a majority has committed it. Opens, releases and closes are rare, and each
runs in its own task so that it does not delay the heartbeats behind it.

The end of a stream does not end its sessions, because a crash, a network failure and a deliberate
half-close look the same to the node. A member leaves by sending Close.
"""

# ruff: noqa: N802 -- rpcs are named as in the .proto files

import asyncio
import logging
from collections.abc import Coroutine, Hashable, Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass, field, replace
from math import inf
from typing import Any, Final

import grpc.aio

from coord.api.v1 import failsafe_pb2, member_pb2, member_pb2_grpc
from coord.core.claims import is_alias, is_unknown_alias, original_id
from coord.core.ids import NO_SESSION, SessionId
from coord.core.planning.assignment import why_only_by_operator
from coord.core.state import Session
from coord.errors import CoordError, InvalidArgument, PermissionDenied, SessionLost, TooMuch
from coord.interfaces import Clock, RandomSource
from coord.limits.logs import RateLimitedLog
from coord.node.apply_monitor import fallen_behind
from coord.node.interface import Coordinator
from coord.server.member.decode import decode_report, decode_taken
from coord.server.member.load import add_load, admit, heartbeat_steps
from coord.server.member.outbox import WAITING_MAX, Outbox, WriteQueue, overflow_error
from coord.server.member.registry import SESSIONS_MAX, StreamRegistry
from coord.server.member.roles import RoleEncoder
from coord.server.member.sessions import SessionCommands
from coord.server.member.shared_ids import SharedIds
from coord.server.member.unary import UnaryHandler
from coord.server.monitoring.ack_latency import AckLatency
from coord.server.rpc.admission import LARGE_BYTES, CallAdmission
from coord.server.rpc.auth import audit_actor
from coord.server.rpc.context import Context, handler_timeout_ms
from coord.server.rpc.headers import Headers
from coord.server.rpc.renewals import RenewalFilter
from coord.server.rpc.validation import parse, validate_request

log = RateLimitedLog(logging.getLogger("coord.server.members"))

OPEN_TIMEOUT_MS: Final = 10_000
FLUSH_S: Final = 1.0
BYTES_PER_SESSION: Final = 256
"""A large message is not queued if it has at most this much per live session of its stream."""
BACKLOG_MAX: Final = 8
"""After a stall, each stream holds a few heartbeats, and the Open that follows them is urgent. So a
stream may send this many single excess heartbeats without waiting. Each renewal restores one."""
COMMAND_BYTES: Final = 2048
"""A longer request counts as several against `CallAdmission.member_commands`."""


@dataclass(slots=True)
class _Tasks:
    """A stream's own task, and its requests that are not answered yet."""

    stream: asyncio.Task[Any]
    all: set[asyncio.Task[None]] = field(default_factory=set)
    urgent: set[asyncio.Task[None]] = field(default_factory=set)
    """Releases and closes."""
    backlog: int = 0
    received_s: float = -inf
    """When the last message arrived."""


WITHDRAW_TIMEOUT_MS: Final = 5_000


class MemberServicer(member_pb2_grpc.MemberServiceServicer):
    def __init__(
        self,
        coordinator: Coordinator,
        headers: Headers,
        *,
        clock: Clock,
        rng: RandomSource,
        admission: CallAdmission,
        renewals: RenewalFilter,
        heartbeat_ms: int = 0,
        waiting_max: int = WAITING_MAX,
        acks: AckLatency | None = None,
        reserve_ms: int | None = None,
    ) -> None:
        self._coordinator = coordinator
        self._admission = admission
        self._renewals = renewals
        self._headers = headers
        self._heartbeat_ms = heartbeat_ms
        self._waiting_max = waiting_max
        self._acks = acks or AckLatency(coordinator, clock)
        self._roles = RoleEncoder(coordinator, coordinator.timeout_factor)
        self._write_queue = WriteQueue()
        self._reserve_ms = reserve_ms
        self._load = self._acks.load
        self._registry = StreamRegistry(coordinator)
        self.shared_ids = SharedIds(clock)
        self._sessions = SessionCommands(coordinator, rng, self.shared_ids)
        self._unary = UnaryHandler(
            coordinator,
            headers,
            registry=self._registry,
            sessions=self._sessions,
            roles=self._roles,
            heartbeat_ms=heartbeat_ms,
        )
        self._streams: dict[Outbox, _Tasks] = {}
        """The open streams and their pending requests."""
        self.expects_waiting: set[Outbox] = set()
        """Includes all open streams whose members would accept a Waiting message now."""

    @property
    def streams(self) -> int:
        return len(self._streams)

    def _add_load(self, acks: member_pb2.Acks) -> None:
        acks.heartbeat_steps = heartbeat_steps(self._coordinator.state)
        if self._load.busy:
            own, reports = self._coordinator.name, self._coordinator.nodes()
            add_load(acks, self._load, own, reports, self._reserve_ms)

    def redirect(self, endpoints: Sequence[str]) -> None:
        """Asks every connected member to reconnect to one of `endpoints`."""
        for outbox in self._streams:
            outbox.redirected(endpoints)

    def report_waiting(self) -> None:
        """Tells the members with late heartbeats that this node is alive."""
        self.expects_waiting = {one for one in self.expects_waiting if one.check_waiting()}

    def idle_streams(self) -> set[asyncio.Task[Any]]:
        """The tasks of the streams that members keep as spares: they wait for nothing, and their
        sessions' heartbeats go elsewhere."""
        now_s = self._admission.clock.engine_s()
        return {
            tasks.stream
            for outbox, tasks in self._streams.items()
            if not (tasks.all or outbox.unacked)
            and 1000 * (now_s - tasks.received_s) > self._registry.longest_lease_ms(outbox) / 2
        }

    async def flush(self, timeout_ms: int) -> None:
        """Waits until all queued messages have been written, or for `timeout_ms`."""
        for _ in range(0, timeout_ms, 10):
            if not any(outbox.waiting for outbox in self._streams):
                return
            await asyncio.sleep(0.01)

    async def Heartbeat(
        self, request: member_pb2.HeartbeatRequest, context: Context
    ) -> member_pb2.HeartbeatResponse:
        response = await self._unary.serve(request, handler_timeout_ms(context, OPEN_TIMEOUT_MS))
        if request.HasField("open"):
            response.header.node_list.CopyFrom(self._headers.node_list)
        return response

    async def Witness(
        self, request: member_pb2.WitnessRequest, context: Context
    ) -> member_pb2.WitnessResponse:
        ended = await self._sessions.end_by_witness(request)
        return member_pb2.WitnessResponse(header=self._headers.now(), ended=ended)

    async def Withdraw(self, request: member_pb2.WithdrawRequest, context: Context) -> object:
        timeout_ms = handler_timeout_ms(context, WITHDRAW_TIMEOUT_MS)
        return await self._sessions.withdraw(request, audit_actor(context), timeout_ms)

    async def Heirs(
        self, request: member_pb2.HeirsRequest, context: Context
    ) -> member_pb2.HeirsResponse:
        group = await self._sessions.exchange_heirs(request)
        lineage = (
            member_pb2.Lineage(**asdict(group.lineage)) if group.lineage else member_pb2.Lineage()
        )
        owned = next((slot for slot in group.slots[:1] if slot.owner), None)
        state, age_ms = self._coordinator.state, self._coordinator.cluster_clock.age_ms
        return member_pb2.HeirsResponse(
            header=self._headers.with_nodes(),
            data=group.data,
            heirs=group.heirs,
            lineage=lineage,
            owner_term=owned.term if owned else 0,
            forced=owned is not None and owned.forced,
            failover_blocked=bool(group.pause or why_only_by_operator(state, group, age_ms)),
        )

    async def Session(self, client: Hashable, context: Context) -> None:
        """`client`: whose budgets the stream uses."""
        task = asyncio.current_task()
        assert task is not None
        outbox = Outbox(
            self._headers,
            self._roles,
            heartbeat_ms=self._heartbeat_ms,
            waiting_max=self._waiting_max,
            on_overflow=task.cancel,
            on_closed=lambda session: self._registry.remove_session(outbox, session),
            write_queue=self._write_queue,
            add_load=self._add_load,
        )
        tasks = self._streams[outbox] = _Tasks(task)
        self._admission.session_stream_opened()
        writer = asyncio.create_task(_write(outbox, context))
        try:
            while await self._receive(client, context, outbox):
                pass
            # Half-closed: the client may still wait for the answers to its last requests.
            if tasks.all:
                await asyncio.wait(tasks.all)
            outbox.finish()
            await writer
        except CoordError:
            # grpcio fails to send a status if the stream's first write is still in progress.
            outbox.finish()
            await asyncio.wait([writer], timeout=FLUSH_S)
            raise
        except asyncio.CancelledError:
            if not outbox.overflowed:
                raise
            task.uncancel()
            raise overflow_error() from None
        finally:
            writer.cancel()
            del self._streams[outbox]
            self.expects_waiting.discard(outbox)
            self._registry.remove_stream(outbox)
            outbox.clear_callbacks()

    async def _receive(self, client: Hashable, context: Context, outbox: Outbox) -> bool:
        """Handles a stream's next message. Returns False at the end of the stream. Raises Rejected
        for a message that ends the stream."""
        raw = await context.read()
        if not isinstance(raw, bytes):
            return False
        # The stream was idle when the others were ended.
        if self._coordinator.apply_monitor.behind:
            raise fallen_behind(self._coordinator.name)
        admission = self._admission
        if len(raw) <= LARGE_BYTES or len(raw) <= BYTES_PER_SESSION * self._registry.count_live(
            outbox
        ):
            command = await self._handle(raw, outbox, queue_excess=True)
        else:
            # A parsed message can take twenty times its size, so it is handled in a single step.
            key = (client, "large")
            admission.buffers.take(key, len(raw))
            try:
                work = self._handle(raw, outbox, queue_excess=False)
                command = await admission.commands.run(key, work, wait_s=None)
            finally:
                admission.buffers.release(key, len(raw))
        if command is not None:
            await self._start_command(client, command, 1 + len(raw) // COMMAND_BYTES, outbox)
        return True

    async def _handle(
        self, raw: bytes, outbox: Outbox, *, queue_excess: bool
    ) -> member_pb2.SessionRequest | None:
        """Handles a message with heartbeats. Returns any other message, and the heartbeats that
        have to claim their sessions first."""
        clock, share = self._admission.clock, self._admission.excess
        tasks = self._streams[outbox]
        tasks.received_s = started_s = clock.engine_s()
        request = parse(member_pb2.SessionRequest, raw)
        if not request.HasField("beats"):
            return request
        message = request.beats
        beats = message.beats
        if (count := len(beats)) > SESSIONS_MAX:
            raise TooMuch(
                f"{count} heartbeats in one message; at most {SESSIONS_MAX}", limit=SESSIONS_MAX
            )
        if message.accept_waiting:
            outbox.allow_waiting()
            self.expects_waiting.add(outbox)
        state, ready, command = self._coordinator.state, beats[:], None
        if claims := [beat for beat in ready if is_unknown_alias(state, beat.session_id)]:
            command = member_pb2.SessionRequest(beats=member_pb2.Beats(beats=claims))
            ready = [beat for beat in ready if not is_unknown_alias(state, beat.session_id)]
            if not ready:
                return command
        renewals, excess = self._renewals.split(ready)
        if renewals:
            self._load.count(id(outbox))
        await self._submit_heartbeats(renewals, outbox)
        if excess is None:
            tasks.backlog = max(0, tasks.backlog - 1)
        elif count == 1 and tasks.backlog < BACKLOG_MAX:
            tasks.backlog += 1
            await self._submit_heartbeats(excess, outbox)
        elif queue_excess:
            # Charged to the stream, so that it delays no other stream of the same identity.
            spent_s = clock.engine_s() - started_s
            await share.run(id(outbox), self._submit_heartbeats(excess, outbox), wait_s=None)
            share.charge(id(outbox), spent_s)
        elif excess:
            await self._submit_heartbeats(excess, outbox)
        return command

    async def _start_command(
        self, client: Hashable, request: member_pb2.SessionRequest, units: int, outbox: Outbox
    ) -> None:
        """Runs an open, release or close in a task, so that the heartbeats behind it do not wait.
        The stream is read no further while its client has too many pending."""
        opens = request.HasField("open")
        # A bad open fails alone, and the stream continues. A heartbeat's long texts are cut.
        if not (opens or request.HasField("beats")):
            validate_request(request)
        if not request.WhichOneof("kind"):
            raise InvalidArgument(
                "a session request without open, beats, released or close; is the client newer "
                "than this node?"
            )
        # Releases and closes have a queue of their own, so that a switchover does not wait behind
        # opens. An open that follows one on its stream joins that queue, to keep their order.
        tasks, pending = self._streams[outbox], self._admission.member_commands
        urgent = not opens or bool(tasks.urgent)
        await pending.acquire((client, opens), units)
        command = self._run_command(request, outbox)
        work = self._admission.commands.run((client, urgent), command, wait_s=None)
        task = asyncio.create_task(work)
        task.add_done_callback(lambda _: pending.release((client, opens), units))
        for group in (tasks.all,) if opens else (tasks.all, tasks.urgent):
            group.add(task)
            task.add_done_callback(group.discard)

    async def _run_command(self, request: member_pb2.SessionRequest, outbox: Outbox) -> None:
        if request.HasField("open"):
            await self._open(request.open, outbox)
        elif request.HasField("beats"):
            await self._claim(request.beats.beats, outbox)
        elif request.HasField("released"):
            session = SessionId(request.released.session_id)
            await self._await_release(self._sessions.release(request.released), session, outbox)
        elif request.HasField("failsafe"):
            await self._report_failsafe(request.failsafe)
        elif request.HasField("handover"):
            with suppress(CoordError):  # The member repeats it, and stops anyway in the end.
                await self._sessions.hand_over(request.handover)
        else:
            session = SessionId(request.close.session_id)
            await self._await_release(self._close(session, outbox), session, outbox)

    # ---- heartbeats ----

    async def _submit_heartbeats(self, beats: Sequence[member_pb2.Beat], outbox: Outbox) -> None:
        is_attached, submit = self._registry.is_attached, self._coordinator.heartbeat
        unacked = outbox.unacked
        for beat in beats:
            session, sequence = SessionId(beat.session_id), beat.sequence
            if outbox.resume(session) or not is_attached(outbox, session):
                self._attach(session, outbox, beat.roles_mark)
            try:
                submit(session, sequence, decode_report(beat), decode_taken(beat))
            except TooMuch:
                # The node's heartbeat buffer is full. Drop this one without an error: the next one
                # renews the lease from the time it is sent.
                continue
            # A hedged heartbeat can arrive after the next one, and only the higher is committed.
            unacked[session] = max(sequence, unacked.get(session, 0))
        if beats:
            outbox.owes_reply = True
            self._acks.sample(session, sequence)

    async def _claim(self, beats: Sequence[member_pb2.Beat], outbox: Outbox) -> None:
        """An alias that comes too late is answered like any unknown session."""
        with suppress(CoordError):  # The member's next heartbeat tries again.
            aliases = [SessionId(beat.session_id) for beat in beats]
            await self._sessions.claim(dict.fromkeys(aliases), OPEN_TIMEOUT_MS)
            if outbox in self._streams:
                await self._submit_heartbeats(beats, outbox)

    def _attach(self, session: SessionId, outbox: Outbox, mark: int) -> None:
        """Resumes a session on this stream and resends what the member may have missed.

        Roles are skipped if the member's mark is current, as it usually is. After a node failure,
        resending them to thousands of members would delay the acks that those are waiting for.
        """
        self._registry.attach(outbox, session)
        state = self._coordinator.state
        live = state.sessions.get(state.handles.get(session, NO_SESSION))
        if live is not None:
            if self._roles.is_current(live, mark):
                outbox.discard_roles(live)
            else:
                outbox.queue_roles(live)
            for release in self._roles.pending_releases(live):
                outbox.queue_release(release)

    # ---- opens, releases and closes ----

    async def _open(self, request: member_pb2.Open, outbox: Outbox) -> None:
        await admit(request, self._load, lambda: self._coordinator.state)
        try:
            opened = await self._sessions.open(request, OPEN_TIMEOUT_MS)
            if outbox not in self._streams:
                return  # The stream has ended. A retry on the next one finds the session.
            answer = opened.id if isinstance(opened, Session) else opened
            session = original_id(answer)
            # A stream has one process, which would take a second id for a new session.
            if is_alias(answer) and not self._registry.is_routed(outbox, session):
                outbox.aliases.setdefault(session, answer)
            if isinstance(opened, Session):
                self._registry.attach(outbox, session)
                outbox.queue_opened(replace(opened, id=session))
            else:
                outbox.expect_opened(session)
                self._registry.attach(outbox, session)
        except CoordError as error:
            outbox.queue_open_failed(request, error)

    async def _close(self, session: SessionId, outbox: Outbox) -> None:
        """A session's end is announced only on its own stream, which the member may have left."""
        is_attached = self._registry.is_attached(outbox, session)
        await self._sessions.close(session)
        if not is_attached:
            outbox.closed(session, "closed", "")

    async def _report_failsafe(self, report: failsafe_pb2.FailsafeReport) -> None:
        """The member repeats its report until its roles show the effect."""
        try:
            await self._sessions.report_failsafe(report)
        except (InvalidArgument, PermissionDenied) as error:
            log.warning("refused a member's failsafe report", extra={"why": error.message})
        except CoordError:
            pass

    async def _await_release(
        self, operation: Coroutine[Any, Any, None], session: SessionId, outbox: Outbox
    ) -> None:
        """Waits for a release or close to commit, even if the stream has ended meanwhile."""
        try:
            await operation
        except SessionLost as error:
            outbox.closed(session, "unknown", error.message)
        except CoordError as error:
            log.warning(
                "could not commit a member's release or close; it takes effect when the lease ends",
                # "message_told" is the error's text. `logging` reserves the key "message".
                extra={"reason": error.reason, "message_told": error.message},
            )


async def _write(outbox: Outbox, context: Context) -> None:
    with suppress(grpc.aio.BaseError):  # The stream has ended, and its reader will notice.
        await outbox.write_all(context.write)
