"""A node's logic without I/O: inputs are method calls, outputs are lists, the clock is injected.

    ready = replica.step()            handle queued input, propose, and run the engine
    engine.sync()                     write to disk (may run in a thread while input is queued)
    effects = replica.finish(ready)   apply committed entries; return messages and events

While nothing happens, `tick` replaces most steps at a fraction of their cost.

The order is a contract: `finish` must not be called before `sync` has returned, and an exception
from any of the three means that the process must stop.
"""

from collections import deque
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from math import ceil, inf

from coord.core.events import Answered, Ended, Event, Opened, Passed, Renewed
from coord.core.fsm.machine import apply, update_digest
from coord.core.ids import Handle, LogIndex, MonoMs, NodeName, SessionId, SlotIndex, Term
from coord.core.leases import LeaseClock
from coord.core.levels import FEATURE_LEVEL
from coord.core.planning.ranking import Report
from coord.core.renewal_times import RenewalTimes
from coord.core.state import Group, Outcome, Settings, State
from coord.engine.interface import (
    COMMIT_WAIT_SHARE,
    Engine,
    EngineStatus,
    RaftEntry,
    Ready,
    StateSnapshot,
)
from coord.errors import (
    BrokenInvariant,
    ConfigError,
    CoordError,
    StorageError,
    error_from_name,
)
from coord.interfaces import Clock
from coord.node import receipts
from coord.node.addresses import NodeAddresses
from coord.node.cluster_clock import ClusterClock
from coord.node.heartbeats import TAKEN_MAX, HeartbeatBuffer
from coord.node.leader.leadership import LeaderPhase
from coord.node.leader.role import Leader
from coord.node.leader_link import LeaderLink
from coord.node.pending import PendingRequests
from coord.node.request_series import RequestSeries
from coord.node.snapshots import SnapshotJob, Snapshots
from coord.node.taken import is_urgent
from coord.node.vouching.exchange import Acks, Exchange
from coord.store.v1 import peer_pb2
from coord.wire.commands import decode_command, encode_command
from coord.wire.states import decode_state

CHECKPOINT_TOKEN = 1 << 61
"""The barrier token that marks a checkpoint (see `state_check`): above every Raft term, and below
the tokens of reads."""
CHECKPOINT_MAX_AGE = 200
"""In entries. A node that replays its log skips older checkpoints."""
DIGESTS_KEPT = 1024
"""The history digests of this many entries are kept, to compare them with those of other nodes."""
IDLE_STEP_MS = 1000
"""The longest time between two steps. They also do the chores that have no deadline."""
INBOX_MAX = 50_000
"""Peer messages queued while a step waits for the disk. More are dropped, like lost messages."""


@dataclass(slots=True)
class Effects:
    """The results of one step. The caller must process the fields in this order."""

    outbox: list[tuple[NodeName, peer_pb2.Envelope]] = field(default_factory=list)
    installed: bool = False
    """The state was replaced by the leader's snapshot; `events` omits what it skipped."""
    events: list[Event] = field(default_factory=list)
    failed: list[tuple[str, CoordError]] = field(default_factory=list)
    """Requests that certainly changed nothing."""
    unknown_sessions: list[SessionId] = field(default_factory=list)
    """Sessions of this node's streams that the cluster does not know."""
    peer_messages: list[tuple[NodeName, peer_pb2.NodeMessage]] = field(default_factory=list)
    """Messages for the coordinator: node reports, forwarded calls and drills."""
    snapshot_job: SnapshotJob | None = None
    checkpoint: State | None = None
    """A copy of the state at a checkpoint, to be compared with the other nodes'."""
    decisions: list[str] = field(default_factory=list)
    fitness_changed: bool = False
    """On the leader: a member became fit or unfit, and the peers must be told."""


class Replica:
    """One node's copy of the state machine, and everything that leads into and out of it."""

    decode = staticmethod(decode_command)

    def __init__(
        self,
        *,
        name: NodeName,
        engine: Engine,
        clock: Clock,
        settings: Settings,
        acknowledge: Callable[[Acks], None],
        groups: Sequence[Group] = (),
        snapshot_every: int = 50_000,
        cluster_uid: str = "",
        receipt_key: bytes = b"",
        addresses: Mapping[NodeName, str] | None = None,
        incarnation: bytes = b"",
        timeout_factor: float = 1,
    ) -> None:
        self.name = name
        self.state = State()
        """The result of all applied entries. Loading a snapshot replaces the object."""
        self.leases = LeaseClock(clock.node_ms())
        """When each live session's last renewal reached this node's log. Not replicated."""
        self.cluster_clock = ClusterClock(name, clock)
        self.vouching = Exchange(
            name, engine, clock, acknowledge, self._record_vouched, incarnation, receipt_key
        )
        """The only part that answers peers and members during a sync."""
        self.leader = Leader(
            engine,
            self.leases,
            settings,
            tuple(groups),
            self.cluster_clock,
            self.vouching.check_expiries,
            cluster_uid,
            receipt_key,
            timeout_factor,
        )
        self.addresses = NodeAddresses(name, addresses or {}, engine)
        self.receipts = receipts.Receipts(self.addresses.own, seed=receipt_key)
        self._engine = engine
        self._clock = clock
        self._now_ms: Callable[[], int] = lambda: int(clock.engine_s() * 1000)
        self._settings = settings
        self.snapshots = Snapshots(engine, self._now_ms, snapshot_every)
        self._applied_change = False
        """Whether the last step has applied more than renewals. The chores may depend on that."""
        self._appended: dict[LogIndex, tuple[int, MonoMs]] = {}
        """For each unapplied entry: its Raft term, and when it reached this node's log."""
        self.digests: deque[tuple[LogIndex, bytes]] = deque(maxlen=DIGESTS_KEPT)
        """The history digest after each of the latest applied entries, oldest first."""
        self._heartbeats = HeartbeatBuffer()
        """The heartbeats that reached this node, until an applied entry has them."""
        self._pending = PendingRequests()
        """The requests and read barriers of this node's callers, until they are answered."""
        self.link = LeaderLink(
            name, self.leader, self.receipts, self._heartbeats, self._pending, self._now_ms
        )
        self._series = RequestSeries(engine.poll_ms / COMMIT_WAIT_SHARE)
        self._leaderless_ms: float | None = -inf
        """Since when it has no contact with a leader. How long this node was down is unknown."""
        self._inbox: list[tuple[NodeName, peer_pb2.NodeMessage]] = []
        """Peers' messages for the next step. At most INBOX_MAX; further ones are dropped."""
        self._peer_messages: list[tuple[NodeName, peer_pb2.NodeMessage]] = []
        """The present step's messages that are for the coordinator."""

    @property
    def renewals(self) -> RenewalTimes:
        """Loading a snapshot replaces the object."""
        return self.leader.context.renewals

    # ---- startup ----

    def start(self) -> None:
        """Loads the snapshot from disk. Every lease restarts, because the downtime is unknown."""
        snapshot = self._engine.start()
        if snapshot is not None:
            self._load(snapshot)
        self.vouching.follow(self.state)

    def _load(self, snapshot: StateSnapshot) -> None:
        try:
            self.state = decode_state(snapshot.payload)
        except ValueError as error:
            raise StorageError(
                f"the snapshot at index {snapshot.index} cannot be read ({error}); if the other "
                f"nodes are healthy, run `coordctl node replace {self.name}`, then start this "
                "node with an empty data directory"
            ) from error
        self.snapshots.on_loaded(snapshot.index, snapshot.raft_term)
        self._appended = {
            index: entry for index, entry in self._appended.items() if index > snapshot.index
        }
        now_ms = self.leases.read(self._clock.node_ms())
        self.leases.clear()
        self.vouching.on_snapshot(self.state)
        self.leader.context.renewals = RenewalTimes()
        for handle, session in self.state.sessions.items():
            index, _ = self.state.renewed[handle]
            self.leases.opened(handle, index, now_ms, session.ttl_ms, session.drift_ppm)
        check_cluster_settings(self.state.settings, self._settings)
        check_feature_level(self.state.feature_level)

    # ---- inputs, queued until the next step ----

    def receive(self, peer: NodeName, envelope: peer_pb2.Envelope) -> peer_pb2.Envelope | None:
        """Queues a peer's message, or returns a reply that may be sent at once. Afterwards
        `has_input` indicates whether a step should follow now, and `due_in_ms` when one must."""
        if envelope.HasField("raft"):
            answer = self._engine.receive(peer, envelope.raft)
            return None if answer is None else peer_pb2.Envelope(raft=answer)
        message = envelope.node_message
        if message.HasField("vouching"):
            reply = self.vouching.receive(self.state, peer, message.vouching)
            return None if reply is None else peer_pb2.Envelope(node_message=reply)
        if message.HasField("node_report"):
            self.observe_report(peer, message.node_report)
        batched = message.HasField("beats") and self.leader.try_add_heartbeats(
            message.beats, self._now_ms()
        )
        if not batched and len(self._inbox) < INBOX_MAX:
            self._inbox.append((peer, message))
        return None

    def observe_report(self, peer: NodeName, report: peer_pb2.NodeReport) -> None:
        """The part of `receive` that needs no step."""
        self.leader.context.levels.peer_levels[peer] = report.feature_level
        self.addresses.on_report(peer, report.api)
        self._engine.observe_report(peer, report)
        leads = report.role == "leader" and self.leader.phase is LeaderPhase.FOLLOWING
        self.cluster_clock.receive(peer, report, from_leader=leads)

    @property
    def has_input(self) -> bool:
        if self._inbox or self._engine.has_input:
            return True
        return (reads := self.leader.reads) is not None and reads.has_confirmed

    def connected(self, peer: NodeName) -> None:
        self._engine.connected(peer)

    def disconnected(self, peer: NodeName) -> None:
        # It may restart with another version.
        self.leader.context.levels.peer_levels.pop(peer, None)
        self.cluster_clock.disconnected(peer)
        self.vouching.disks.on_disconnect(peer)
        self._engine.disconnected(peer)

    @property
    def taken_capacity(self) -> int:
        """How many more slots may be reported as taken over before the next batch leaves."""
        return TAKEN_MAX - len(self._heartbeats.taken)

    def heartbeat(
        self,
        session: SessionId,
        sequence: int,
        report: Report,
        taken: Sequence[tuple[SlotIndex, Term]],
        identity: str = "",
        with_roles: bool = False,
    ) -> bool:
        """Buffers a member's heartbeat. Acknowledge it only when `Renewed` has its sequence, or
        when `vouching` says so.

        Returns True if `due_in_ms` may have become shorter.
        `identity` is the caller, for the leader to check if this node does not know the session.
        """
        first = not (self._heartbeats.pending or self._heartbeats.waiting)
        if first:
            self._heartbeats.since_ms = self._now_ms()
        handle = self.state.handles.get(session)
        if handle is None:
            # `taken` is dropped, so the member must not get an acknowledgement of this sequence.
            sequence = 0 if taken else sequence
            self._heartbeats.add_unknown(session, sequence, identity, report.diagnostics)
            return first
        urgent_ms = self._heartbeats.urgency.due_ms
        self._heartbeats.add(handle, sequence, report, taken)
        self.link.on_heartbeat(handle)
        self.vouching.add_heartbeat(self.state, handle, sequence, report, taken, with_roles)
        if taken and is_urgent(self.state, self.state.sessions[handle]):
            self._heartbeats.urgency.set()
        return first or self._heartbeats.urgency.due_ms < urgent_ms

    def _record_vouched(self, handles: Sequence[Handle]) -> None:
        self.renewals.vouched(self.state, handles, self.cluster_clock.now_ms())

    def submit(self, request_id: str, command: bytes) -> bool:
        """Sends a command to the leader, and resends it until it is answered or given up.

        Returns True if a step should follow now. Otherwise the command waits for concurrent ones,
        and `due_in_ms` has changed.
        """
        self._pending.submit(request_id, command, applied=request_id in self.state.requests)
        now_ms = self._now_ms()
        self._series.on_request(now_ms)
        self.link.batch_window.on_request(self._pending.request_count, now_ms)
        return not self.link.batch_window.is_open

    def read_barrier(self, token: int) -> None:
        """Requests a barrier. Once `Passed` has the token, the state includes everything that was
        committed before this call. A token with `reads.READ_BIT` may pass without an entry."""
        self._pending.add_barrier(token)

    def examine_receipt(self, shown: receipts.Shown) -> bool:
        """Returns True if a step should follow now."""
        return self.receipts.examine(self.state, shown, self._now_ms())

    def status(self) -> EngineStatus:
        status = self._engine.status()
        if disks := self.vouching.awaited_disks():
            knows = self.vouching.knows_primaries(self.state)
            return replace(status, awaited_disks=disks, knows_primaries=knows)
        return status

    def add_to_report(self, report: peer_pb2.NodeReport) -> None:
        report.snapshot_problem = self.snapshots.problem
        self.receipts.add_to_report(report, self.state, self._now_ms())

    def cancel_barrier(self, token: int) -> None:
        self._pending.remove_barriers((token,))

    # ---- one step ----

    def step(self) -> Ready:
        now_ms = self._now_ms()
        self.leases.read(self._clock.node_ms())
        leadership = self._engine.leadership()
        if self._leaderless_ms is None and not leadership.in_contact:
            self._leaderless_ms = min(now_ms, leadership.lost_s * 1000)
        elif self._leaderless_ms is not None and leadership.in_contact:
            self.leases.outage_ended(now_ms - self._leaderless_ms)
            self._leaderless_ms = None
        if leadership.in_contact and self.cluster_clock.is_update_due:
            self.cluster_clock.update(self._voters())
        self.link.follow(self.state, leadership.leader, now_ms)
        for peer in self.leader.update_phase(leadership, self.state, now_ms):
            self.link.send(
                peer, peer_pb2.NodeMessage(ask_held=peer_pb2.AskHeld(round=leadership.raft_term))
            )
        peer_messages = self._read_inbox(now_ms) if self._inbox else []
        self.link.batch_window.close_if_due(now_ms)
        if self._heartbeats.waiting or self._pending or self.receipts.unmatched:
            self.link.forward(self.state, now_ms)
        if self.vouching.reports and (leader := self.link.leader_name):
            for kept in self.vouching.reports.take_due(self.state, leader, now_ms):
                self.link.forward_heartbeats(self.state, leader, kept, now_ms)
        if self.leader.phase > LeaderPhase.CATCHING_UP:
            self._record_addresses(now_ms)  # First, because they decide which receipts count.
        self.leader.propose_due(self.state, now_ms)
        self._engine.limit_backoff(self.leases.shortest_wait_ms())
        ready = self._engine.step(expects_proposal=self._series.continues and bool(self._pending))
        # Read the clock again: an entry's time must not be earlier than its arrival.
        if ready.appended or ready.committed:
            appended_ms = self.leases.read(self._clock.node_ms())
            for index, raft_term in ready.appended:
                self._appended[index] = (raft_term, appended_ms)
        if ready.must_sync:
            self.vouching.follow(self.state)
        self._peer_messages = peer_messages
        return ready

    def _record_addresses(self, now_ms: int) -> None:
        if command := self.addresses.due(self.state, now_ms):
            with suppress(CoordError):  # It will be due again.
                self._engine.propose(encode_command(command))

    def _voters(self) -> set[NodeName]:
        if self.state.roster.epoch:
            return {name for name, _ in self.state.roster.voters}
        return {self.name, *(node.name for node in self._engine.roster[0].nodes)}

    def _read_inbox(self, now_ms: int) -> list[tuple[NodeName, peer_pb2.NodeMessage]]:
        """Handles queued peer messages, and returns those that are for the coordinator.

        In the protobuf names, `held` are the heartbeats that a node has buffered for a new leader.
        """
        inbox, self._inbox = self._inbox, []
        others: list[tuple[NodeName, peer_pb2.NodeMessage]] = []
        for peer, message in inbox:
            match message.WhichOneof("kind"):
                case "beats":
                    self.leader.add_heartbeats(peer, message.beats, self.state, now_ms)
                case "forward":
                    self._series.end()
                    if message.forward.request_id:
                        self.leader.add_request(
                            peer, message.forward.request_id, message.forward.command
                        )
                    self.leader.add_barriers(peer, message.forward.barriers)
                case "confirmed":
                    confirmed = message.confirmed
                    self._pending.confirm_barriers(confirmed.barriers, LogIndex(confirmed.index))
                case "declined":
                    self.link.on_declined(
                        message.declined.request_id,
                        error_from_name(message.declined.error, message.declined.message),
                    )
                case "unknown_sessions":
                    self.link.unknown_sessions += [
                        SessionId(id_) for id_ in message.unknown_sessions.session_ids
                    ]
                case "ask_held":
                    self.link.requeue_heartbeats(self.state, now_ms)
                    heartbeats = self._heartbeats.take(now_ms)
                    held = peer_pb2.Held(round=message.ask_held.round, beats=heartbeats)
                    self.link.send(peer, peer_pb2.NodeMessage(held=held))
                case "consent":
                    if message.consent.kept.reports:
                        self.leader.add_heartbeats(peer, message.consent.kept, self.state, now_ms)
                    self.vouching.count_consent(peer, message.consent.expiries)
                case "held":
                    self.leader.handle_held(peer, message.held, self.state, now_ms)
                case _:
                    others.append((peer, message))
        return others

    def poll_sync(self) -> list[tuple[NodeName, peer_pb2.Envelope]]:
        """See `Engine.poll_sync`. A follower also forwards its members' heartbeats, so that they
        wait for the slow disk only once, on their way back."""
        messages = [(peer, peer_pb2.Envelope(raft=raft)) for peer, raft in self._engine.poll_sync()]
        leadership, now_ms = self._engine.leadership(), self._now_ms()
        status = self._engine.status()
        if leadership.leader not in (None, self.name) and not status.stalled:
            self.link.follow(self.state, leadership.leader, now_ms)
            self.link.forward(self.state, now_ms)
            messages += self.link.outbox
            self.link.outbox = []
        return messages + self._run_vouching(status.sync_running_ms)

    def _run_vouching(self, sync_running_ms: int = 0) -> list[tuple[NodeName, peer_pb2.Envelope]]:
        self.vouching.tick(self.state, sync_running_ms)
        outbox, self.vouching.outbox = self.vouching.outbox, []
        return [(peer, peer_pb2.Envelope(node_message=message)) for peer, message in outbox]

    def finish(self, ready: Ready) -> Effects:
        """Applies the committed entries. Call it only when all of `ready` is on disk."""
        effects = Effects(peer_messages=self._peer_messages)
        if ready.install is not None:
            self._load(ready.install)
            effects.installed = True
            self._answer_skipped(effects.events)
        for entry in ready.committed:
            events = self._apply(entry)
            self.digests.append((entry.index, self.state.digest))
            effects.events += events
            if self._is_recent_checkpoint(events):
                effects.checkpoint = self.state.copy()
        self._applied_change = False
        if ready.committed or ready.install is not None:
            self.vouching.follow(self.state)
            self._applied_change = set(map(type, effects.events)) != {Renewed}
        self._answer_reads(effects.events)
        output = self.leader.take_output()
        self.link.send_declines(output)
        effects.outbox = [(peer, peer_pb2.Envelope(raft=raft)) for peer, raft in ready.outbox]
        effects.outbox += self.link.outbox + self._run_vouching()
        self.link.outbox = []
        effects.failed, self.link.failed = self.link.failed, []
        effects.unknown_sessions, self.link.unknown_sessions = self.link.unknown_sessions, []
        effects.decisions, effects.fitness_changed = output.decisions, output.fitness_changed
        if ready.committed:
            effects.snapshot_job = self.snapshots.start_if_due(self.state, ready.committed[-1])
        return effects

    def _answer_reads(self, events: list[Event]) -> None:
        reads = self.leader.reads
        for origin, tokens, index in reads.take_confirmed() if reads else ():
            if origin is None:
                self._pending.confirm_barriers(tokens, index)
            else:
                self.link.send(
                    origin, peer_pb2.NodeMessage(confirmed={"barriers": tokens, "index": index})
                )
        if self._pending and (passed := self._pending.take_passed(self.state.applied)):
            events.append(Passed(passed))

    def _is_recent_checkpoint(self, events: list[Event]) -> bool:
        match events:
            case [Passed(tokens)] if CHECKPOINT_TOKEN in tokens:
                return self._engine.status().commit_index - self.state.applied <= CHECKPOINT_MAX_AGE
        return False

    def _apply(self, entry: RaftEntry) -> list[Event]:
        appended = self._appended.pop(entry.index, None)
        appended_ms = self.leases.now_ms
        if appended is not None and appended[0] == entry.raft_term:
            appended_ms = appended[1]
        if entry.index != self.state.applied + 1 and self.state.applied:
            raise BrokenInvariant(
                f"cannot apply entry {entry.index}: the last applied entry is {self.state.applied}"
            )
        if not entry.command:
            self.state.applied = entry.index
            return []
        try:
            command = self.decode(entry.command)
        except ValueError as error:
            raise BrokenInvariant(
                f"entry {entry.index} cannot be decoded ({error}); a newer version wrote it: "
                "upgrade this node"
            ) from error
        bootstrapped = bool(self.state.settings.cluster_id)
        self.snapshots.applied_bytes += len(entry.command)
        events = apply(self.state, entry.index, command)
        update_digest(self.state, entry.command, events)
        if not bootstrapped:
            check_cluster_settings(self.state.settings, self._settings)
        check_feature_level(self.state.feature_level)
        self._track_events(events, appended_ms)
        self.vouching.voter.on_applied(entry.index, command)
        self.vouching.disks.on_applied(self.state, events)
        self.renewals.applied(self.state, command, events)
        if entry.raft_term == self.snapshots.raft_term:
            self.snapshots.written_ms = self.snapshots.written_ms or self.renewals.newest_ms
        self.leader.observe(self.state, events, self._now_ms())
        return events

    def _track_events(self, events: list[Event], appended_ms: MonoMs) -> None:
        """Updates the lease clock, the heartbeat buffer and the pending requests."""
        for event in events:
            match event:
                case Renewed(index, handles, _, _):
                    self.leases.renewed(handles, index, appended_ms)
                    at_ms = self._now_ms() - (self.leases.now_ms - appended_ms)
                    self._heartbeats.on_applied(at_ms, event)
                case Opened(session):
                    self.leases.opened(
                        session.handle,
                        session.opened_index,
                        appended_ms,
                        session.ttl_ms,
                        session.drift_ppm,
                    )
                case Ended(session, _, _):
                    self.leases.ended(session.handle)
                    self._heartbeats.remove(session.handle)
                    self.vouching.forget(session.handle)
                case Answered(request_id, _):
                    if self._pending.forget(request_id):
                        self._series.on_answer(self._now_ms())
                case Passed(tokens):
                    self._pending.remove_barriers(tokens)
                    self.receipts.on_barrier(self.state, tokens, self._now_ms())

    def _answer_skipped(self, events: list[Event]) -> None:
        """After a snapshot: answers pending requests that were applied in skipped entries."""
        for request_id in self._pending.request_ids:
            outcome: Outcome | None = self.state.requests.get(request_id)
            if outcome is not None:
                self._pending.forget(request_id)
                events.append(Answered(request_id, outcome))

    # ---- time ----

    def tick(self) -> list[tuple[NodeName, peer_pb2.Raft]] | None:
        """Shows that this node is not stalled, and returns the leader's Raft heartbeats to send.
        None: a step is needed instead. Call it between steps, whenever `tick_in_ms` has passed.

        Keep it short: it is most of an idle cluster's work, and runs from cold caches."""
        self.leases.read(self._clock.node_ms())
        return self._engine.tick()

    def tick_in_ms(self, longest_ms: int) -> int:
        """`longest_ms` is how long the lease clock may go unread."""
        # Rounded up: a node that wakes too early would spin until the deadline.
        engine_ms = ceil((self._engine.due_s() - self._clock.engine_s()) * 1000)
        return max(0, min(longest_ms, engine_ms))

    def due_in_ms(self) -> int:
        """Time until the next step is needed, without new input and if no tick asks for one."""
        now_ms, leadership = self._now_ms(), self._engine.leadership()
        is_idle = (
            leadership.in_contact
            and self._leaderless_ms is None
            and not self._applied_change
            and self.leader.is_idle(self.state)
        )
        limit_ms = IDLE_STEP_MS if is_idle else self.leases.tick_ms()
        delays = [round(limit_ms * self.leader.context.timeout_factor)]
        if self.link.outbox or self._inbox or self.link.failed:
            return 0
        delays += self.link.delays_ms(now_ms)
        vouching_ms = self.vouching.due_in_ms(leads=self.leader.phase is LeaderPhase.ACTIVE)
        delays += [ms for ms in (self.leader.due_in_ms(now_ms), vouching_ms) if ms is not None]
        if (leadership.leader, leadership.is_leader) != (
            self.link.leader_name,
            self.leader.phase is not LeaderPhase.FOLLOWING,
        ):
            return 0  # The next step sees the engine's new role.
        return max(0, min(delays))


def check_feature_level(level: int) -> None:
    """Raises ConfigError if the cluster uses a feature level that this version lacks."""
    if level > FEATURE_LEVEL:
        raise ConfigError(
            f"the cluster uses feature level {level}, but this version of coord supports only "
            f"level {FEATURE_LEVEL}: upgrade this node"
        )


def check_cluster_settings(agreed: Settings, own: Settings) -> None:
    """Raises ConfigError if this node is configured for another cluster id.

    The other replicated settings bind every node, whatever its own file says, so a difference is
    only a warning. Before bootstrap there is nothing to compare.
    """
    if not agreed.cluster_id:
        return
    if agreed.cluster_id != own.cluster_id:
        raise ConfigError(
            f"the data belongs to cluster '{agreed.cluster_id}', but the configuration names "
            f"'{own.cluster_id}': use the right data directory, or an empty one"
        )
