"""A node without its sockets: inputs are methods, outputs are lists, time is asked of a port.

    ready = replica.step()        receive and step: the engine runs, proposals are made
    engine.sync()                 make durable (may be in a thread; inputs go on being noted)
    effects = replica.finish(ready)   what to send, then what was applied and answered

The order is a contract: nothing of `finish` may be used before `sync` has returned, and an
exception from any of the three means that the process must stop.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field
from math import ceil

from coord.core.events import Answered, Ended, Event, Opened, Passed, Renewed
from coord.core.fsm.machine import apply, update_digest
from coord.core.ids import LogIndex, MonoMs, NodeName, SessionId, SlotIndex, Term
from coord.core.leases import LeaseClock
from coord.core.nodes import FEATURE_LEVEL
from coord.core.planning.ranking import Report
from coord.core.state import Group, Outcome, Settings, State
from coord.engine.port import Engine, Entry, Ready, StateSnapshot
from coord.errors import (
    BrokenInvariant,
    ConfigError,
    CoordError,
    StorageError,
    error_from_name,
)
from coord.node.heartbeats import TAKEN_MAX, HeartbeatBuffer
from coord.node.leader import Leader, Phase
from coord.node.pending import PendingRequests
from coord.ports import Clock
from coord.store.v1 import peer_pb2
from coord.wire.commands import decode_command
from coord.wire.states import decode_state

SNAPSHOT_BYTES = 16 << 20
"""So much log calls for a snapshot, however few its entries: with 100,000 members each holds
thousands of heartbeats, and a node that starts has to apply them all (1-2 s for so much)."""
CHECKPOINT_TOKEN = 1 << 61
"""The barrier token that marks a checkpoint (see `state_check`): above every Raft term, and below
the tokens of reads."""
CHECKPOINT_MAX_AGE = 200
"""In entries. A node that replays its log skips older checkpoints."""
AGAIN_MS = 10
"""Until a request that could not be sent is looked at again."""
INBOX_MAX = 50_000
"""Peer messages that wait while the disk blocks a step. More are dropped, as a link may."""


@dataclass(frozen=True, slots=True)
class SnapshotJob:
    """A picture of the state to be saved, by another thread if one likes."""

    index: LogIndex
    raft_term: int
    state: State


@dataclass(slots=True)
class Effects:
    """What one step led to. Use it in this order."""

    outbox: list[tuple[NodeName, peer_pb2.Envelope]] = field(default_factory=list)
    installed: bool = False
    """The state was replaced by a leader's snapshot: what happened in between is not in
    `events`."""
    events: list[Event] = field(default_factory=list)
    failed: list[tuple[str, CoordError]] = field(default_factory=list)
    """Requests that certainly changed nothing."""
    unknown_sessions: list[SessionId] = field(default_factory=list)
    """Sessions of this node's streams that the cluster does not know."""
    peer_messages: list[tuple[NodeName, peer_pb2.Talk]] = field(default_factory=list)
    """Messages between nodes that are not the replica's business."""
    snapshot_job: SnapshotJob | None = None
    checkpoint: State | None = None
    """A copy of the state at a checkpoint, to be compared with the other nodes'."""
    decisions: list[str] = field(default_factory=list)


class Replica:
    decode = staticmethod(decode_command)

    def __init__(
        self,
        *,
        name: NodeName,
        engine: Engine,
        clock: Clock,
        settings: Settings,
        groups: Sequence[Group] = (),
        snapshot_every: int = 50_000,
    ) -> None:
        self.name = name
        self.state = State()
        self.leases = LeaseClock(clock.node_ms())
        self.leader = Leader(engine, self.leases, settings, tuple(groups), clock.wall_ms)
        self._engine = engine
        self._clock = clock
        self._settings = settings
        self.snapshot_every = snapshot_every
        self.snapshot_index = LogIndex(0)
        self._saving = False
        self._applied_bytes = 0
        """Of the log, since the last snapshot."""
        self._appended: dict[LogIndex, tuple[int, MonoMs]] = {}
        """When this node first held each entry that is not applied yet, and of which raft term."""
        self._heartbeats = HeartbeatBuffer()
        self._pending = PendingRequests()
        self._leader_name: NodeName | None = None
        self._inbox: list[tuple[NodeName, peer_pb2.Talk]] = []
        self._outbox: list[tuple[NodeName, peer_pb2.Envelope]] = []
        self._failed: list[tuple[str, CoordError]] = []
        self._unknown_sessions: list[SessionId] = []
        self._talk: list[tuple[NodeName, peer_pb2.Talk]] = []

    # ---- life ----

    def start(self) -> None:
        """Loads what the disk has. Every lease counts anew: nobody knows how long this node was
        away."""
        image = self._engine.start()
        if image is not None:
            self._load(image)

    def _load(self, image: StateSnapshot) -> None:
        try:
            self.state = decode_state(image.payload)
        except ValueError as error:
            raise StorageError(
                f"the snapshot at index {image.index} cannot be read ({error}); if other nodes are "
                f"well, empty this node's data directory and let it join anew"
            ) from error
        self.snapshot_index = image.index
        self._appended = {
            index: held for index, held in self._appended.items() if index > image.index
        }
        now_ms = self.leases.read(self._clock.node_ms())
        self.leases.clear()
        for handle, session in self.state.sessions.items():
            index, _ = self.state.renewed[handle]
            self.leases.opened(handle, index, now_ms, session.ttl_ms, session.drift_ppm)
        check_cluster_settings(self.state.settings, self._settings)
        check_feature_level(self.state.feature_level)

    # ---- inputs: only noted, until the next step ----

    def receive(self, peer: NodeName, envelope: peer_pb2.Envelope) -> peer_pb2.Envelope | None:
        """Returns an answer that may leave at once, if there is one. `waits` tells whether a step
        should follow, and `due_in_ms` when one must."""
        if envelope.HasField("raft"):
            answer = self._engine.receive(peer, envelope.raft)
            return None if answer is None else peer_pb2.Envelope(raft=answer)
        talk = envelope.talk
        if talk.HasField("node_report"):
            self.leader.peer_levels[peer] = talk.node_report.feature_level
        gathered = talk.HasField("beats") and self.leader.try_add_heartbeats(
            talk.beats, self._now_ms()
        )
        if not gathered and len(self._inbox) < INBOX_MAX:
            self._inbox.append((peer, talk))
        return None

    @property
    def has_input(self) -> bool:
        return bool(self._inbox) or self._engine.has_input

    def connected(self, peer: NodeName) -> None:
        self._engine.connected(peer)

    def disconnected(self, peer: NodeName) -> None:
        self.leader.peer_levels.pop(peer, None)  # It may come back as another version.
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
    ) -> bool:
        """A member's heartbeat. Acknowledge it when `Renewed` names its sequence, never before.
        True: it is the first that waits, and `due_in_ms` may be sooner than it was.
        `identity`: who must have opened the session, where only the leader can check that."""
        first = not (self._heartbeats.pending or self._heartbeats.waiting)
        if first:
            self._heartbeats.since_ms = self._now_ms()
        handle = self.state.handles.get(session)
        if handle is None:
            self._heartbeats.add_unknown(session, sequence, identity)
        else:
            self._heartbeats.add(handle, sequence, report, taken)
        return first

    def submit(self, request_id: str, command: bytes) -> None:
        """Asks the leader for a command, again and again, until it is answered or given up."""
        self._pending.submit(request_id, command, applied=request_id in self.state.requests)

    def give_up(self, request_id: str) -> CoordError:
        """Stops sending a request that timed out. Returns the error for its caller."""
        # A decline that `finish` has not delivered yet must not become the answer to a retry.
        self._failed = [failed for failed in self._failed if failed[0] != request_id]
        return self._pending.give_up(request_id, self.name)

    def read_barrier(self, token: int) -> None:
        """Asks for a barrier: once `Passed` names the token, the state has all that was committed
        before this call."""
        self._pending.add_barrier(token)

    def cancel_barrier(self, token: int) -> None:
        self._pending.remove_barriers((token,))

    # ---- one step ----

    def _now_ms(self) -> int:
        return int(self._clock.engine_s() * 1000)

    def step(self) -> Ready:
        now_ms = self._now_ms()
        self.leases.read(self._clock.node_ms())
        found = self._engine.leadership()
        if found.leader != self._leader_name:
            self._leader_name = found.leader
            self._recall(now_ms)
        for peer in self.leader.update_phase(found, self.state, now_ms):
            self._say(peer, peer_pb2.Talk(ask_held=peer_pb2.AskHeld(round=found.raft_term)))
        talk = self._read_inbox(now_ms) if self._inbox else []
        if self._heartbeats.waiting or self._pending:
            self._forward(now_ms)
        self.leader.propose_due(self.state, now_ms)
        self._engine.fit_backoff(self.leases.shortest_wait_ms())
        ready = self._engine.step()
        # Read anew: an entry's time must not lie before the moment at which it was here.
        if ready.appended or ready.committed:
            held_ms = self.leases.read(self._clock.node_ms())
            for index, raft_term in ready.appended:
                self._appended[index] = (raft_term, held_ms)
        self._talk = talk
        return ready

    def _recall(self, now_ms: int) -> None:
        """What an earlier leader may have lost waits again, unless newer heartbeats are due."""
        young_ms = (self.leases.shortest_wait_ms() or 3000) // 3
        self._heartbeats.requeue(now_ms, young_ms, self.state.renewed)

    def _read_inbox(self, now_ms: int) -> list[tuple[NodeName, peer_pb2.Talk]]:
        inbox, self._inbox = self._inbox, []
        others: list[tuple[NodeName, peer_pb2.Talk]] = []
        for peer, talk in inbox:
            match talk.WhichOneof("kind"):
                case "beats":
                    self.leader.add_heartbeats(peer, talk.beats, self.state, now_ms)
                case "forward":
                    if talk.forward.request_id:
                        self.leader.add_request(peer, talk.forward.request_id, talk.forward.command)
                    self.leader.add_barriers(talk.forward.barriers)
                case "declined":
                    self._was_declined(
                        talk.declined.request_id,
                        error_from_name(talk.declined.error, talk.declined.message),
                    )
                case "strangers":
                    self._unknown_sessions += [SessionId(id_) for id_ in talk.strangers.session_ids]
                case "ask_held":
                    self._recall(now_ms)
                    beats = self._heartbeats.take(now_ms)
                    held = peer_pb2.Held(round=talk.ask_held.round, beats=beats)
                    self._say(peer, peer_pb2.Talk(held=held))
                case "held":
                    self.leader.handle_held(peer, talk.held, self.state, now_ms)
                case _:
                    others.append((peer, talk))
        return others

    def _was_declined(self, request_id: str, error: CoordError) -> None:
        if answer := self._pending.on_declined(request_id, error, self._now_ms()):
            self._failed.append((request_id, answer))

    def _forward(self, now_ms: int) -> None:
        """Sends heartbeats, requests and barriers to the leader, which may be this node."""
        leader = self._leader_name
        if leader is None:
            return
        local = leader == self.name
        if self._heartbeats.waiting and (local or now_ms >= self._heartbeats.due_ms(self.leases)):
            beats = self._heartbeats.take(now_ms)
            if local:
                self.leader.add_heartbeats(None, beats, self.state, now_ms)
            else:
                self._say(leader, peer_pb2.Talk(beats=beats))
        for request_id, command in self._pending.requests_due(leader, now_ms):
            if local:
                self.leader.add_request(None, request_id, command)
            else:
                forward = peer_pb2.Forward(request_id=request_id, command=command)
                self._say(leader, peer_pb2.Talk(forward=forward))
        tokens = self._pending.barriers_due(leader, now_ms)
        if tokens and local:
            self.leader.add_barriers(tokens)
        elif tokens:
            self._say(leader, peer_pb2.Talk(forward=peer_pb2.Forward(barriers=tokens)))

    def _say(self, peer: NodeName, talk: peer_pb2.Talk) -> None:
        self._outbox.append((peer, peer_pb2.Envelope(talk=talk)))

    def finish(self, ready: Ready) -> Effects:
        """Call it only when everything of `ready` is on disk."""
        effects = Effects(peer_messages=self._talk)
        if ready.install is not None:
            self._load(ready.install)
            effects.installed = True
            self._answer_known(effects.events)
        for entry in ready.committed:
            events = self._apply(entry)
            effects.events += events
            if self._is_recent_checkpoint(events):
                effects.checkpoint = self.state.copy()
        if self.leader.declined or self.leader.unknown_sessions:
            self._tell_judgements()
        effects.outbox = [(peer, peer_pb2.Envelope(raft=raft)) for peer, raft in ready.outbox]
        effects.outbox += self._outbox
        self._outbox = []
        effects.failed, self._failed = self._failed, []
        effects.unknown_sessions, self._unknown_sessions = self._unknown_sessions, []
        effects.decisions, self.leader.decisions = self.leader.decisions, []
        if ready.committed and not self._saving:
            effects.snapshot_job = self._capture(ready.committed[-1])
        return effects

    def _is_recent_checkpoint(self, events: list[Event]) -> bool:
        match events:
            case [Passed(tokens)] if CHECKPOINT_TOKEN in tokens:
                return self._engine.status().commit_index - self.state.applied <= CHECKPOINT_MAX_AGE
        return False

    def _tell_judgements(self) -> None:
        """Answers of this node's judge, to whoever asked."""
        declined, self.leader.declined = self.leader.declined, []
        for origin, request_id, error in declined:
            if origin is None:
                self._was_declined(request_id, error)
            else:
                refusal = peer_pb2.Declined(
                    request_id=request_id, error=type(error).__name__, message=error.message
                )
                self._say(origin, peer_pb2.Talk(declined=refusal))
        strangers, self.leader.unknown_sessions = self.leader.unknown_sessions, {}
        for origin, sessions in strangers.items():
            if origin is None:
                self._unknown_sessions += sessions
            else:
                self._say(origin, peer_pb2.Talk(strangers=peer_pb2.Strangers(session_ids=sessions)))

    def _apply(self, entry: Entry) -> list[Event]:
        held = self._appended.pop(entry.index, None)
        held_ms = self.leases.now_ms
        if held is not None and held[0] == entry.raft_term:
            held_ms = held[1]
        if entry.index != self.state.applied + 1 and self.state.applied:
            raise BrokenInvariant(
                f"entry {entry.index} was to be applied after entry {self.state.applied}"
            )
        if not entry.command:
            self.state.applied = entry.index
            return []
        try:
            command = self.decode(entry.command)
        except ValueError as error:
            raise BrokenInvariant(
                f"entry {entry.index} cannot be understood ({error}); a newer version wrote it: "
                f"upgrade this node"
            ) from error
        founded = bool(self.state.settings.cluster_id)
        self._applied_bytes += len(entry.command)
        events = apply(self.state, entry.index, command)
        update_digest(self.state, entry.command, events)
        if not founded:
            check_cluster_settings(self.state.settings, self._settings)
        check_feature_level(self.state.feature_level)
        self._note(events, held_ms)
        self.leader.observe(self.state, events, self._now_ms())
        return events

    def _note(self, events: list[Event], held_ms: MonoMs) -> None:
        """Keeps lease clock and waiting lists in step with the state."""
        for event in events:
            match event:
                case Renewed(index, handles, _, not_renewed):
                    self.leases.renewed(handles, index, held_ms)
                    at_ms = self._now_ms() - (self.leases.now_ms - held_ms)
                    self._heartbeats.on_applied(at_ms, handles, not_renewed)
                case Opened(session):
                    self.leases.opened(
                        session.handle,
                        session.opened_index,
                        held_ms,
                        session.ttl_ms,
                        session.drift_ppm,
                    )
                case Ended(session, _, _):
                    self.leases.ended(session.handle)
                    self._heartbeats.remove(session.handle)
                case Answered(request_id, _):
                    self._pending.forget(request_id)
                case Passed(tokens):
                    self._pending.remove_barriers(tokens)
                case _:
                    pass

    def _answer_known(self, events: list[Event]) -> None:
        """After a snapshot: requests that were answered in entries which this node never saw."""
        for request_id in self._pending.request_ids:
            outcome: Outcome | None = self.state.requests.get(request_id)
            if outcome is not None:
                self._pending.forget(request_id)
                events.append(Answered(request_id, outcome))

    # ---- snapshots ----

    def _capture(self, last: Entry) -> SnapshotJob | None:
        many = last.index - self.snapshot_index >= self.snapshot_every
        if not many and self._applied_bytes < SNAPSHOT_BYTES:
            return None
        self._saving, self._applied_bytes = True, 0
        return SnapshotJob(last.index, last.raft_term, self.state.copy())

    def snapshot_saved(self, index: LogIndex) -> None:
        """The captured state is on disk: the log before it may go."""
        self._saving = False
        self.snapshot_index = index
        self._engine.compact(index)

    def snapshot_failed(self) -> None:
        """The captured state could not be written; a later one will be."""
        self._saving = False

    # ---- time ----

    def due_in_ms(self, idle_ms: int = 0) -> int:
        """In how many ms the next step is needed if nothing comes in. `idle_ms` at most, for a
        caller who reads the lease clock itself meanwhile."""
        now_ms, idle_ms = self._now_ms(), idle_ms or self.leases.tick_ms()
        # Rounded up: a node that is woken before the moment has come would spin until then.
        waits = [idle_ms, ceil((self._engine.due_s() - self._clock.engine_s()) * 1000)]
        if self._outbox or self._inbox or self._failed:
            return 0
        if self._leader_name is not None:
            if self._heartbeats.waiting:
                local = self._leader_name == self.name
                waits.append(self._heartbeats.due_ms(self.leases, local=local) - now_ms)
            if self._pending:
                waits.append(max(AGAIN_MS, self._pending.due_in_ms(self._leader_name, now_ms)))
        judge_ms = self.leader.due_in_ms(now_ms)
        if judge_ms is not None:
            waits.append(judge_ms)
        found = self._engine.leadership()
        if (found.leader, found.leads) != (
            self._leader_name,
            self.leader.phase is not Phase.FOLLOWING,
        ):
            return 0  # The next step sees the engine's new role.
        return max(0, min(waits))


def check_feature_level(level: int) -> None:
    """Raises ConfigError if the cluster uses a feature level that this version lacks."""
    if level > FEATURE_LEVEL:
        raise ConfigError(
            f"the cluster uses features of level {level}, and this version of coord "
            f"knows {FEATURE_LEVEL}: upgrade this node"
        )


def check_cluster_settings(agreed: Settings, own: Settings) -> None:
    """Raises ConfigError if this node was configured for another cluster, or would judge members by
    another measure. A cluster that is not founded yet has agreed on nothing."""
    if not agreed.cluster_id:
        return
    if agreed.cluster_id != own.cluster_id:
        raise ConfigError(
            f"the data belongs to cluster '{agreed.cluster_id}', the configuration names "
            f"'{own.cluster_id}': use the right data directory, or an empty one"
        )
    if agreed.drift_ppm != own.drift_ppm:
        raise ConfigError(
            f"max_clock_drift is {agreed.drift_ppm / 1e4:g} % in this cluster, but "
            f"{own.drift_ppm / 1e4:g} % in this node's configuration: members would be judged by "
            f"the wrong measure; set it to the cluster's"
        )
