"""Runs the replica in an event loop. The gRPC and HTTP servers use the node through this class.

One task drives the steps. Inputs are only queued, and wake that task. While a thread syncs one
step's entries to disk, further inputs accumulate and the next step takes them all at once, so
batches grow with the load.
"""

import asyncio
import logging
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from math import ceil
from typing import Protocol

from coord.core.commands import Command
from coord.core.events import Event
from coord.core.ids import Handle, LogIndex, NodeName, SessionId, SlotIndex, Term
from coord.core.levels import FEATURE_LEVEL
from coord.core.nodes import Roster
from coord.core.planning.ranking import ProbeResult, Report
from coord.core.planning.router_reports import RouterReports
from coord.core.planning.view import LeaderView
from coord.core.state import Outcome, Session, State
from coord.engine.interface import (
    STALLED_MS,
    Engine,
    EngineStatus,
    LogTail,
    RaftRole,
    StateSnapshot,
)
from coord.errors import CoordError, Unavailable
from coord.interfaces import RandomSource
from coord.node.apply_monitor import CHECK_MS, ApplyMonitor, PeerProgress, fallen_behind
from coord.node.cluster_clock import ClusterClock
from coord.node.disk_warnings import describe_awaited
from coord.node.forwarding import Forwarder, Handler
from coord.node.health_log import HealthLog
from coord.node.interface import Header, MemberStream, SessionFacts
from coord.node.leader.leadership import LeaderPhase
from coord.node.leader.reads import READ_BIT
from coord.node.outages import Outages
from coord.node.pending import no_majority, not_leader, outcome_unknown
from coord.node.receipts import Shown
from coord.node.replica import CHECKPOINT_TOKEN, Effects, Replica
from coord.node.reporter import NodeReporter
from coord.node.snapshots import SnapshotJob
from coord.node.state_check import StateCheck
from coord.node.taken import check_taken
from coord.node.threads import Worker, stop_threads
from coord.node.waiters import Waiters
from coord.store.v1 import peer_pb2
from coord.system import trim_memory
from coord.system.polling import pause, until_multiple_ms
from coord.system.timeouts import scaled
from coord.wire.commands import encode_command
from coord.wire.states import encode_state

log = logging.getLogger("coord.node")

QUORUM_CHECK_S = 0.5
NOT_STARTED = EngineStatus(
    role=RaftRole.FOLLOWER,
    leader=None,
    raft_term=0,
    last_index=LogIndex(0),
    commit_index=LogIndex(0),
    first_index=LogIndex(0),
)
"""The status reported while the node waits to be admitted to the cluster."""
BARRIER_BIT = 1 << 62
"""Set in every random read barrier token, so that a token never equals a Raft term."""

Listener = Callable[[Sequence[Event]], None]


class Wakeup(asyncio.Event):
    """Wakes the node's loop on input or at a deadline."""

    def __init__(self, tick_ms: Callable[[], int], tick: Callable[[], object]) -> None:
        """While it sleeps, it calls `tick` after every `tick_ms()`. That may set the event."""
        super().__init__()
        self._tick_ms, self._tick = tick_ms, tick
        self._timer: asyncio.TimerHandle | None = None
        """Set while `sleep` is waiting."""
        self._failure: Exception | None = None
        """What a tick has raised. The event loop would only log that."""

    async def sleep(self, due_ms: int) -> None:
        """Returns when the event is set, or after `due_ms`. Raises what a tick raises."""
        self._arm(due_ms)
        await self.wait()
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        if self._failure is not None:
            raise self._failure

    @property
    def is_sleeping(self) -> bool:
        return self._timer is not None and not self.is_set()

    def reschedule(self, due_ms: int) -> None:
        """Makes a running `sleep` end `due_ms` from now."""
        if self._timer is not None:
            self._timer.cancel()
            self._arm(due_ms)

    def _arm(self, due_ms: int) -> None:
        loop, tick_ms = asyncio.get_running_loop(), self._tick_ms()
        if due_ms <= tick_ms:
            self._timer = loop.call_later(due_ms / 1000, self.set)
        else:
            due_s = loop.time() + due_ms / 1000
            self._timer = loop.call_later(tick_ms / 1000, self._on_tick, due_s)

    def _on_tick(self, due_s: float) -> None:
        try:
            self._tick()
            if not self.is_set():
                self._arm(ceil((due_s - asyncio.get_running_loop().time()) * 1000))
        except Exception as error:
            self._failure = error
            self.set()


class Links(Protocol):
    """What the coordinator needs of `engine.transport.peers.PeerLinks`."""

    def send(self, peer: NodeName, envelope: peer_pb2.Envelope, *, flush: bool = False) -> bool: ...


class RaftCoordinator:
    """Implements `coord.node.interface.Coordinator`."""

    def __init__(
        self,
        *,
        replica: Replica,
        waiters: Waiters,
        engine: Engine,
        links: Links,
        rng: RandomSource,
        initial_roster: Callable[[], Roster],
        build_report: Callable[[], peer_pb2.NodeReport],
    ) -> None:
        """`initial_roster` returns the cluster configuration to use until the state has one.
        `build_report` returns this node's report, without the fields that come from the engine."""
        self._replica = replica
        self._engine = engine
        self._links = links
        self._rng = rng
        self._send = partial(_send_message, links)
        self._roster = partial(_current_roster, replica, initial_roster)
        self._waiters = waiters
        """This node's member streams, and the calls that wait for a step's result."""
        self._listeners: list[Listener] = []
        """They get the events of the applied entries, in the order of the log."""
        self._health_log = HealthLog()
        self._forwarder = Forwarder(self._send, lambda: self.leading)
        """The calls that are on their way to the leader, or that this node serves as leader."""
        self._saving: set[asyncio.Task[None]] = set()
        """The tasks that write a snapshot. Each removes itself when it ends."""
        self._wake = Wakeup(self._tick_in_ms, self._tick)
        """Set when a step has work. Otherwise the loop sleeps until the replica's next deadline."""
        # Separate threads, so that a snapshot never delays a journal sync.
        self._journal_thread = Worker("journal")
        self._snapshot_thread = Worker("snapshot")
        self.state_check = StateCheck(
            self,
            self._snapshot_thread,
            add_checkpoint=self._add_checkpoint,
            send_report=lambda: self._reporter.send(),
        )
        self._reporter = NodeReporter(
            replica,
            waiters,
            self.state_check,
            self._health_log,
            self._roster,
            build_report,
            self._send,
        )
        self.apply_monitor = ApplyMonitor(scaled(CHECK_MS))
        self.timeout_factor = replica.leader.context.timeout_factor
        self.waiting_for: tuple[NodeName, ...] = ()
        """The nodes that must connect before this one can start. Empty once it runs."""
        self._quorum_seen_s: float | None = None
        """When a majority was last heard, on the event loop's clock. None: not since the start."""
        self._outages = Outages(replica, shortest_ms=2000 * scaled(QUORUM_CHECK_S))
        self._started = False
        """Whether `run` has begun. Until then no step runs, and no ordinary report is sent."""

    # ---- input from peers ----

    def receive(self, peer: NodeName, envelope: peer_pb2.Envelope) -> None:
        is_node_message = envelope.HasField("node_message")
        if is_node_message and self._take_at_once(peer, envelope.node_message):
            return
        answer = self._replica.receive(peer, envelope)
        if answer is not None:
            self._links.send(peer, answer, flush=True)
        if self._replica.has_input:
            self._wake.set()
        elif is_node_message:
            self._wake.reschedule(self._replica.due_in_ms())

    def _take_at_once(self, peer: NodeName, message: peer_pb2.NodeMessage) -> bool:
        """Handles a peer's report, call or answer as it arrives. True: it needs no step."""
        match message.WhichOneof("kind"):
            case "call" | "answered" if self._is_idle():
                self._handle_peer_message(peer, message)
                return True
            case "waiting":
                self._reporter.waiting[peer] = message.waiting
                return True
            case "node_report" if not self._started:
                self._reporter.add(peer, message.node_report)  # No step would handle it yet.
            case "node_report" if self._is_routine(message.node_report):
                self._replica.observe_report(peer, message.node_report)
                self._handle_peer_message(peer, message)
                return True
            case "node_report":
                self._reporter.store(peer, message.node_report)  # A step may wait for a hung disk.
        return False

    def _is_routine(self, report: peer_pb2.NodeReport) -> bool:
        """Whether the report overtakes no other, and can wait for the chores of the next step."""
        return report.feature_level == self.state.feature_level == FEATURE_LEVEL and self._is_idle()

    def _is_idle(self) -> bool:
        """Whether all earlier messages have been handled."""
        return self._wake.is_sleeping and self._engine.is_idle()

    def connected(self, peer: NodeName) -> None:
        log.info("connected to node", extra={"peer": peer})
        self._replica.connected(peer)
        if self._started:
            self._reporter.send([peer])
        self._wake.set()

    def disconnected(self, peer: NodeName) -> None:
        log.warning("lost the connection to node", extra={"peer": peer})
        self._replica.disconnected(peer)
        self._reporter.waiting.pop(peer, None)
        self._forwarder.on_disconnect(peer)
        self._wake.set()

    # ---- main loop ----

    async def run(self) -> None:
        """Drives the node until cancelled. Any exception means that the process must stop."""
        loop = asyncio.get_running_loop()
        self._started, self.waiting_for = True, ()
        reporting = loop.create_task(self._reporter.run())
        watching = loop.create_task(self._watch_quorum())
        checking = loop.create_task(self.state_check.run())
        checking.add_done_callback(lambda _: self._wake.set())
        try:
            while not checking.done():
                self._wake.clear()
                ready = self._replica.step()
                if ready.must_sync:
                    self._send_now(ready.early)
                    await self._sync()
                    self._send_now(ready.outbox)  # Before earlier entries are applied.
                self._process(self._replica.finish(ready))
                if self._wake.is_set() or (due_ms := self._replica.due_in_ms()) == 0:
                    await asyncio.sleep(0)  # Lets the loop read pending input first.
                    continue
                await self._wake.sleep(due_ms)
            await checking
        finally:
            reporting.cancel()
            watching.cancel()
            checking.cancel()

    def _tick_in_ms(self) -> int:
        """A follower's ticks share their wake-ups with the node's polls."""
        longest_ms = self._replica.leases.tick_ms()
        tick_ms = self._replica.tick_in_ms(longest_ms)
        return tick_ms if tick_ms < longest_ms else until_multiple_ms(tick_ms)

    def _tick(self) -> None:
        messages = self._replica.tick()
        if messages is None:
            self._wake.set()
        elif messages:
            self._send_now(messages)

    async def _sync(self) -> None:
        loop, period_s = asyncio.get_running_loop(), self._engine.poll_ms / 1000
        timer: asyncio.TimerHandle

        def poll() -> None:
            nonlocal timer
            timer = loop.call_later(period_s, poll)
            for peer, envelope in self._replica.poll_sync():
                self._links.send(peer, envelope)

        timer = loop.call_later(period_s, poll)
        try:
            await self._journal_thread.call(self._engine.sync)
        finally:
            timer.cancel()

    def _send_now(self, messages: list[tuple[NodeName, peer_pb2.Raft]]) -> None:
        """Empties the list."""
        last = dict(messages)
        for peer, message in messages:
            self._links.send(peer, peer_pb2.Envelope(raft=message), flush=message is last[peer])
        messages.clear()

    def _process(self, effects: Effects) -> None:
        for peer, envelope in effects.outbox:
            self._links.send(peer, envelope)
        for decision in effects.decisions:
            log.info("decided", extra={"decision": decision})
        state = self._replica.state
        if effects.installed:
            self._waiters.on_snapshot(state)
        if effects.events:
            self._waiters.notify(state, effects.events)
        for request_id, error in effects.failed:
            self._waiters.fail(request_id, error)
        if effects.unknown_sessions:
            self._waiters.close_unknown(effects.unknown_sessions)
        for peer, message in effects.peer_messages:
            self._handle_peer_message(peer, message)
        if effects.events or effects.installed:
            if self._quorum_seen_s is None:
                self._note_quorum()
            for listener in tuple(self._listeners):
                listener(effects.events)
        self._reporter.on_step(effects)
        if effects.snapshot_job is not None:
            task = asyncio.get_running_loop().create_task(self._save_snapshot(effects.snapshot_job))
            self._saving.add(task)
            task.add_done_callback(self._saving.discard)

    async def _save_snapshot(self, job: SnapshotJob) -> None:
        """Writes a snapshot in the background. After a failure the journal keeps growing until the
        next snapshot is attempted."""

        def write() -> None:
            self._engine.save(StateSnapshot(job.index, job.raft_term, encode_state(job.state)))
            trim_memory()

        try:
            await self._snapshot_thread.call(write)
        except CoordError as error:
            log.error("a snapshot could not be written", extra={"why": error.message})
            self._replica.snapshots.on_failed(error.message)
        else:
            self._replica.snapshots.on_saved(job.index)

    # ---- the majority, checkpoints and peer messages ----

    async def _watch_quorum(self) -> None:
        while True:
            self._note_quorum()
            await pause(scaled(QUORUM_CHECK_S))

    def _note_quorum(self) -> None:
        quorum = self._engine.is_idle() or self.status().hears_majority
        now_s = asyncio.get_running_loop().time()
        self._health_log.note_majority(quorum, now_s)
        if quorum:
            self._quorum_seen_s = now_s
            self._outages.note_majority(now_s * 1000)

    def report_waiting(self, missing: tuple[NodeName, ...]) -> None:
        """Before `run`: tells the connected nodes that this one waits for those `missing`."""
        self.waiting_for = missing
        self._reporter.send_waiting(missing)

    def compare_state(self) -> None:
        self.state_check.request()

    def _add_checkpoint(self) -> None:
        self._replica.read_barrier(CHECKPOINT_TOKEN)
        self._wake.set()

    def _handle_peer_message(self, peer: NodeName, message: peer_pb2.NodeMessage) -> None:
        match message.WhichOneof("kind"):
            case "node_report":
                self._reporter.receive(peer, message.node_report)
            case "call":
                self._forwarder.handle_call(peer, message.call)
            case "answered":
                self._forwarder.handle_response(message.answered)
            case "drill":
                drill = message.drill
                self._deliver_drill(
                    Handle(drill.handle), drill.kind, drill.duration_ms, drill.drill_id
                )

    # ---- calls forwarded to the leader ----

    def serve_calls(self, handler: Handler) -> None:
        self._forwarder.handler = handler

    async def call_leader(
        self, method: str, request: bytes, *, actor: str = "", timeout_ms: int = 0
    ) -> bytes:
        leader = self.status().leader
        if leader is None or (leader == self.name and not self.leading):
            usual = "the cluster has no majority, or an election is in progress"
            raise Unavailable(f"no leader is known: {self._describe_awaited() or usual}")
        if leader == self.name:
            return await self._forwarder.serve(method, request, actor, timeout_ms)
        if self.apply_monitor.behind:
            raise fallen_behind(self.name)
        return await self._forwarder.forward(
            leader, self._new_token(), method, request, actor, timeout_ms
        )

    def _new_token(self) -> int:
        return BARRIER_BIT | int.from_bytes(self._rng.token(7), "big")

    # ---- interface for the servers ----

    @property
    def name(self) -> NodeName:
        return self._replica.name

    @property
    def state(self) -> State:
        return self._replica.state

    @property
    def cluster_clock(self) -> ClusterClock:
        return self._replica.cluster_clock

    @property
    def roster(self) -> Roster:
        return self._roster()

    @property
    def draining(self) -> bool:
        return self._reporter.draining

    @property
    def leading(self) -> bool:
        return (
            self._replica.leader.phase is LeaderPhase.ACTIVE and self._engine.leadership().is_leader
        )

    def status(self) -> EngineStatus:
        return self._replica.status() if self._started else NOT_STARTED

    def _describe_awaited(self) -> str:
        return describe_awaited(self.status().awaited_disks)

    def log_tail(self) -> LogTail:
        return self._engine.log_tail(self.state.applied)

    def header(self) -> Header:
        leadership, replica = self._engine.leadership(), self._replica
        state, term, leader = replica.state, leadership.raft_term, leadership.leader
        return Header(state.settings.cluster_id, replica.name, state.applied, term, leader)

    def receipt(self) -> bytes:
        return self._replica.receipts.issue(self._replica.state)

    def examine_receipt(self, shown: Shown) -> None:
        if self._replica.examine_receipt(shown):
            self._wake.set()

    def nodes(self) -> Sequence[peer_pb2.NodeReport]:
        return self._reporter.all()

    def nodes_silent_ms(self) -> dict[NodeName, int]:
        return self._reporter.silent_ms()

    def waiting_nodes(self) -> Sequence[peer_pb2.NodeReport]:
        return list(self._reporter.waiting.values())

    def is_at_rest(self) -> bool:
        return self.state.applied >= self._reporter.highest_applied and self._engine.is_idle()

    def check_progress(self) -> None:
        applied = self._replica.state.applied
        if applied != self.apply_monitor.applied or self.is_at_rest():  # No peer's report matters.
            self.apply_monitor.check(applied, (), peers_needed=0, sync_ms=0)
            return
        voters, ages_ms = {name for name, _ in self.roster.voters}, self._reporter.silent_ms()
        status = self.status()
        # While commits wait for disks, a peer is ahead only if it has got on without this node.
        logged = status.last_index if status.awaited_disks else 0
        peers = [
            # A peer whose disk hangs is no better for clients, however far it has come.
            PeerProgress(
                0
                if report.sync_running_ms >= STALLED_MS or report.applied_index <= logged
                else report.applied_index,
                ages_ms[name],
                name in voters,
            )
            for report in self._reporter.all()
            if (name := NodeName(report.node)) != self.name and name in ages_ms
        ]
        needed = len(voters) // 2 + (self.name not in voters)
        self.apply_monitor.check(
            self.state.applied, peers, peers_needed=needed, sync_ms=status.sync_ms
        )

    def since_quorum_ms(self) -> int:
        if self._quorum_seen_s is None:
            return -1
        return int((asyncio.get_running_loop().time() - self._quorum_seen_s) * 1000)

    def facts(self, session: Handle) -> SessionFacts | None:
        facts, vouching = self._replica.leader.facts(session), self._replica.vouching
        left_ms = vouching.voter.vouched_left_ms(session, vouching.now_ms())
        if facts and (unusable := self._replica.leader.why_unusable(self.state, session)):
            facts = replace(facts, unusable=unusable)
        if facts and facts.lease_left_ms < left_ms:
            return replace(facts, lease_left_ms=left_ms)
        return facts

    def is_unfit(self, session: Handle) -> bool:
        return self._reporter.fitness.is_unfit(self.state, session)

    def is_unheard(self, session: Session) -> bool:
        if not self._outages.is_overdue(session):
            return False
        status = self.status()
        newest = max([status.commit_index, *(report.applied_index for report in self.nodes())])
        now_ms = asyncio.get_running_loop().time() * 1000
        return self._outages.is_unheard(
            session, now_ms, raft_term=status.raft_term, behind=newest > self.state.applied
        )

    def await_promotable(self, session: Handle) -> None:
        self._replica.leader.await_promotable(session)

    def record_probe(self, session: Handle, probe: ProbeResult) -> None:
        self._replica.leader.record_probe(self.state, session, probe)

    async def submit(self, command: Command, *, timeout_ms: int = 10_000) -> Outcome:
        request_id: str = getattr(command, "request_id", "")
        if not request_id:
            raise ValueError("a command needs a request id, or a retry could apply it twice")
        if request_id not in self._waiters.outcomes:
            send_now = self._replica.submit(request_id, encode_command(command))
            if send_now:
                self._wake.set()
            else:
                self._wake.reschedule(self._replica.due_in_ms())
        loop = asyncio.get_running_loop()
        waiter: asyncio.Future[Outcome] = loop.create_future()
        self._waiters.outcomes.setdefault(request_id, []).append(waiter)
        timer = loop.call_later(timeout_ms / 1000, self._time_out, request_id, waiter)
        try:
            return await waiter
        finally:
            # If the caller disconnects, its request goes on until the timeout and no longer.
            if not waiter.cancelled():
                timer.cancel()

    def _time_out(self, request_id: str, waiter: asyncio.Future[Outcome]) -> None:
        waiters = self._waiters.outcomes.get(request_id, [])
        if waiter not in waiters:
            return
        waiters.remove(waiter)
        error: CoordError
        if waiters:
            error = outcome_unknown(request_id, "another call with this request id is in progress")
        else:
            del self._waiters.outcomes[request_id]
            error = self._replica.link.give_up(request_id, self._describe_awaited())
        if not waiter.done():
            waiter.set_exception(error)

    async def read_barrier(self, *, timeout_ms: int = 5_000, commits: bool = False) -> None:
        if self.apply_monitor.behind:
            raise fallen_behind(self.name)
        token = self._new_token() | (0 if commits else READ_BIT)
        waiter: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._waiters.barriers[token] = waiter
        self._replica.read_barrier(token)
        self._wake.set()
        try:
            async with asyncio.timeout(timeout_ms / 1000):
                await waiter
        except TimeoutError:
            raise no_majority(self.name, self._describe_awaited()) from None
        finally:
            self._waiters.barriers.pop(token, None)
            self._replica.cancel_barrier(token)

    def attach(self, session: SessionId, stream: MemberStream, identity: str = "") -> None:
        self._waiters.attach(self.state, session, stream, identity)

    def detach(self, stream: MemberStream) -> None:
        self._waiters.detach(stream)

    def heartbeat(
        self,
        session: SessionId,
        sequence: int,
        report: Report,
        taken: Sequence[tuple[SlotIndex, Term]] = (),
        *,
        with_roles: bool = False,
    ) -> None:
        """Does not wake the loop. The first heartbeat of a window only moves the timer."""
        if taken:
            taken = check_taken(self.state, session, taken, self._replica.taken_capacity)
        identity = self._waiters.unverified.get(session, "")
        if self._replica.heartbeat(session, sequence, report, taken, identity, with_roles):
            self._wake.reschedule(self._replica.due_in_ms())

    def subscribe(self, listener: Listener) -> Callable[[], None]:
        self._listeners.append(listener)

        def unsubscribe() -> None:
            with suppress(ValueError):
                self._listeners.remove(listener)

        return unsubscribe

    # ---- leader operations ----

    def leader_view(self) -> LeaderView:
        if not self.leading:
            raise not_leader()
        return self._replica.leader.view(self.state)

    @property
    def router_reports(self) -> RouterReports:
        return self._replica.leader.router_reports

    def request_drill(self, session: Handle, kind: str, duration_ms: int, drill_id: str) -> bool:
        if session not in self.state.sessions:
            return False
        if self._deliver_drill(session, kind, duration_ms, drill_id):
            return True
        drill = {"handle": session, "kind": kind, "duration_ms": duration_ms, "drill_id": drill_id}
        message = peer_pb2.NodeMessage(drill=drill)
        sent = [self._send(peer, message) for peer in self._reporter.peers]
        return any(sent)

    def _deliver_drill(self, handle: Handle, kind: str, duration_ms: int, drill_id: str) -> bool:
        stream = self._waiters.stream_of(handle)
        session = self.state.sessions.get(handle)
        if stream is None or session is None or not session.drillable:
            return False
        stream.drill_requested(session, kind, duration_ms, drill_id)
        return True

    def transfer_leadership(self, to: NodeName | None) -> bool:
        self._wake.set()
        term, has_begun = self.header().raft_term, self._engine.transfer_leadership(to)
        if has_begun and term not in self._reporter.handover_terms:
            self._reporter.handover_terms.append(term)
        return has_begun

    # ---- shutdown ----

    async def drain(self, *, timeout_ms: int = 2_000) -> None:
        """Transfers Raft leadership, if a peer can take it. The node keeps serving, and its servers
        redirect the members to other nodes."""
        self._reporter.draining = True
        if self.status().role is RaftRole.LEADER and self._reporter.peers:
            with suppress(TimeoutError):
                async with asyncio.timeout(timeout_ms / 1000):
                    while self.status().role is RaftRole.LEADER:
                        self.transfer_leadership(None)
                        await asyncio.sleep(0.02)
        if self._started:
            self._reporter.send()

    def close(self) -> None:
        """Stops the threads. Call it after `run` has ended. Raises DiskHangs."""
        self._forwarder.close()
        for task in self._saving:
            task.cancel()
        stop_threads(self._journal_thread, self._snapshot_thread)


def _send_message(links: Links, peer: NodeName, message: peer_pb2.NodeMessage) -> bool:
    return links.send(peer, peer_pb2.Envelope(node_message=message))


def _current_roster(replica: Replica, initial: Callable[[], Roster]) -> Roster:
    return replica.state.roster if replica.state.roster.epoch else initial()
