"""An in-memory `Coordinator` with the real state machine and planner, for server tests.

It has no Raft and no real time: commands apply at once, and tests advance the clock.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from itertools import count
from typing import Any

from coord.core.commands import Barrier, Command, Open, PutGroup, Renew, Taken, Transfer
from coord.core.events import (
    Answered,
    Ended,
    Event,
    Opened,
    Refused,
    ReleaseAsked,
    Renewed,
    SlotsChanged,
)
from coord.core.fsm.machine import apply
from coord.core.ids import (
    GroupName,
    Handle,
    LogIndex,
    MemberId,
    NodeName,
    SessionId,
    SlotIndex,
    WallMs,
)
from coord.core.leases import LeaseClock
from coord.core.nodes import Roster, initial_roster
from coord.core.planning.former_waits import FormerWaits
from coord.core.planning.planner import Planner
from coord.core.planning.ranking import ProbeResult
from coord.core.planning.ranking import Report as MemberReport
from coord.core.planning.router_reports import RouterReports
from coord.core.planning.view import LeaderView
from coord.core.state import GroupSpec, Opening, Outcome, Session, Settings, State
from coord.engine.interface import EngineStatus, LogTail, PeerStatus, RaftRole
from coord.errors import NotLeader, TooMuch, Unavailable, error_from_name
from coord.node.apply_monitor import ApplyMonitor
from coord.node.cluster_clock import ClusterClock
from coord.node.heartbeats import TAKEN_MAX
from coord.node.interface import Header, MemberStream, Report, SessionFacts
from coord.node.taken import check_taken
from coord.store.v1 import peer_pb2


class Clock:
    """A clock that only tests advance."""

    def __init__(self) -> None:
        self.ms = 1_000_000

    def node_ms(self) -> int:
        return self.ms

    member_ms = node_ms

    def engine_s(self) -> float:
        return self.ms / 1000

    def wall_ms(self) -> int:
        return 1_700_000_000_000 + self.ms


class RandomSource:
    """Returns distinct tokens, in the same order in every run."""

    def __init__(self) -> None:
        self._count = count(1)

    def fraction(self) -> float:
        return 0.5

    def token(self, size: int) -> bytes:
        return next(self._count).to_bytes(size, "big")


class OneNode:
    """A single node that implements `Coordinator`."""

    def __init__(self, name: str = "n1") -> None:
        self.name = NodeName(name)
        self.clock = Clock()
        self.cluster_clock = ClusterClock(self.name, self.clock)
        self.cluster_clock.update([self.name])
        self.state = State(settings=Settings(cluster_id="c-1", cluster_name="test"))
        self.leading = True
        self.timeout_factor = 1
        self.draining = False
        self.apply_monitor = ApplyMonitor()
        self.quorum = True
        self.waiting_for: tuple[NodeName, ...] = ()
        self.leader: OneNode | None = self
        self.heartbeats_max = 1 << 30
        self.heartbeats_refused = 0
        self.heartbeats_received = 0
        self.read_barriers = 0
        self.reports: list[peer_pb2.NodeReport] = [
            peer_pb2.NodeReport(node=name, role="leader", api="127.0.0.1:7101"),
            peer_pb2.NodeReport(node="n2", role="follower", api="127.0.0.1:7102"),
            peer_pb2.NodeReport(node="n3", role="follower", api="127.0.0.1:7103"),
        ]
        self.silent: dict[NodeName, int] = {NodeName(f"n{i}"): 100 for i in (1, 2, 3)}
        self.disconnected: set[NodeName] = set()
        """Nodes to which this one has no connection."""
        self.streams: dict[SessionId, MemberStream] = {}
        self.member_reports: dict[Handle, MemberReport] = {}
        self.probes: dict[Handle, ProbeResult] = {}
        self.switchover_targets: set[Handle] = set()
        self.leases = LeaseClock(self.clock.ms)
        self.planner = Planner(self.state, self.leases.now_ms, FormerWaits())
        self.planner.router_reports.complete_at_ms = 0  # It had no predecessor.
        self.listeners: list[Callable[[Sequence[Event]], None]] = []
        self.handler: Callable[[str, bytes, str], Awaitable[bytes]] | None = None
        self._batch: dict[SessionId, tuple[int, Sequence[tuple[int, int]]]] = {}

    # ---- controls for tests ----

    def create(self, name: str, **spec: Any) -> None:
        self.apply(PutGroup(request_id="", name=GroupName(name), spec=GroupSpec(**spec)))

    def pass_ms(self, ms: int) -> None:
        """Advances time in steps small enough that the lease clock sees no stall."""
        while ms > 0:
            self.clock.ms += min(ms, 100)
            ms -= 100
            self.leases.read(self.clock.ms)
            self._plan()

    def apply(self, command: Command) -> list[Event]:
        """Applies one command, then the planner's resulting commands."""
        events = self._apply(command)
        self._plan()
        return events

    # ---- applying commands ----

    def log_tail(self) -> LogTail:
        return LogTail((), 1)

    def view(self) -> LeaderView:
        return LeaderView(
            state=self.state,
            leases=self.leases,
            reports=self.member_reports,
            probes=self.probes,
            former_since_ms=self.planner.former_waits.since_ms,
            wall_ms=WallMs(self.clock.wall_ms()),
        )

    def restart_planner(self) -> None:
        """As when this node is elected again."""
        self.planner = Planner(self.state, self.leases.now_ms, self.planner.former_waits)

    def _plan(self) -> None:
        for _ in range(20):
            decisions = self.planner.plan(self.view())
            if not decisions:
                return
            for decision in decisions:
                self._apply(decision.command)

    def _apply(self, command: Command) -> list[Event]:
        index = LogIndex(self.state.applied + 1)
        events = apply(self.state, index, command)
        for event in events:
            self._dispatch_event(event, index)
        self.planner.observe(self.view(), events)
        for listener in list(self.listeners):
            listener(events)
        return events

    def _dispatch_event(self, event: Event, index: LogIndex) -> None:
        sessions = self.state.sessions
        match event:
            case Opened(session):
                ttl_ms, now_ms = session.ttl_ms, self.leases.now_ms
                self.leases.opened(session.handle, index, now_ms, ttl_ms, session.drift_ppm)
                if stream := self.streams.get(session.id):
                    stream.opened(session)
            case Renewed(_, handles, sequences, not_renewed):
                self.leases.renewed(handles, index, self.leases.now_ms)
                for handle, sequence in zip(handles, sequences, strict=True):
                    session_id = sessions[Handle(handle)].id
                    if stream := self.streams.get(session_id):
                        stream.acked([(session_id, sequence)])
                for handle in not_renewed:
                    refused = sessions[Handle(handle)]
                    self.streams[refused.id].closed(refused.id, "refused", refused.refused)
            case Ended(session, cause, reason):
                self.leases.ended(session.handle)
                if stream := self.streams.pop(session.id, None):
                    stream.closed(session.id, cause.name.lower(), reason)
            case Refused(session):
                if stream := self.streams.get(session.id):
                    stream.closed(session.id, "refused", session.refused)
            case ReleaseAsked(owner, _, slot, term, reason, timeout_ms):
                session = sessions[owner]
                if stream := self.streams.get(session.id):
                    stream.release_requested(session, slot, term, timeout_ms, reason)
            case SlotsChanged(name, _):
                for session in sessions.values():
                    if session.group == name and (stream := self.streams.get(session.id)):
                        stream.roles_changed(session, index)
            case _:
                pass

    # ---- Coordinator ----

    def header(self) -> Header:
        return Header(
            cluster_id=self.state.settings.cluster_id,
            node=self.name,
            applied_index=self.state.applied,
            raft_term=1,
            leader=self.leader.name if self.leader else None,
        )

    def receipt(self) -> bytes:
        return b""

    def status(self) -> EngineStatus:
        applied = self.state.applied
        return EngineStatus(
            role=RaftRole.LEADER if self.leading else RaftRole.FOLLOWER,
            leader=self.leader.name if self.leader else None,
            raft_term=1,
            last_index=applied,
            commit_index=applied,
            first_index=LogIndex(1),
            quorum=self.quorum,
            peers=tuple(
                PeerStatus(peer, peer not in self.disconnected)
                for peer in self.silent
                if peer != self.name
            ),
        )

    @property
    def roster(self) -> Roster:
        return self.state.roster if self.state.roster.epoch else initial_roster([self.name])

    def nodes(self) -> Sequence[peer_pb2.NodeReport]:
        return self.reports

    def nodes_silent_ms(self) -> dict[NodeName, int]:
        return self.silent

    def waiting_nodes(self) -> Sequence[peer_pb2.NodeReport]:
        return []

    def is_at_rest(self) -> bool:
        return False

    def check_progress(self) -> None:
        """Tests set `progress` themselves."""

    def since_quorum_ms(self) -> int:
        return 12_000

    def compare_state(self) -> None:
        """There is no other node to compare with."""

    def is_unfit(self, session: Handle) -> bool:
        return False

    def is_unheard(self, session: Session) -> bool:
        return False

    def facts(self, session: Handle) -> SessionFacts | None:
        if not self.leading:
            return None
        report = self.member_reports.get(session, MemberReport())
        return SessionFacts(
            report=Report(health=report.health, detail=report.detail, progress=report.progress),
            silent_ms=self.leases.silent_ms(session),
            lease_left_ms=self.leases.left_ms(session),
            probe=self.probes[session].detail if session in self.probes else "",
        )

    def await_promotable(self, session: Handle) -> None:
        self.switchover_targets.add(session)

    def record_probe(self, session: Handle, probe: ProbeResult) -> None:
        self.probes[session] = probe

    async def submit(self, command: Command, *, timeout_ms: int = 10_000) -> Outcome:
        await asyncio.sleep(0)
        if not self.quorum:
            raise Unavailable("no majority of nodes answers", leader="")
        if isinstance(command, Transfer):
            command = self.planner.complete(self.view(), command)
        assert getattr(command, "request_id", "")
        events = self.apply(command)
        [outcome] = [e.outcome for e in events if isinstance(e, Answered)]
        if outcome.error:
            raise error_from_name(outcome.error, outcome.message)
        return outcome

    async def read_barrier(self, *, timeout_ms: int = 5_000, commits: bool = False) -> None:
        self.read_barriers += 1
        if not self.quorum:
            raise Unavailable("no majority of nodes answers", leader="")
        self.apply(Barrier())

    async def call_leader(
        self, method: str, request: bytes, *, actor: str = "", timeout_ms: int = 0
    ) -> bytes:
        leader = self if self.leading else self.leader
        if leader is None or leader.handler is None:
            raise Unavailable("there is no leader", leader="")
        return await leader.handler(method, request, actor, timeout_ms)

    def serve_calls(self, handler: Callable[[str, bytes, str, int], Awaitable[bytes]]) -> None:
        self.handler = handler

    def attach(self, session: SessionId, stream: MemberStream, identity: str = "") -> None:
        self.streams[session] = stream

    def detach(self, stream: MemberStream) -> None:
        self.streams = {
            s: existing for s, existing in self.streams.items() if existing is not stream
        }

    def heartbeat(
        self,
        session: SessionId,
        sequence: int,
        report: Report,
        taken: Sequence[Any] = (),
        **_: bool,
    ) -> None:
        """Heartbeats within one iteration of the event loop are batched into one log entry."""
        if len(self._batch) >= self.heartbeats_max:
            self.heartbeats_refused += 1
            raise TooMuch("too many heartbeats wait for a leader")
        if taken:
            taken = check_taken(self.state, session, taken, TAKEN_MAX)
        self.heartbeats_received += 1
        handle = self.state.handles.get(session)
        if handle is not None:
            self.member_reports[handle] = MemberReport(
                health=report.health, detail=report.detail, progress=report.progress
            )
        if not self._batch:
            asyncio.get_running_loop().call_soon(self._renew)
        if sequence >= self._batch.get(session, (0, ()))[0]:
            self._batch[session] = (sequence, taken)

    def _renew(self) -> None:
        batch, self._batch = self._batch, {}
        if not self.quorum:
            return
        handles = self.state.handles
        existing = {handles[session]: beat for session, beat in batch.items() if session in handles}
        for session in batch:
            if session not in handles and (stream := self.streams.pop(session, None)):
                stream.closed(session, "unknown", "no such session")
        taken = [
            Taken(handle=handle, slot=SlotIndex(slot), term=term, delay_ms=7)  # type: ignore[arg-type]
            for handle, (_, terms) in existing.items()
            for slot, term in terms
        ]
        sequences = tuple(sequence for sequence, _ in existing.values())
        self.apply(Renew(handles=tuple(existing), sequences=sequences, taken=tuple(taken)))

    def subscribe(self, listener: Callable[[Sequence[Event]], None]) -> Callable[[], None]:
        self.listeners.append(listener)
        return lambda: self.listeners.remove(listener)

    def leader_view(self) -> LeaderView:
        if not self.leading:
            raise NotLeader(f"node {self.name} is not the leader")
        return self.view()

    @property
    def router_reports(self) -> RouterReports:
        return self.planner.router_reports

    def request_drill(self, session: Handle, kind: str, duration_ms: int, drill_id: str) -> bool:
        existing = self.state.sessions[session]
        stream = self.streams.get(existing.id)
        if stream is not None:
            stream.drill_requested(existing, kind, duration_ms, drill_id)
        return stream is not None

    def transfer_leadership(self, to: NodeName | None) -> bool:
        return to != NodeName("n3")


def join(node: Any, name: str, **fields: Any) -> None:
    opening = Opening(
        id=SessionId(f"{name}{node.state.applied}".encode().ljust(16)),
        group=GroupName("g"),
        member=MemberId(name),
        **fields,
    )
    node.apply(Open(request_id="", opening=opening, at_ms=node.clock.wall_ms()))
