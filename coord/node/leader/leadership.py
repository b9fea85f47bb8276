"""One leadership: the time in which this node leads under one Raft term.

A new leader does not expire leases right after its election. It first asks all nodes for the
heartbeats that its predecessor may have lost, applies everything committed in earlier terms, and
commits those heartbeats. So a failure of coord nodes alone moves no primary, and a failover does
not have to wait for a second lease either.
"""

from collections import deque
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from enum import IntEnum
from math import inf

from coord.core.cluster_time import TOLERANCE_MS
from coord.core.commands import (
    Barrier,
    Command,
    Configure,
    Open,
    PutAppointment,
    PutGroup,
    Renew,
    SetPause,
    Taken,
    Transfer,
)
from coord.core.events import (
    Ended,
    Event,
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
    FEATURE_LEVEL,
)
from coord.core.planning.assignment import ended_holds
from coord.core.planning.former_waits import FormerWaits
from coord.core.planning.planner import Planner
from coord.core.planning.ranking import NO_REPORT, why_unfit
from coord.core.planning.view import LeaderView, Succession
from coord.core.progress import OwnerProgress
from coord.core.records import replace
from coord.core.renewal_times import RenewalTimes
from coord.core.state import Slot, State
from coord.core.vouching import Expiry
from coord.engine.interface import Engine
from coord.errors import CoordError, InvalidArgument, TooMuch
from coord.node import receipts
from coord.node.cluster_clock import ClusterClock
from coord.node.heartbeats import RenewalBatch, report_from_proto, window_ms
from coord.node.leader.bootstrap import LEVEL_WAIT_MS, ClusterBootstrap, LevelRaiser
from coord.node.leader.member_reports import MemberReports
from coord.node.leader.proposer import Origin, Proposer, Retry
from coord.node.leader.reads import READ_BIT, Reads
from coord.node.leader.rollback_check import RollbackCheck
from coord.node.pending import REQUESTS_MAX, not_leader
from coord.node.serving import ServingReports
from coord.node.taken import is_urgent
from coord.store.v1 import peer_pb2
from coord.wire.commands import decode_command, encode_command

COLLECT_MS = 100
"""How long a new leader waits at most for the other nodes' heartbeats. A node that misses this
deadline sends them as soon as it knows the leader."""
EARLY_MAX = 1000
"""Heartbeat batches kept while a new leader catches up: a few seconds' worth from each node."""
RENEW_MAX = 20_000
"""Heartbeats in one entry: 200 KB, well below the engine's limit of 1 MiB."""
TAKEN_PER_ENTRY, SERVING_PER_ENTRY = 10_000, 250
"""About 300 KB each, at most."""
NEED_SPACE = (PutGroup, Configure, PutAppointment)
"""The requests that a leader refuses when its disk is low on space. They add to the state and can
wait. All others keep or move primaries, remove something, or help to repair the cluster."""


class LeaderPhase(IntEnum):
    """A leadership goes through the phases in order, and may end in any of them."""

    FOLLOWING = 0
    """This node has no leadership."""
    CATCHING_UP = 1
    """Elected; entries of earlier leaders may not be applied yet."""
    COLLECTING = 2
    """Waiting for the heartbeats that other nodes hold."""
    COMMITTING = 3
    """The collected heartbeats are proposed but not yet applied."""
    ACTIVE = 4
    """Runs the planner and proposes requests."""


@dataclass(slots=True, kw_only=True)
class LeaderContext:
    """What a leadership uses of its node. It lasts as long as the process, so state belongs here
    only if there is a reason to keep it through an election."""

    engine: Engine
    leases: LeaseClock
    clock: ClusterClock
    proposer: Proposer
    """A follower needs it too, to decline requests."""
    levels: LevelRaiser
    """Peers report their levels to followers too, so a new leader already knows them."""
    rollback: RollbackCheck
    """A second election must not shorten the time that clients have to show their receipts."""
    former_waits: FormerWaits = field(default_factory=FormerWaits)
    """Kept up to date by the planner, and by `Leader` while there is none."""
    renewals: RenewalTimes = field(default_factory=RenewalTimes)
    """Every node takes these from the log, so that a new leader can date an earlier outage. The
    replica replaces them when it loads a snapshot."""
    timeout_factor: float
    """`config.Timing.timeout_factor`."""
    busy: bool = False
    """Whether this node, or most nodes, can hardly keep up with the members. It is set with each
    node report, in any role."""
    proposed_ms: int = 0
    """When this node last proposed heartbeats, on the engine's clock. While `busy`, the next
    batch is not due until 4/3 of a window later."""
    check_expiries: Callable[[State, Sequence[Expiry]], set[Handle]]
    """Returns the sessions whose expiry has the nodes' consent."""
    new_planner: Callable[[State, MonoMs, FormerWaits], Planner] = Planner
    """The simulator substitutes a planner that checks each decision."""


class Leadership:
    """Created when this node is elected, and dropped with all its state when that Raft term or
    its role ends. Times are on the engine's clock, except `MonoMs`, which is on the lease clock."""

    def __init__(
        self, node: LeaderContext, bootstrap: ClusterBootstrap, raft_term: int, now_ms: int
    ) -> None:
        self._node = node
        self.raft_term = raft_term
        """Also identifies the request for buffered heartbeats (`AskHeld`) and the barrier that ends
        COMMITTING, so that a late answer to an earlier leadership does not count."""
        self.phase = LeaderPhase.CATCHING_UP
        """Only advances, and is never FOLLOWING."""

        # Becoming active.
        self._bootstrap = bootstrap
        """Runs in CATCHING_UP, and in ACTIVE for groups that had to wait for a feature level."""
        self._deadline_ms = now_ms + LEVEL_WAIT_MS
        """The end of the wait for a feature level in CATCHING_UP, and for peers in COLLECTING."""
        self._noop_index = LogIndex(0)
        """This leadership's first log entry; 0 in CATCHING_UP. A session that was last renewed
        before it has sent its report only to an earlier leader."""
        self._early: deque[tuple[Origin, peer_pb2.Beats]] = deque(maxlen=EARLY_MAX)
        """Heartbeats whose sessions the state may not have yet. Empty after CATCHING_UP."""
        self._collected: set[NodeName] = set()
        """Peers that have sent their buffered heartbeats, which they may do before COLLECTING."""
        self._awaited: set[NodeName] = set()
        """Peers whose heartbeats COLLECTING still waits for. Only those that have acknowledged the
        first entry count, because an open connection does not prove that a peer is alive."""
        self._barrier_retry = Retry()
        """For the barrier that follows the collected heartbeats in the log."""

        # Heartbeats, and what comes with them.
        self._batch = RenewalBatch()
        """The next `Renew`. It is proposed before any lease is expired."""
        self.members = MemberReports()
        """Has no reports in CATCHING_UP; they wait in `_early`."""
        self._progress = OwnerProgress()
        """The progress that each group's owners last reported. It outlasts their sessions, because
        a successor's lag is measured against it."""
        self._serving = ServingReports()
        """Whether members report that they serve. Added to `_batch` until the state agrees."""

        # Requests and decisions.
        self._requests: deque[tuple[Origin, str, bytes]] = deque()
        """Encoded commands with their request IDs, oldest first. They wait until ACTIVE."""
        self._early_opens: list[tuple[Origin, str, bytes]] = []
        """Requests to open a session that wait for `RollbackCheck.opens_from_ms`. Together with
        `_requests`, there are at most REQUESTS_MAX."""
        self._barriers: list[int] = []
        """The tokens of barriers that share one entry in the next step, in any phase. They
        wait while CATCHING_UP creates groups."""
        self.reads = Reads(node.engine)
        """The barriers that need no entry."""
        self.planner: Planner | None = None
        """Exists exactly in ACTIVE. It begins by checking all groups, so it misses no change."""
        self._checked_ms = MonoMs(0)
        """When leases were last checked. One that had expired by then causes no further step, or
        the node would spin until that expiry is applied."""
        self._has_expired = False
        """Whether there was such a lease."""

        # How long a new owner takes to serve, for the history.
        self._decided_ms: dict[GroupName, int] = {}
        """When each group's latest transfer was proposed, until a move of that group is applied."""
        self._granted_ms: dict[tuple[GroupName, SlotIndex, Term], int] = {}
        """When each applied grant was proposed (or else applied), until its owner reports it as
        taken. Some owners never do, so only the newest REQUESTS_MAX are kept."""

    # ---- phases ----

    def check_caught_up(self, noop_index: LogIndex, state: State, now_ms: int) -> None:
        """Ends CATCHING_UP once this leader's first entry and the bootstrap are applied."""
        if self.phase is not LeaderPhase.CATCHING_UP or not state.applied >= noop_index > 0:
            return
        if self._bootstrap.propose_due(state, now_ms, self._deadline_ms):
            return
        self.phase = LeaderPhase.COLLECTING
        self._noop_index = noop_index
        self._deadline_ms = now_ms + COLLECT_MS
        while self._early:
            origin, heartbeats = self._early.popleft()
            self.add_heartbeats(origin, heartbeats, state, now_ms)
        self._awaited = {
            peer.name
            for peer in self._node.engine.status().peers
            if peer.connected and peer.match_index >= noop_index
        } - self._collected

    def _activate(self, state: State) -> None:
        self.phase = LeaderPhase.ACTIVE
        self.planner = self._node.new_planner(
            state, self._node.leases.now_ms, self._node.former_waits
        )
        self.planner.router_reports.timeout_factor = self._node.timeout_factor

    def decline_requests(self) -> None:
        """For the end of the leadership. Nodes resend everything else that was not applied."""
        for origin, request_id, _ in (*self._early_opens, *self._requests):
            self._node.proposer.decline(origin, request_id, not_leader())

    # ---- inputs ----

    def try_add_heartbeats(self, heartbeats: peer_pb2.Beats, now_ms: int) -> bool:
        """Fast path for plain heartbeats. False: use `add_heartbeats` in the next step."""
        if (
            self.phase is not LeaderPhase.ACTIVE
            or heartbeats.by_session_id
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
        # The state machine decides whether these sessions still exist.
        since_ms = now_ms - heartbeats.waited_ms
        if self.phase is LeaderPhase.CATCHING_UP:
            self._add_early(origin, heartbeats, since_ms)
            return
        self._batch.add(heartbeats.handles, heartbeats.sequences, since_ms)
        for heartbeat in heartbeats.by_session_id:
            handle = state.handles.get(SessionId(heartbeat.session_id))
            if handle is not None:
                if heartbeat.identity in ("", state.sessions[handle].identity):
                    self._batch.add((handle,), (heartbeat.sequence,), since_ms)
                    self.members.record_diagnostics(handle, state.sessions[handle].group, heartbeat)
            elif self.phase is LeaderPhase.ACTIVE:
                unknown = self._node.proposer.output.unknown_sessions.setdefault(origin, [])
                unknown.append(SessionId(heartbeat.session_id))
        for reported in heartbeats.reports:
            self._record_report(
                state, Handle(reported.handle), reported.report, kept=heartbeats.kept
            )
        for taken in heartbeats.taken:
            self._record_taken(state, taken, now_ms)

    def _add_early(self, origin: Origin, heartbeats: peer_pb2.Beats, since_ms: int) -> None:
        """Batches the sequence numbers, except those that must stay with their `taken`. The rest
        waits until the state is current."""
        sequences = dict(zip(heartbeats.handles, heartbeats.sequences, strict=False))
        handles = sequences.keys() & {taken.handle for taken in heartbeats.taken}
        kept = {handle: sequences.pop(handle) for handle in sorted(handles)}
        self._batch.add(sequences.keys(), sequences.values(), since_ms)
        if heartbeats.by_session_id or heartbeats.reports or heartbeats.taken:
            heartbeats.handles[:], heartbeats.sequences[:] = list(kept), list(kept.values())
            self._early.append((origin, heartbeats))

    def _record_report(
        self, state: State, handle: Handle, message: peer_pb2.Report, *, kept: bool
    ) -> None:
        session = state.sessions.get(handle)
        if session is not None and not session.lock:
            self.members.record_diagnostics(handle, session.group, message)
        if session is None or self.members.sequences.get(handle, -1) > message.sequence:
            return
        if kept and message.sequence < state.renewed[handle][1]:
            return  # Its progress would replace the later one that an earlier leader has logged.
        previous = self.members.reports.get(handle)
        report = NO_REPORT if session.lock else report_from_proto(message)
        # A new leader may first hear from a node that the member has left.
        if handle in self.members.sequences or message.sequence >= state.renewed[handle][1]:
            self._serving.add(session, report)
        self.members.sequences[session.handle] = message.sequence
        if previous is None and report is NO_REPORT:
            return  # The common case, and the default for a member without a report.
        self.members.reports[session.handle] = report
        group = state.groups[session.group]
        before = previous or NO_REPORT
        fitness_changed = bool(why_unfit(group, report)) != bool(why_unfit(group, before))
        if fitness_changed:
            self._node.proposer.output.fitness_changed = True
        if self.planner and (fitness_changed or previous is None or before.health != report.health):
            self.planner.touch(session.group)
        if report.progress != before.progress:
            self._progress.mark_changed(session.group)
            if self.planner and group.spec.max_lag:
                self.planner.on_progress(session.group, self._node.leases.now_ms)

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
        age_ms = self._node.clock.timeline.apparent_age_ms(
            slot.granted_at_ms, self._node.clock.now_ms()
        )
        if age_ms is None or not slot.granted_at_ms:
            return -1
        return age_ms - measured_ms if age_ms > measured_ms + TOLERANCE_MS else 0

    def handle_held(self, peer: NodeName, held: peer_pb2.Held, state: State, now_ms: int) -> None:
        """Handles a peer's reply to `AskHeld`: the heartbeats that it had buffered."""
        if held.round == self.raft_term:
            self._collected.add(peer)
            self._awaited.discard(peer)
            self.add_heartbeats(peer, held.beats, state, now_ms)

    def add_request(self, origin: Origin, request_id: str, command: bytes) -> None:
        """Queues an encoded command, to be completed and proposed in the next step."""
        if request_id == receipts.REQUEST_ID:
            self._node.rollback.add_receipt(origin, command)
        elif len(self._requests) + len(self._early_opens) >= REQUESTS_MAX:
            full = TooMuch(
                f"{REQUESTS_MAX} requests are already queued at the leader; try again later"
            )
            self._node.proposer.decline(origin, request_id, full)
        else:
            self._requests.append((origin, request_id, command))

    def add_barriers(self, origin: Origin, tokens: Sequence[int]) -> None:
        read_bit = READ_BIT if self.phase is LeaderPhase.ACTIVE else 0
        self.reads.add(origin, (token for token in tokens if token & read_bit))
        self._barriers.extend(token for token in tokens if not token & read_bit)

    def observe(self, state: State, events: list[Event], now_ms: int) -> None:
        """Updates the leader's state and the planner with applied events."""
        for event in events:
            match event:
                case Opened(session) if group := state.groups.get(session.group):
                    if group.spec.start_grace_ms and self.phase is LeaderPhase.ACTIVE:
                        self.members.opened_ms[session.handle] = self._node.leases.now_ms
                case Ended(session, _, _):
                    self.members.forget(session.handle)
                    self._serving.remove(session)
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
                    if self.members.reports:
                        self._progress.mark_changed(transition.group)
                    since_ms = self._decided_ms.pop(transition.group, now_ms)
                    for move in transition.moves:
                        if move.new:
                            self._granted_ms[transition.group, move.slot, move.term] = since_ms
                case Passed(tokens) if (
                    self.phase is LeaderPhase.COMMITTING and self.raft_term in tokens
                ):
                    self._node.proposer.log(f"this node leads, in raft term {self.raft_term}")
                    self._activate(state)
                    self._node.rollback.on_active(state, now_ms)
        while len(self._granted_ms) > REQUESTS_MAX:
            del self._granted_ms[next(iter(self._granted_ms))]
        if (
            self.phase > LeaderPhase.CATCHING_UP
            and state.rollback
            and state.rollback.index == state.applied
        ):
            self._node.proposer.log(f"{state.loss}: {state.rollback.outcome}")
            if self.planner:
                self._activate(state)  # A new planner, since the old timers no longer apply.
            else:
                self._node.former_waits.follow_all(state, self._node.leases.now_ms)
        if self.planner:
            self.planner.observe(self.view(state), events)

    # ---- one step ----

    def succession(self, state: State, session: Handle) -> Succession:
        routers = self.planner.router_reports if self.planner else None
        return self.members.succession(state, routers, self._node.leases, session)

    def view(self, state: State) -> LeaderView:
        return LeaderView(
            state=state,
            leases=self._node.leases,
            renewals=self._node.renewals,
            started_ms=self.planner.started_ms if self.planner else MonoMs(0),
            reports=self.members.reports,
            succession=lambda session: self.succession(state, session),
            probes=self.members.probes,
            owner_progress=self._progress.latest,
            reported=self.members.sequences,
            vacant_ms=self.planner.vacant_ms if self.planner else {},
            former_since_ms=self._node.former_waits.since_ms,
            noop_index=self._noop_index,
            opened_ms=self.members.opened_ms,
            wall_ms=self._node.clock.now_ms(),
            timeline=self._node.clock.timeline,
        )

    def propose_due(self, state: State, now_ms: int) -> None:
        """Proposes whatever is due. Heartbeats go first, so that no lease expires although its
        heartbeat has already arrived."""
        # Even before heartbeats, whose acknowledgement would let a member use a repeated term.
        if self.phase is not LeaderPhase.CATCHING_UP:
            self._node.rollback.propose_due(state)
        self.reads.check()
        # The configured groups may take several entries, and a read must not see only some.
        is_catching_up = self.phase is LeaderPhase.CATCHING_UP
        if self._barriers and not (is_catching_up and self._bootstrap.has_ready_group(state)):
            tokens, self._barriers = tuple(self._barriers), []
            self._node.proposer.propose(Barrier(tokens=tokens))
        if self.phase is not LeaderPhase.CATCHING_UP and (
            state.feature_level < FEATURE_LEVEL or not state.settings.cluster_uid
        ):
            self._node.levels.propose_due(state, now_ms)
        if now_ms >= self._serving.due_ms:
            self._batch_serving(state, now_ms)
        collecting = self.phase is LeaderPhase.COLLECTING
        if collecting and (not self._awaited or now_ms >= self._deadline_ms):
            self._propose_renewals(state, now_ms)
            self.phase = LeaderPhase.COMMITTING
        if self.phase is LeaderPhase.COMMITTING:
            barrier = Barrier(tokens=(self.raft_term,))
            self._barrier_retry.propose(self._node.proposer, barrier, now_ms)
        due = self._node.leases.due()
        self._has_expired = bool(due)
        expiring = self._node.check_expiries(state, due) if self.planner else set()
        if self._batch and (now_ms >= self._batch_due_ms or (expiring if self.planner else due)):
            self._propose_renewals(state, now_ms)
        if self.planner:
            self._propose_decisions(self.planner, state, now_ms, expiring)

    def _propose_decisions(
        self, planner: Planner, state: State, now_ms: int, expiring: set[Handle]
    ) -> None:
        """Proposes the queued requests and what the planner decides, such as a failover."""
        if self._bootstrap.has_ready_group(state):
            self._bootstrap.propose_due(state, now_ms, self._deadline_ms)
        if self._early_opens and now_ms >= self._node.rollback.opens_from_ms:
            self._requests.extend(self._early_opens)
            self._early_opens.clear()
        # A request or an expiry may end an owner's session: log its last progress first.
        if self._progress.pending and (self._requests or expiring):
            self._record_progress(state)
        self._checked_ms = self._node.leases.now_ms
        if not (self._requests or expiring or self._must_plan(planner, state)):
            return
        view = self.view(state)
        view.may_expire = expiring
        self._complete_requests(planner, view, now_ms)
        for decision in planner.plan(view):
            self._node.proposer.log(decision.message)
            self._record_decision(decision.command, now_ms)
            for part in _split_command(decision.command):
                self._node.proposer.propose(part)

    def _must_plan(self, planner: Planner, state: State) -> bool:
        due_ms = planner.next_due_ms()
        is_due = due_ms is not None and due_ms <= self._node.leases.now_ms
        return bool(is_due or state.quiet_ms)

    def _record_progress(self, state: State) -> None:
        if progress := self._progress.take(state, self.members.reports):
            self._node.proposer.propose(Renew(progress=progress))

    def _batch_serving(self, state: State, now_ms: int) -> None:
        for update in self._serving.take(state, now_ms, self._node.clock.now_ms()):
            if not self._batch:
                self._batch.since_ms = now_ms
            self._batch.serving.append(update)
            if bool(update.not_serving) != bool(state.sessions[update.handle].not_serving):
                self._batch.urgency.set()

    def _propose_renewals(self, state: State, now_ms: int) -> None:
        self._batch.urgency.on_sent(now_ms)
        self._node.proposed_ms = now_ms
        renew = replace(
            self._batch.command(), progress=self._progress.take(state, self.members.reports)
        )
        for part in _split_renewal(renew, self._node.clock.now_ms()):
            if not self._node.proposer.propose(part):
                return

    def _complete_requests(self, planner: Planner, view: LeaderView, now_ms: int) -> None:
        while self._requests:
            origin, request_id, data = self._requests.popleft()
            try:
                command = decode_command(data)
                if now_ms < self._node.rollback.opens_from_ms and isinstance(command, Open):
                    self._early_opens.append((origin, request_id, data))
                    continue
                if isinstance(command, NEED_SPACE):
                    self._check_space(view.state, request_id)
                if isinstance(command, Transfer) and not command.grants:
                    command = planner.complete(view, command)
                    self._record_decision(command, now_ms)
                elif isinstance(command, SetPause) and command.at_ms not in (0, view.wall_ms):
                    data = encode_command(_starting_at(command, view.wall_ms))
                elif isinstance(command, Open) and (terms := _ended_holds(view, command)):
                    data = encode_command(replace(command, holds_ended=terms))
                first, *rest = _split_command(command)
                self._node.engine.propose(
                    encode_command(first) if isinstance(first, Transfer) else data
                )
                for part in rest:
                    self._node.proposer.propose(part)
            except ValueError as error:
                invalid = InvalidArgument(f"the leader cannot decode this command: {error}")
                self._node.proposer.decline(origin, request_id, invalid)
            except CoordError as error:
                self._node.proposer.decline(origin, request_id, error)

    def _check_space(self, state: State, request_id: str) -> None:
        """A request that was applied before passes, so that its sender learns the outcome."""
        if self._node.engine.low_on_space and request_id not in state.requests:
            raise TooMuch(
                "the leader's disk is nearly full, and its last space is kept for leases and "
                "failovers: free space on the nodes that `coordctl status` names, then try again"
            )

    def _record_decision(self, command: Command, now_ms: int) -> None:
        if isinstance(command, Transfer):
            for reason in command.reasons:
                self._decided_ms[reason.group] = now_ms

    # ---- time ----

    @property
    def _batch_due_ms(self) -> int:
        if self.phase is LeaderPhase.CATCHING_UP:
            # No batching: members have already waited for the election.
            return self._batch.since_ms
        window = window_ms(self._node.leases.shortest_wait_ms())
        due_ms = self._batch.urgency.limit(self._batch.since_ms + window)
        # Busy nodes forward late, and each late batch would get an entry of its own.
        return max(due_ms, self._node.proposed_ms + 4 * window // 3) if self._node.busy else due_ms

    def is_idle(self, state: State) -> bool:
        """Whether `due_in_ms` covers all that is urgent. Otherwise `propose_due` waits for
        something without a deadline, or may have to repeat a proposal."""
        return self.phase is LeaderPhase.ACTIVE and not (state.quiet_ms or self._has_expired)

    def due_in_ms(self, now_ms: int) -> int | None:
        """Time until `propose_due` has work, without new input; None: it has none."""
        delays = [self._batch_due_ms - now_ms] if self._batch else []
        if self._serving.due_ms != inf:
            delays.append(int(max(now_ms, self._serving.due_ms)) - now_ms)
        if self.phase is LeaderPhase.COLLECTING:
            delays.append(self._deadline_ms - now_ms if self._awaited else 0)
        elif self.phase is LeaderPhase.CATCHING_UP and self._bootstrap.retry.due_ms is not None:
            delays.append(self._bootstrap.retry.due_ms - now_ms)
        elif self.phase is LeaderPhase.COMMITTING and self._barrier_retry.due_ms is not None:
            delays.append(self._barrier_retry.due_ms - now_ms)
        if self.planner is None:
            return max(0, min(delays)) if delays else None
        if self._requests or self._barriers or self.reads.new:
            return 0
        if self._early_opens:
            delays.append(self._node.rollback.opens_from_ms - now_ms)
        for due_ms in (
            self._node.leases.next_due_ms(self._checked_ms),
            self.planner.next_due_ms(),
        ):
            if due_ms is not None:
                delays.append(due_ms - self._node.leases.now_ms)
        return max(0, min(delays)) if delays else None


def _ended_holds(view: LeaderView, command: Open) -> tuple[Term, ...]:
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
