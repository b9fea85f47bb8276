"""What only a leader does: merge heartbeats, decide, propose.

Being elected is not enough to judge. A new leader asks all nodes for the heartbeats that its
predecessor may have lost, applies everything that was committed before it, commits those heartbeats
as well, and only then looks whose lease has run out. So a failure of coordinator nodes alone moves
no primary, and needs no second lease to be waited for either.
"""

from collections import deque
from collections.abc import Callable, Iterable, Sequence
from enum import IntEnum

from coord.core.commands import Barrier, Command, Found, RaiseLevel, Renew, Taken, Transfer
from coord.core.events import Ended, Event, GroupChanged, Moved, NodesChanged, Opened, Passed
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
from coord.core.nodes import FEATURE_LEVEL
from coord.core.planning.planner import Planner
from coord.core.planning.ranking import NO_REPORT, Probe, Report, why_unfit
from coord.core.planning.view import View
from coord.core.progress import OwnerProgress
from coord.core.state import Group, Settings, State
from coord.engine.port import Engine, Leadership
from coord.errors import CoordError, InvalidArgument, TooMuch
from coord.node.heartbeats import RenewalBatch, report_of, window_ms
from coord.node.pending import REQUESTS_MAX, not_leading
from coord.node.port import MemberFacts
from coord.store.v1 import peer_pb2
from coord.wire.commands import decode_command, encode_command

ASK_MS = 100
"""How long a new leader waits at most for the other nodes' heartbeats. Silence is an answer, too,
and a node that comes late sends them as soon as it knows who leads."""
REPEAT_MS = 500
"""What a new leader's work waits for is proposed again after so long: the first try came to nothing
if the disk was too full, or leadership was about to be handed over."""
EARLY_MAX = 1000
"""Batches of heartbeats kept while a new leader catches up: some seconds' worth of each node's."""
RENEW_MAX = 20_000
"""Heartbeats in one entry: 200 KB, well below the engine's limit of 1 MiB."""

Origin = NodeName | None
"""Which node asked; None: this one."""


class Phase(IntEnum):
    FOLLOWING = 0
    CATCHING_UP = 1
    """Elected; entries of earlier leaders may not be applied yet."""
    COLLECTING = 2
    """Waiting for the heartbeats that other nodes hold."""
    COMMITTING = 3
    """Those are proposed, not yet applied."""
    ACTIVE = 4


class Leader:
    """A leadership, from election to judgement. Idle on followers."""

    def __init__(
        self,
        engine: Engine,
        leases: LeaseClock,
        settings: Settings,
        groups: tuple[Group, ...],
        wall_ms: Callable[[], int],
    ) -> None:
        self.phase = Phase.FOLLOWING
        self.planner = Planner()
        self.reports: dict[Handle, Report] = {}
        self.fitness_changed = False
        """A member became fit or unfit; cleared by whoever informs the other nodes."""
        self._probes: dict[Handle, Probe] = {}
        self._progress = OwnerProgress()
        self._led_index = LogIndex(0)
        self.decisions: list[str] = []
        """What was decided, for the log."""
        self.declined: list[tuple[Origin, str, CoordError]] = []
        self.unknown_sessions: dict[Origin, list[SessionId]] = {}
        self.peer_levels: dict[NodeName, int] = {}
        """The feature level that each connected peer supports."""
        self._raise_level_ms = 0
        """No `RaiseLevel` is proposed before this time."""
        self._engine = engine
        self._leases = leases
        self._settings = settings
        self._groups = groups
        self._wall_ms = wall_ms
        self._raft_term = 0
        self._batch = RenewalBatch()
        self._early: deque[tuple[Origin, peer_pb2.Beats]] = deque(maxlen=EARLY_MAX)
        """Came before this leader's state could tell whom they are from."""
        self._requests: deque[tuple[Origin, str, bytes]] = deque()
        self._barriers: list[int] = []
        self._report_sequence: dict[Handle, int] = {}
        self._opened_ms: dict[Handle, MonoMs] = {}
        self._answered: set[NodeName] = set()
        self._silent: set[NodeName] = set()
        """Nodes that have not said yet which heartbeats they hold, among those that have answered
        this leader before: a connection alone proves no life."""
        self._deadline_ms = 0
        self._decided_ms: dict[GroupName, int] = {}
        self._granted_ms: dict[tuple[GroupName, SlotIndex, Term], int] = {}
        self._repeat_ms = 0
        """When to propose again what this leadership waits for; 0: it was not proposed yet."""
        self._looked_ms = MonoMs(0)
        """When leases were looked at last, on the lease clock."""

    # ---- leadership ----

    def update_phase(self, found: Leadership, state: State, now_ms: int) -> list[NodeName]:
        """Looks whether this node (still) leads, and how far it is. Returns the peers to be asked
        for the heartbeats that they hold."""
        if not found.leads:
            if self.phase is not Phase.FOLLOWING:
                self._step_down()
            return []
        if self.phase is Phase.FOLLOWING or found.raft_term != self._raft_term:
            self._step_down()
            self._raft_term = found.raft_term
            self.phase = Phase.CATCHING_UP
            self._answered = set()
            return [peer.name for peer in self._engine.status().peers if peer.connected]
        if self.phase is Phase.CATCHING_UP and state.applied >= found.noop_index > 0:
            if self._found_cluster(state, now_ms):
                return []
            self.phase = Phase.COLLECTING
            self._led_index = LogIndex(found.noop_index)
            self._deadline_ms = now_ms + ASK_MS
            while self._early:
                origin, beats = self._early.popleft()
                self.add_heartbeats(origin, beats, state, now_ms)
            self._silent = {
                peer.name
                for peer in self._engine.status().peers
                if peer.connected and peer.match_index >= found.noop_index
            } - self._answered
        return []

    def _step_down(self) -> None:
        """Everything a leadership knew is void; nodes send again what was not applied."""
        self.phase = Phase.FOLLOWING
        self._batch = RenewalBatch()
        for origin, request_id, _ in self._requests:
            self.declined.append((origin, request_id, not_leading()))
        self._early.clear()
        self._requests.clear()
        self._barriers.clear()
        self.reports.clear()
        self._probes.clear()
        self._progress = OwnerProgress()
        self._report_sequence.clear()
        self._opened_ms.clear()
        self._decided_ms.clear()
        self._granted_ms.clear()
        self._repeat_ms = 0

    def _found_cluster(self, state: State, now_ms: int) -> bool:
        """The first leader writes down what all must agree on. True: not applied yet."""
        new = [group for group in self._groups if group.name not in state.seeded]
        if state.settings.cluster_id and not new:
            return False
        at_ms = WallMs(self._wall_ms())
        self._insist(Found(settings=self._settings, groups=tuple(new), at_ms=at_ms), now_ms)
        return True

    # ---- inputs ----

    def try_add_heartbeats(self, beats: peer_pb2.Beats, now_ms: int) -> bool:
        """Takes heartbeats for the next entry. False: there is more to them; `merge` them."""
        if self.phase is not Phase.ACTIVE or beats.strange or beats.reports or beats.taken:
            return False
        self._batch.add(beats.handles, beats.sequences, now_ms - beats.waited_ms)
        return True

    def add_heartbeats(
        self, origin: Origin, beats: peer_pb2.Beats, state: State, now_ms: int
    ) -> None:
        """Heartbeats that a node gathered."""
        if self.phase is Phase.FOLLOWING:
            return  # They are sent again when a leader is known.
        # Whether these members still have their sessions is decided in the log.
        since_ms = now_ms - beats.waited_ms
        self._batch.add(beats.handles, beats.sequences, since_ms)
        if self.phase is Phase.CATCHING_UP:
            if beats.strange or beats.reports or beats.taken:
                beats.ClearField("handles")
                beats.ClearField("sequences")
                self._early.append((origin, beats))
            return
        for beat in beats.strange:
            handle = state.handles.get(SessionId(beat.session_id))
            if handle is not None:
                if beat.identity in ("", state.sessions[handle].identity):
                    self._batch.add((handle,), (beat.sequence,), since_ms)
            elif self.phase is Phase.ACTIVE:
                self.unknown_sessions.setdefault(origin, []).append(SessionId(beat.session_id))
        for reported in beats.reports:
            self._note_report(state, Handle(reported.handle), reported.report)
        for taken in beats.taken:
            self._note_taken(state, taken, now_ms)

    def _note_report(self, state: State, handle: Handle, message: peer_pb2.Report) -> None:
        session = state.sessions.get(handle)
        if session is None or self._report_sequence.get(handle, -1) > message.sequence:
            return
        self._report_sequence[session.handle] = message.sequence
        known, report = self.reports.get(handle), report_of(message)
        if known is None and report is NO_REPORT:
            return  # As it is taken to be, and as most are.
        self.reports[session.handle] = report
        group = state.groups[session.group]
        if bool(why_unfit(group, report)) != bool(why_unfit(group, known or NO_REPORT)):
            self.fitness_changed = True
            self.planner.touch(session.group)
        if known is None or known.health != report.health:
            self.planner.touch(session.group)
        if report.progress != (known or NO_REPORT).progress:
            self._progress.changed(session.group)
            if group.spec.max_lag:
                self.planner.progressed(session.group, self._leases.now_ms)

    def has_report(self, session: Handle) -> bool:
        """Whether this node has received one since it became leader."""
        return session in self._report_sequence

    def record_probe(self, state: State, session: Handle, probe: Probe) -> None:
        if self.phase is Phase.ACTIVE and session in state.sessions:
            self._probes[session] = probe

    def facts(self, session: Handle) -> MemberFacts | None:
        """What is known of a live session beyond the state; complete only on the leader."""
        silent_ms = self._leases.silent_ms(session)
        if silent_ms < 0:
            return None
        probe = self._probes.get(session)
        return MemberFacts(
            report=self.reports.get(session, NO_REPORT),
            silent_ms=silent_ms,
            lease_left_ms=self._leases.left_ms(session),
            probe=probe.detail if probe else "",
        )

    def _note_taken(self, state: State, taken: peer_pb2.TakenSlot, now_ms: int) -> None:
        session = state.sessions.get(Handle(taken.handle))
        if session is None:
            return
        slot, term = SlotIndex(taken.slot), Term(taken.term)
        since_ms = self._granted_ms.pop((session.group, slot, term), None)
        if since_ms is not None:
            if not self._batch:
                self._batch.since_ms = now_ms
            delay_ms = max(1, now_ms - since_ms)
            self._batch.taken.append(
                Taken(handle=session.handle, slot=slot, term=term, delay_ms=delay_ms)
            )

    def handle_held(self, peer: NodeName, held: peer_pb2.Held, state: State, now_ms: int) -> None:
        if held.round == self._raft_term:
            self._answered.add(peer)
            self._silent.discard(peer)
            self.add_heartbeats(peer, held.beats, state, now_ms)

    def add_request(self, origin: Origin, request_id: str, command: bytes) -> None:
        """A command to complete and propose."""
        if self.phase is Phase.FOLLOWING:
            self.declined.append((origin, request_id, not_leading()))
        elif len(self._requests) >= REQUESTS_MAX:
            full = TooMuch(f"{REQUESTS_MAX} requests wait for the leader; try again later")
            self.declined.append((origin, request_id, full))
        else:
            self._requests.append((origin, request_id, command))

    def add_barriers(self, tokens: Iterable[int]) -> None:
        if self.phase is not Phase.FOLLOWING:
            self._barriers.extend(tokens)

    def observe(self, state: State, events: list[Event], now_ms: int) -> None:
        """What was applied, as far as a leader cares."""
        for event in events:
            match event:
                case Opened(session) if group := state.groups.get(session.group):
                    if group.spec.start_grace_ms and self.phase is Phase.ACTIVE:
                        self._opened_ms[session.handle] = self._leases.now_ms
                case Ended(session, _, _):
                    self.reports.pop(session.handle, None)
                    self._probes.pop(session.handle, None)
                    self._report_sequence.pop(session.handle, None)
                    self._opened_ms.pop(session.handle, None)
                case GroupChanged(name) if name in self._progress.latest:
                    if name in state.groups:
                        self._progress.changed(name)
                    else:
                        del self._progress.latest[name]
                case NodesChanged():  # The feature level may have been raised.
                    for name in self._progress.latest:
                        self._progress.changed(name)
                case Moved(transition):
                    if self.reports:
                        self._progress.changed(transition.group)
                    since_ms = self._decided_ms.pop(transition.group, now_ms)
                    for move in transition.moves:
                        if move.new:
                            self._granted_ms[transition.group, move.slot, move.term] = since_ms
                case Passed(tokens) if self.phase is Phase.COMMITTING and self._raft_term in tokens:
                    self.phase = Phase.ACTIVE
                    self.decisions.append(f"this node leads, in raft term {self._raft_term}")
                    self.planner.start(self.view(state))
                case _:
                    pass
        while len(self._granted_ms) > REQUESTS_MAX:
            del self._granted_ms[next(iter(self._granted_ms))]
        if self.phase is Phase.ACTIVE:
            self.planner.observe(self.view(state), events)

    # ---- one step ----

    def view(self, state: State) -> View:
        return View(
            state=state,
            leases=self._leases,
            reports=self.reports,
            probes=self._probes,
            owner_progress=self._progress.latest,
            reported=self._report_sequence,
            vacant_ms=self.planner.vacant_ms,
            noop_index=self._led_index,
            opened_ms=self._opened_ms,
            wall_ms=WallMs(self._wall_ms()),
        )

    def propose_due(self, state: State, now_ms: int) -> None:
        """Proposes whatever is due. The heartbeats first: then nobody is judged over one that is
        here already."""
        if self.phase is Phase.FOLLOWING:
            return
        if self._barriers:
            tokens, self._barriers = tuple(self._barriers), []
            self._propose(Barrier(tokens=tokens))
        if self.phase is not Phase.CATCHING_UP and state.feature_level < FEATURE_LEVEL:
            self._raise_level(now_ms)
        asking = self.phase is Phase.COLLECTING
        if asking and (not self._silent or now_ms >= self._deadline_ms):
            self._renew(state)
            self.phase = Phase.COMMITTING
            self._repeat_ms = 0
        if self.phase is Phase.COMMITTING:
            self._insist(Barrier(tokens=(self._raft_term,)), now_ms)
        if self._batch and (now_ms >= self._batch_due_ms or self._leases.due()):
            self._renew(state)
        if self.phase is not Phase.ACTIVE:
            return
        # A request or an expiry may end an owner: its last progress must be in the log before.
        if self._progress.pending and (self._requests or self._leases.due()):
            self._record_progress(state)
        view = self.view(state)
        self._looked_ms = self._leases.now_ms
        self._complete_requests(view, now_ms)
        for decision in self.planner.plan(view):
            self.decisions.append(decision.message)
            self._note_decision(decision.command, now_ms)
            for part in _entries(decision.command):
                self._propose(part)

    def _raise_level(self, now_ms: int) -> None:
        """Enables this version's rules once all nodes, voting or not, are known to support them."""
        if now_ms >= self._raise_level_ms and all(
            self.peer_levels.get(peer.name, 0) >= FEATURE_LEVEL
            for peer in self._engine.status().peers
        ):
            self._raise_level_ms = now_ms + REPEAT_MS
            self._propose(RaiseLevel(level=FEATURE_LEVEL))

    def _record_progress(self, state: State) -> None:
        if progress := self._progress.take(state, self.reports):
            self._propose(Renew(progress=progress))

    def _renew(self, state: State) -> None:
        renew = self._batch.command()
        for start in range(0, max(1, len(renew.handles)), RENEW_MAX):
            end = start + RENEW_MAX
            taken = renew.taken if start == 0 else ()
            part = Renew(
                handles=renew.handles[start:end],
                sequences=renew.sequences[start:end],
                taken=taken,
                progress=self._progress.take(state, self.reports),
            )
            if part.handles or part.taken or part.progress:
                self._propose(part)

    def _complete_requests(self, view: View, now_ms: int) -> None:
        while self._requests:
            origin, request_id, data = self._requests.popleft()
            try:
                command = decode_command(data)
                if isinstance(command, Transfer) and not command.grants:
                    command = self.planner.complete(view, command)
                    self._note_decision(command, now_ms)
                first, *rest = _entries(command)
                self._engine.propose(encode_command(first) if isinstance(first, Transfer) else data)
                for part in rest:
                    self._propose(part)
            except ValueError as error:
                wrong = InvalidArgument(f"not a command that this cluster knows: {error}")
                self.declined.append((origin, request_id, wrong))
            except CoordError as error:
                self.declined.append((origin, request_id, error))

    def _note_decision(self, command: Command, now_ms: int) -> None:
        if isinstance(command, Transfer):
            for reason in command.reasons:
                self._decided_ms[reason.group] = now_ms

    def _insist(self, command: Command, now_ms: int) -> None:
        """For what a new leader cannot go on without."""
        if now_ms >= self._repeat_ms:
            self._repeat_ms = now_ms + REPEAT_MS
            self._propose(command)

    def _propose(self, command: Command) -> None:
        """For what is proposed again if it fails: decisions, heartbeats."""
        try:
            self._engine.propose(encode_command(command))
        except TooMuch as error:
            self.decisions.append(f"a {type(command).__name__} could not be proposed: {error}")

    # ---- time ----

    @property
    def _batch_due_ms(self) -> int:
        if self.phase is Phase.CATCHING_UP:
            return self._batch.since_ms  # Members have waited for a leader for long enough.
        return self._batch.since_ms + window_ms(self._leases.shortest_wait_ms())

    def due_in_ms(self, now_ms: int) -> int | None:
        """In how many ms `act` has something to do, if nothing comes in; None: not by itself."""
        found = [self._batch_due_ms - now_ms] if self._batch else []
        if self.phase is Phase.COLLECTING:
            found.append(self._deadline_ms - now_ms if self._silent else 0)
        elif self.phase is not Phase.ACTIVE and self._repeat_ms:
            found.append(self._repeat_ms - now_ms)
        if self.phase is not Phase.ACTIVE:
            return max(0, min(found)) if found else None
        if self._requests or self._barriers:
            return 0
        for due_ms in (
            self._leases.next_due_ms(self._looked_ms),
            self.planner.next_due_ms(),
        ):
            if due_ms is not None:
                found.append(due_ms - self._leases.now_ms)
        return max(0, min(found)) if found else None


def _entries(command: Command) -> Sequence[Command]:
    return split(command) if isinstance(command, Transfer) else [command]
