"""What only the leader does: batch heartbeats, run the planner, and propose commands.

A new leader does not expire leases right after its election. It first asks all nodes for the
heartbeats that its predecessor may have lost, applies everything committed in earlier terms, and
commits those heartbeats. So a failure of coord nodes alone moves no primary, and a failover does
not have to wait for a second lease either.
"""

from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from enum import IntEnum
from math import inf

from coord.api.v1 import types_pb2
from coord.core.cluster_time import TOLERANCE_MS
from coord.core.commands import (
    Barrier,
    CheckReceipt,
    Command,
    Configure,
    Found,
    Open,
    PutAppointment,
    PutGroup,
    RaiseLevel,
    Renew,
    SetPause,
    Taken,
    Transfer,
)
from coord.core.events import (
    Ended,
    Event,
    FailsafeChanged,
    GroupChanged,
    Moved,
    NodesChanged,
    Opened,
    Passed,
)
from coord.core.fsm.transfers import split
from coord.core.ids import (
    GroupName,
    Handle,
    LogIndex,
    MonoMs,
    NodeName,
    SessionId,
    SlotIndex,
    Term,
    WallMs,
)
from coord.core.leases import LeaseClock
from coord.core.levels import (
    DOWNTIME_LEVEL,
    FEATURE_LEVEL,
    IDENTITY_LEVEL,
    RECEIPT_LEVEL,
    RECORDED_LEVEL,
    required_level,
    without_newer,
)
from coord.core.planning.assignment import ended_holds
from coord.core.planning.planner import Planner
from coord.core.planning.ranking import NO_REPORT, Probe, Report, why_unfit
from coord.core.planning.view import Succession, View
from coord.core.progress import OwnerProgress
from coord.core.receipts import RECEIPT_BYTES, find_missing
from coord.core.records import replace
from coord.core.renewal_times import RenewalTimes
from coord.core.state import Group, Settings, Slot, State
from coord.engine.interface import Engine, Leadership
from coord.errors import CoordError, InvalidArgument, TooMuch
from coord.node import receipts
from coord.node.cluster_clock import ClusterClock
from coord.node.heartbeats import RenewalBatch, report_from_proto, window_ms
from coord.node.interface import MemberFacts
from coord.node.pending import REQUESTS_MAX, not_leader
from coord.node.serving import ServingReports
from coord.node.taken import is_urgent
from coord.store.v1 import peer_pb2
from coord.wire.commands import decode_command, encode_command
from coord.wire.diagnostics import find_obstacle

COLLECT_MS = 100
"""How long a new leader waits at most for the other nodes' heartbeats. A node that misses this
deadline sends them as soon as it knows the leader."""
RETRY_MS = 500
"""Commands that a new leader depends on are proposed again at this interval. The first attempt is
dropped if a leadership transfer is in progress."""
LEVEL_WAIT_MS = 3000
"""How long the leader of a cluster without sessions waits for the feature level that a configured
setting needs, so that the setting and its group exist when the first member joins."""
RECONNECT_MS = 1500
"""After a restart of all nodes, no session opens for this long. Running clients reconnect within
it, and their receipts reveal a rollback before a newcomer can get a term."""
TARGET_MS = 3000
"""How long a standby stays a switchover's target after the switchover last waited for it."""
EARLY_MAX = 1000
"""Heartbeat batches kept while a new leader catches up: a few seconds' worth from each node."""
RENEW_MAX = 20_000
"""Heartbeats in one entry: 200 KB, well below the engine's limit of 1 MiB."""
TAKEN_PER_ENTRY, SERVING_PER_ENTRY = 10_000, 250
"""About 300 KB each, at most."""
NEED_SPACE = (PutGroup, Configure, PutAppointment)
"""The requests that a leader refuses when its disk is low on space. They add to the state and can
wait. All others keep or move primaries, remove something, or help to repair the cluster."""

Origin = NodeName | None
"""The node that sent a request; None: this node."""


class LeaderPhase(IntEnum):
    FOLLOWING = 0
    CATCHING_UP = 1
    """Elected; entries of earlier leaders may not be applied yet."""
    COLLECTING = 2
    """Waiting for the heartbeats that other nodes hold."""
    COMMITTING = 3
    """The collected heartbeats are proposed but not yet applied."""
    ACTIVE = 4
    """Runs the planner and proposes requests."""


@dataclass(slots=True)
class LeaderOutput:
    """What the leader has to tell its node and the peers, apart from log entries."""

    declined: list[tuple[Origin, str, CoordError]] = field(default_factory=list)
    """Requests that were not proposed, by their ID."""
    unknown_sessions: dict[Origin, list[SessionId]] = field(default_factory=dict)
    decisions: list[str] = field(default_factory=list)
    """Descriptions for the process log."""
    fitness_changed: bool = False
    """A member became fit or unfit."""


class Leader:
    """The leader's state and duties during one Raft term. Every node has one; followers' are
    idle."""

    def __init__(
        self,
        engine: Engine,
        leases: LeaseClock,
        settings: Settings,
        groups: tuple[Group, ...],
        clock: ClusterClock,
        cluster_uid: str = "",
        receipt_key: bytes = b"",
    ) -> None:
        """The last two are random values, which this node proposes if the cluster has none."""
        self.phase = LeaderPhase.FOLLOWING
        self.planner = Planner()
        self.renewals = RenewalTimes()
        self.reports: dict[Handle, Report] = {}
        self.busy = False
        """Whether this node, or most nodes, can hardly keep up with the members."""
        self._renewed_ms = 0
        self._output = LeaderOutput()
        self._probes: dict[Handle, Probe] = {}
        self._target_until_ms: dict[Handle, int] = {}
        self._progress = OwnerProgress()
        self._serving = ServingReports()
        self._noop_index = LogIndex(0)
        self.peer_levels: dict[NodeName, int] = {}
        """The feature level that each connected peer supports."""
        self._raise_level_ms = 0
        """No `RaiseLevel` is proposed before this time."""
        self._engine = engine
        self._leases = leases
        self._settings = settings
        self._cluster_uid = cluster_uid
        self._receipt_key = receipt_key
        self._receipts: dict[Origin, bytes] = {}
        self._just_started = True
        """This process has neither followed a leader nor been an active one."""
        self._opens_from_ms = 0
        self._early_opens: list[tuple[Origin, str, bytes]] = []
        self._groups = groups
        self._group_levels = {group.name: required_level(group.spec)[0] for group in groups}
        self._missing_level: int | None = None
        """The lowest feature level that a configured group needs which has not been created yet."""
        self._groups_proposed: tuple[Group, ...] = ()
        self._clock = clock
        self._raft_term = 0
        self._batch = RenewalBatch()
        self._early: deque[tuple[Origin, peer_pb2.Beats]] = deque(maxlen=EARLY_MAX)
        """Received while catching up, when the state may not have their sessions yet."""
        self._requests: deque[tuple[Origin, str, bytes]] = deque()
        self._barriers: list[int] = []
        self._diagnostics: dict[Handle, tuple[int, types_pb2.Diagnostics]] = {}
        """With the sequence number of the heartbeat that had them."""
        self._report_sequence: dict[Handle, int] = {}
        self._opened_ms: dict[Handle, MonoMs] = {}
        self._collected: set[NodeName] = set()
        self._awaited: set[NodeName] = set()
        """Peers whose heartbeats are still awaited. Only those that have acknowledged this leader's
        no-op count, because an open connection does not prove that a peer is alive."""
        self._deadline_ms = 0
        self._decided_ms: dict[GroupName, int] = {}
        self._granted_ms: dict[tuple[GroupName, SlotIndex, Term], int] = {}
        self._retry_ms = 0
        """When `_propose_with_retry` proposes again; 0: nothing was proposed yet."""
        self._checked_ms = MonoMs(0)
        """When leases were last checked, on the lease clock."""

    def take_output(self) -> LeaderOutput:
        """Everything since the previous call."""
        output, self._output = self._output, LeaderOutput()
        return output

    # ---- leadership ----

    def update_phase(self, leadership: Leadership, state: State, now_ms: int) -> list[NodeName]:
        """Follows changes of Raft leadership and advances the phase. Returns the peers to ask for
        their buffered heartbeats."""
        if not leadership.is_leader:
            self._just_started &= leadership.leader is None
            if self.phase is not LeaderPhase.FOLLOWING:
                self._step_down()
            return []
        if self.phase is LeaderPhase.FOLLOWING or leadership.raft_term != self._raft_term:
            self._step_down()
            self._raft_term = leadership.raft_term
            self.phase = LeaderPhase.CATCHING_UP
            self._collected = set()
            self._deadline_ms = now_ms + LEVEL_WAIT_MS
            return [peer.name for peer in self._engine.status().peers if peer.connected]
        if self.phase is LeaderPhase.CATCHING_UP and state.applied >= leadership.noop_index > 0:
            if self._bootstrap(state, now_ms):
                return []
            self.phase = LeaderPhase.COLLECTING
            self._noop_index = LogIndex(leadership.noop_index)
            self._deadline_ms = now_ms + COLLECT_MS
            while self._early:
                origin, heartbeats = self._early.popleft()
                self.add_heartbeats(origin, heartbeats, state, now_ms)
            self._awaited = {
                peer.name
                for peer in self._engine.status().peers
                if peer.connected and peer.match_index >= leadership.noop_index
            } - self._collected
        return []

    def _step_down(self) -> None:
        """Discards the leader's state. Nodes resend whatever was not applied."""
        self.phase = LeaderPhase.FOLLOWING
        self._batch = RenewalBatch()
        for origin, request_id, _ in (*self._early_opens, *self._requests):
            self._output.declined.append((origin, request_id, not_leader()))
        self._early.clear()
        self._early_opens.clear()
        self._requests.clear()
        self._barriers.clear()
        self.reports.clear()
        self._probes.clear()
        self._diagnostics.clear()
        self._target_until_ms.clear()
        self._progress = OwnerProgress()
        self._serving = ServingReports()
        self._report_sequence.clear()
        self._opened_ms.clear()
        self._decided_ms.clear()
        self._granted_ms.clear()
        self._retry_ms = 0

    def _bootstrap(self, state: State, now_ms: int) -> bool:
        """Proposes the cluster settings and new configured groups. True: not applied yet."""
        settings = without_newer(self._settings, state.feature_level)
        is_incomplete = settings != self._settings and not state.settings.cluster_id
        if is_incomplete and now_ms < self._deadline_ms:
            self._raise_level(state, now_ms)
            return True
        new = [group for group in self._groups if group.name not in state.seeded]
        # An older node would create a group without the settings that it does not know.
        levels = {group.name: self._group_levels[group.name] for group in new}
        ready = tuple(group for group in new if levels[group.name] <= state.feature_level)
        self._missing_level = min(levels.values(), default=None)
        if ready or not state.settings.cluster_id:
            if ready != self._groups_proposed:
                self._groups_proposed, self._retry_ms = ready, 0
            command = Found(settings=settings, groups=ready, at_ms=self._clock.now_ms())
            self._propose_with_retry(command, now_ms)
            return True
        if new and not state.sessions and now_ms < self._deadline_ms:
            self._retry_ms = 0
            self._raise_level(state, now_ms)
            return True
        if new:
            level, setting = required_level(new[0].spec)
            self._output.decisions.append(
                f"the configured group '{new[0].name}' uses {setting}, and is created when "
                f"every node has run with feature level {level}: start or upgrade them"
            )
        return False

    # ---- inputs ----

    def try_add_heartbeats(self, heartbeats: peer_pb2.Beats, now_ms: int) -> bool:
        """Fast path for plain heartbeats. False: use `add_heartbeats` in the next step."""
        if (
            self.phase is not LeaderPhase.ACTIVE
            or heartbeats.strange
            or heartbeats.reports
            or heartbeats.taken
        ):
            return False
        self._batch.add(heartbeats.handles, heartbeats.sequences, now_ms - heartbeats.waited_ms)
        return True

    def add_heartbeats(
        self, origin: Origin, heartbeats: peer_pb2.Beats, state: State, now_ms: int
    ) -> None:
        """Adds a node's heartbeats to the batch, and records the reports that come with them."""
        if self.phase is LeaderPhase.FOLLOWING:
            return  # They are sent again when a leader is known.
        # The state machine decides whether these sessions still exist.
        since_ms = now_ms - heartbeats.waited_ms
        if self.phase is LeaderPhase.CATCHING_UP:
            self._add_early(origin, heartbeats, since_ms)
            return
        self._batch.add(heartbeats.handles, heartbeats.sequences, since_ms)
        for heartbeat in heartbeats.strange:
            handle = state.handles.get(SessionId(heartbeat.session_id))
            if handle is not None:
                if heartbeat.identity in ("", state.sessions[handle].identity):
                    self._batch.add((handle,), (heartbeat.sequence,), since_ms)
                    self._record_diagnostics(handle, heartbeat)
            elif self.phase is LeaderPhase.ACTIVE:
                unknown = self._output.unknown_sessions.setdefault(origin, [])
                unknown.append(SessionId(heartbeat.session_id))
        for reported in heartbeats.reports:
            self._record_report(state, Handle(reported.handle), reported.report)
        for taken in heartbeats.taken:
            self._record_taken(state, taken, now_ms)

    def _add_early(self, origin: Origin, heartbeats: peer_pb2.Beats, since_ms: int) -> None:
        """Batches the sequence numbers, except those that must stay with their `taken`. The rest
        waits until the state is current."""
        sequences = dict(zip(heartbeats.handles, heartbeats.sequences, strict=False))
        handles = sequences.keys() & {taken.handle for taken in heartbeats.taken}
        kept = {handle: sequences.pop(handle) for handle in sorted(handles)}
        self._batch.add(sequences.keys(), sequences.values(), since_ms)
        if heartbeats.strange or heartbeats.reports or heartbeats.taken:
            heartbeats.handles[:], heartbeats.sequences[:] = list(kept), list(kept.values())
            self._early.append((origin, heartbeats))

    def _record_report(self, state: State, handle: Handle, message: peer_pb2.Report) -> None:
        session = state.sessions.get(handle)
        if session is not None and not session.lock:
            self._record_diagnostics(handle, message)
        if session is None or self._report_sequence.get(handle, -1) > message.sequence:
            return
        previous = self.reports.get(handle)
        report = NO_REPORT if session.lock else report_from_proto(message)
        # A new leader may first hear from a node that the member has left.
        if self.has_report(handle) or message.sequence >= state.renewed[handle][1]:
            self._serving.add(session, report)
        self._report_sequence[session.handle] = message.sequence
        if previous is None and report is NO_REPORT:
            return  # The common case, and the default for a member without a report.
        self.reports[session.handle] = report
        group = state.groups[session.group]
        if bool(why_unfit(group, report)) != bool(why_unfit(group, previous or NO_REPORT)):
            self._output.fitness_changed = True
            self.planner.touch(session.group)
        if previous is None or previous.health != report.health:
            self.planner.touch(session.group)
        if report.progress != (previous or NO_REPORT).progress:
            self._progress.mark_changed(session.group)
            if group.spec.max_lag:
                self.planner.on_progress(session.group, self._leases.now_ms)

    def _record_diagnostics(
        self, handle: Handle, message: peer_pb2.Report | peer_pb2.StrangeBeat
    ) -> None:
        known = self._diagnostics.get(handle)
        if message.HasField("diagnostics") and (known is None or known[0] <= message.sequence):
            diagnostics = types_pb2.Diagnostics.FromString(message.diagnostics)
            self._diagnostics[handle] = (message.sequence, diagnostics)

    def _succession(self, session: Handle) -> Succession:
        _, found = self._diagnostics.get(session, (0, types_pb2.Diagnostics()))
        return Succession(
            found.resources,
            found.failover_quorum,
            found.examined or bool(found.settings),
            find_obstacle(found),
        )

    def has_report(self, session: Handle) -> bool:
        """Whether this node has received a report of the session since it became leader."""
        return session in self._report_sequence

    def record_probe(self, state: State, session: Handle, probe: Probe) -> None:
        if self.phase is LeaderPhase.ACTIVE and session in state.sessions:
            self._probes[session] = probe

    def await_promotable(self, session: Handle) -> None:
        self._target_until_ms[session] = self._leases.now_ms + TARGET_MS

    def facts(self, session: Handle) -> MemberFacts | None:
        """A live session's report and lease times; complete only on the leader."""
        silent_ms = self._leases.silent_ms(session)
        if silent_ms < 0:
            return None
        probe = self._probes.get(session)
        return MemberFacts(
            report=self.reports.get(session, NO_REPORT),
            silent_ms=silent_ms,
            lease_left_ms=self._leases.left_ms(session),
            probe=probe.detail if probe else "",
            diagnostics=self._diagnostics[session][1] if session in self._diagnostics else None,
            switchover_target=session in self._target_until_ms
            and self._leases.now_ms < self._target_until_ms[session],
        )

    def _record_taken(self, state: State, taken: peer_pb2.TakenSlot, now_ms: int) -> None:
        session = state.sessions.get(Handle(taken.handle))
        if session is None:
            return
        index, term = SlotIndex(taken.slot), Term(taken.term)
        since_ms = self._granted_ms.pop((session.group, index, term), None)
        slots = state.groups[session.group].slots
        slot = slots[index] if 0 <= index < len(slots) else Slot()
        outage_ms = 0
        if slot.starting and (slot.owner, slot.term) == (session.handle, term):
            if since_ms is None:
                since_ms = now_ms - self.view(state).age_ms(slot.granted_at_ms)
            if state.feature_level >= DOWNTIME_LEVEL:
                outage_ms = self._outage_ms(slot, measured_ms=now_ms - since_ms)
            self._serving.on_taken(session)
            if is_urgent(state, session):
                self._batch.urgency.set()
        elif session.reports_serving and term > slot.term:
            # A follower may apply a grant before a leader with a slow disk does.
            since_ms = self._decided_ms.get(session.group, now_ms)
        if since_ms is not None:
            if not self._batch:
                self._batch.since_ms = now_ms
            delay_ms = max(1, now_ms - since_ms)
            self._batch.taken.append(
                Taken(
                    handle=session.handle,
                    slot=index,
                    term=term,
                    delay_ms=delay_ms,
                    outage_ms=outage_ms,
                )
            )

    def _outage_ms(self, slot: Slot, measured_ms: int) -> int:
        """For `Taken.outage_ms`."""
        age_ms = self._clock.timeline.apparent_age_ms(slot.granted_at_ms, self._clock.now_ms())
        if age_ms is None or not slot.granted_at_ms:
            return -1
        return age_ms - measured_ms if age_ms > measured_ms + TOLERANCE_MS else 0

    def handle_held(self, peer: NodeName, held: peer_pb2.Held, state: State, now_ms: int) -> None:
        """Handles a peer's reply to `AskHeld`: the heartbeats that it had buffered."""
        if held.round == self._raft_term:
            self._collected.add(peer)
            self._awaited.discard(peer)
            self.add_heartbeats(peer, held.beats, state, now_ms)

    def add_request(self, origin: Origin, request_id: str, command: bytes) -> None:
        """Queues an encoded command, to be completed and proposed in the next step."""
        if self.phase is LeaderPhase.FOLLOWING:
            self._output.declined.append((origin, request_id, not_leader()))
        elif request_id == receipts.REQUEST_ID:
            self._receipts[origin] = command
        elif len(self._requests) + len(self._early_opens) >= REQUESTS_MAX:
            full = TooMuch(
                f"{REQUESTS_MAX} requests are already queued at the leader; try again later"
            )
            self._output.declined.append((origin, request_id, full))
        else:
            self._requests.append((origin, request_id, command))

    def add_barriers(self, tokens: Iterable[int]) -> None:
        if self.phase is not LeaderPhase.FOLLOWING:
            self._barriers.extend(tokens)

    def observe(self, state: State, events: list[Event], now_ms: int) -> None:
        """Updates the leader's state and the planner with applied events."""
        for event in events:
            match event:
                case Opened(session) if group := state.groups.get(session.group):
                    if group.spec.start_grace_ms and self.phase is LeaderPhase.ACTIVE:
                        self._opened_ms[session.handle] = self._leases.now_ms
                case Ended(session, _, _):
                    self.reports.pop(session.handle, None)
                    self._probes.pop(session.handle, None)
                    self._diagnostics.pop(session.handle, None)
                    self._target_until_ms.pop(session.handle, None)
                    self._report_sequence.pop(session.handle, None)
                    self._opened_ms.pop(session.handle, None)
                    self._serving.remove(session)
                case FailsafeChanged(name) if self.phase is not LeaderPhase.ACTIVE:
                    self.planner.follow_wait(state, name, self._leases.now_ms)
                case GroupChanged(name) if name not in state.groups:
                    self._progress.latest.pop(name, None)
                    self._decided_ms.pop(name, None)
                case GroupChanged(name) if name in self._progress.latest:
                    self._progress.mark_changed(name)
                case NodesChanged():  # The feature level may have been raised.
                    self._serving.touch_all()
                    for name in self._progress.latest:
                        self._progress.mark_changed(name)
                case Moved(transition):
                    self._serving.touch(transition.group)
                    if self.reports:
                        self._progress.mark_changed(transition.group)
                    since_ms = self._decided_ms.pop(transition.group, now_ms)
                    for move in transition.moves:
                        if move.new:
                            self._granted_ms[transition.group, move.slot, move.term] = since_ms
                case Passed(tokens) if (
                    self.phase is LeaderPhase.COMMITTING and self._raft_term in tokens
                ):
                    self.phase = LeaderPhase.ACTIVE
                    self._output.decisions.append(
                        f"this node leads, in raft term {self._raft_term}"
                    )
                    self.planner.start(self.view(state))
                    if self._just_started and state.receipt_key not in (b"", self._receipt_key):
                        self._opens_from_ms = now_ms + RECONNECT_MS
                    self._just_started = False
        while len(self._granted_ms) > REQUESTS_MAX:
            del self._granted_ms[next(iter(self._granted_ms))]
        if (
            self.phase > LeaderPhase.CATCHING_UP
            and state.rollback
            and state.rollback.index == state.applied
        ):
            self._output.decisions.append(f"{state.loss}: {state.rollback.outcome}")
            self.planner.start(self.view(state))
        if self.phase is LeaderPhase.ACTIVE:
            self.planner.observe(self.view(state), events)

    # ---- one step ----

    def view(self, state: State) -> View:
        return View(
            state=state,
            leases=self._leases,
            renewals=self.renewals,
            started_ms=self.planner.started_ms,
            reports=self.reports,
            succession=self._succession,
            probes=self._probes,
            owner_progress=self._progress.latest,
            reported=self._report_sequence,
            vacant_ms=self.planner.vacant_ms,
            former_since_ms=self.planner.former_since_ms,
            noop_index=self._noop_index,
            opened_ms=self._opened_ms,
            wall_ms=self._clock.now_ms(),
            timeline=self._clock.timeline,
        )

    def propose_due(self, state: State, now_ms: int) -> None:
        """Proposes whatever is due. Heartbeats go first, so that no lease expires although its
        heartbeat has already arrived."""
        if self.phase is LeaderPhase.FOLLOWING:
            return
        # Even before heartbeats, whose acknowledgement would let a member use a repeated term.
        while self._receipts and self.phase is not LeaderPhase.CATCHING_UP:
            _, request = self._receipts.popitem()
            receipt, client = request[:RECEIPT_BYTES], request[RECEIPT_BYTES:].decode()
            if find_missing(state, receipt):
                at_ms = self._clock.now_ms()
                self._propose(CheckReceipt(receipt=receipt, at_ms=at_ms, client=client))
        if self._barriers:
            tokens, self._barriers = tuple(self._barriers), []
            self._propose(Barrier(tokens=tokens))
        if self.phase is not LeaderPhase.CATCHING_UP and (
            state.feature_level < FEATURE_LEVEL or not state.settings.cluster_uid
        ):
            self._raise_level(state, now_ms)
        if now_ms >= self._serving.due_ms:
            self._batch_serving(state, now_ms)
        collecting = self.phase is LeaderPhase.COLLECTING
        if collecting and (not self._awaited or now_ms >= self._deadline_ms):
            self._propose_renewals(state, now_ms)
            self.phase = LeaderPhase.COMMITTING
            self._retry_ms = 0
        if self.phase is LeaderPhase.COMMITTING:
            self._propose_with_retry(Barrier(tokens=(self._raft_term,)), now_ms)
        expires = bool(self._leases.due())
        if self._batch and (now_ms >= self._batch_due_ms or expires):
            self._propose_renewals(state, now_ms)
        if self.phase is not LeaderPhase.ACTIVE:
            return
        if self._missing_level is not None and state.feature_level >= self._missing_level:
            self._bootstrap(state, now_ms)
        if self._early_opens and now_ms >= self._opens_from_ms:
            self._requests.extend(self._early_opens)
            self._early_opens.clear()
        # A request or an expiry may end an owner's session: log its last progress first.
        if self._progress.pending and (self._requests or expires):
            self._record_progress(state)
        self._checked_ms = self._leases.now_ms
        if not (self._requests or expires or self._must_plan(state)):
            return
        view = self.view(state)
        self._complete_requests(view, now_ms)
        for decision in self.planner.plan(view):
            self._output.decisions.append(decision.message)
            self._record_decision(decision.command, now_ms)
            for part in _split_command(decision.command):
                self._propose(part)

    def _must_plan(self, state: State) -> bool:
        due_ms = self.planner.next_due_ms()
        is_due = due_ms is not None and due_ms <= self._leases.now_ms
        return bool(is_due or state.quiet_ms)

    def _raise_level(self, state: State, now_ms: int) -> None:
        """Enables the newest rules that all nodes, voting or not, are known to support, and
        gives a new or restored cluster its UID."""
        if now_ms < self._raise_level_ms:
            return
        peers = self._engine.status().peers
        level = min([FEATURE_LEVEL, *(self.peer_levels.get(peer.name, 0) for peer in peers)])
        level = max(level, state.feature_level)
        needs_uid = level >= IDENTITY_LEVEL and not state.settings.cluster_uid
        uid = self._cluster_uid if needs_uid else ""
        if uid or (level >= RECORDED_LEVEL and level > state.feature_level):
            self._raise_level_ms = now_ms + RETRY_MS
            key = self._receipt_key if level >= RECEIPT_LEVEL else b""
            self._propose(RaiseLevel(level=level, cluster_uid=uid, receipt_key=key))

    def _record_progress(self, state: State) -> None:
        if progress := self._progress.take(state, self.reports):
            self._propose(Renew(progress=progress))

    def _batch_serving(self, state: State, now_ms: int) -> None:
        for update in self._serving.take(state, now_ms, self._clock.now_ms()):
            if not self._batch:
                self._batch.since_ms = now_ms
            self._batch.serving.append(update)
            if bool(update.not_serving) != bool(state.sessions[update.handle].not_serving):
                self._batch.urgency.set()

    def _propose_renewals(self, state: State, now_ms: int) -> None:
        self._batch.urgency.on_sent(now_ms)
        self._renewed_ms = now_ms
        renew = replace(self._batch.command(), progress=self._progress.take(state, self.reports))
        at_ms = self._clock.now_ms() if state.feature_level >= DOWNTIME_LEVEL else WallMs(0)
        for part in _split_renewal(renew, at_ms):
            if not self._propose(part):
                return

    def _complete_requests(self, view: View, now_ms: int) -> None:
        while self._requests:
            origin, request_id, data = self._requests.popleft()
            try:
                command = decode_command(data)
                if now_ms < self._opens_from_ms and isinstance(command, Open):
                    self._early_opens.append((origin, request_id, data))
                    continue
                if isinstance(command, NEED_SPACE):
                    self._check_space(view.state, request_id)
                if isinstance(command, Transfer) and not command.grants:
                    command = self.planner.complete(view, command)
                    self._record_decision(command, now_ms)
                elif isinstance(command, SetPause) and command.at_ms not in (0, view.wall_ms):
                    data = encode_command(_starting_at(command, view.wall_ms))
                elif isinstance(command, Open) and (terms := _ended_holds(view, command)):
                    data = encode_command(replace(command, holds_ended=terms))
                first, *rest = _split_command(command)
                self._engine.propose(encode_command(first) if isinstance(first, Transfer) else data)
                for part in rest:
                    self._propose(part)
            except ValueError as error:
                invalid = InvalidArgument(f"the leader cannot decode this command: {error}")
                self._output.declined.append((origin, request_id, invalid))
            except CoordError as error:
                self._output.declined.append((origin, request_id, error))

    def _check_space(self, state: State, request_id: str) -> None:
        """A request that was applied before passes, so that its sender learns the outcome."""
        if self._engine.low_on_space and request_id not in state.requests:
            raise TooMuch(
                "the leader's disk is nearly full, and its last space is kept for leases and "
                "failovers: free space on the nodes that `coordctl status` names, then try again"
            )

    def _record_decision(self, command: Command, now_ms: int) -> None:
        if isinstance(command, Transfer):
            for reason in command.reasons:
                self._decided_ms[reason.group] = now_ms

    def _propose_with_retry(self, command: Command, now_ms: int) -> None:
        """Proposes a command that a new leader depends on, at most once per RETRY_MS."""
        if now_ms >= self._retry_ms:
            self._retry_ms = now_ms + RETRY_MS
            self._propose(command)

    def _propose(self, command: Command) -> bool:
        """Logs a failure instead of raising: decisions and heartbeats are repeated anyway."""
        try:
            self._engine.propose(encode_command(command))
        except TooMuch as error:
            self._output.decisions.append(
                f"a {type(command).__name__} could not be proposed: {error}"
            )
            return False
        return True

    # ---- time ----

    @property
    def _batch_due_ms(self) -> int:
        if self.phase is LeaderPhase.CATCHING_UP:
            return (
                self._batch.since_ms
            )  # No batching: members have already waited for the election.
        window = window_ms(self._leases.shortest_wait_ms())
        due_ms = self._batch.urgency.limit(self._batch.since_ms + window)
        # Busy nodes forward late, and each late batch would get an entry of its own.
        return max(due_ms, self._renewed_ms + 4 * window // 3) if self.busy else due_ms

    def due_in_ms(self, now_ms: int) -> int | None:
        """Time until `propose_due` has work, without new input; None: it has none."""
        delays = [self._batch_due_ms - now_ms] if self._batch else []
        if self._serving.due_ms != inf:
            delays.append(int(max(now_ms, self._serving.due_ms)) - now_ms)
        if self.phase is LeaderPhase.COLLECTING:
            delays.append(self._deadline_ms - now_ms if self._awaited else 0)
        elif self.phase is not LeaderPhase.ACTIVE and self._retry_ms:
            delays.append(self._retry_ms - now_ms)
        if self.phase is not LeaderPhase.ACTIVE:
            return max(0, min(delays)) if delays else None
        if self._requests or self._barriers:
            return 0
        if self._early_opens:
            delays.append(self._opens_from_ms - now_ms)
        for due_ms in (
            self._leases.next_due_ms(self._checked_ms),
            self.planner.next_due_ms(),
        ):
            if due_ms is not None:
                delays.append(due_ms - self._leases.now_ms)
        return max(0, min(delays)) if delays else None


def _ended_holds(view: View, command: Open) -> tuple[Term, ...]:
    group = view.state.groups.get(command.opening.group)
    return ended_holds(view, group) if command.opening.lock and group and group.spec.hold_ms else ()


def _starting_at(command: SetPause, now_ms: WallMs) -> SetPause:
    """The node that took the request may not have had the cluster's time."""
    until_ms = command.until_ms and command.until_ms - command.at_ms + now_ms
    return replace(command, at_ms=now_ms, until_ms=WallMs(until_ms))


def _split_renewal(rest: Renew, at_ms: WallMs) -> Iterator[Renew]:
    """Splits a batch into entries of bounded size. No sequence number goes ahead of a `taken`."""
    while rest.handles or rest.taken or rest.serving or rest.progress:
        count = RENEW_MAX if len(rest.taken) <= TAKEN_PER_ENTRY else 0
        yield Renew(
            handles=rest.handles[:count],
            sequences=rest.sequences[:count],
            taken=rest.taken[:TAKEN_PER_ENTRY],
            serving=rest.serving[:SERVING_PER_ENTRY],
            progress=rest.progress,
            at_ms=at_ms,
        )
        rest = Renew(
            handles=rest.handles[count:],
            sequences=rest.sequences[count:],
            taken=rest.taken[TAKEN_PER_ENTRY:],
            serving=rest.serving[SERVING_PER_ENTRY:],
        )


def _split_command(command: Command) -> Sequence[Command]:
    return split(command) if isinstance(command, Transfer) else [command]
