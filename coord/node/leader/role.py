"""Begins and ends this node's leaderships, and passes the node's input to the current one."""

from collections.abc import Callable, Mapping, Sequence

from coord.core.events import (
    Event,
    FailsafeChanged,
)
from coord.core.ids import (
    Handle,
    NodeName,
)
from coord.core.leases import LeaseClock
from coord.core.planning.ranking import ProbeResult, Report
from coord.core.planning.router_reports import RouterReports
from coord.core.planning.view import LeaderView
from coord.core.state import Group, Settings, State
from coord.core.vouching import Expiry
from coord.engine.interface import Engine, LeaderStatus
from coord.node.cluster_clock import ClusterClock
from coord.node.interface import SessionFacts
from coord.node.leader.bootstrap import ClusterBootstrap, LevelRaiser
from coord.node.leader.leadership import LeaderContext, LeaderPhase, Leadership
from coord.node.leader.member_reports import MemberReports
from coord.node.leader.proposer import LeaderOutput, Origin, Proposer
from coord.node.leader.reads import Reads
from coord.node.leader.rollback_check import RollbackCheck
from coord.node.pending import not_leader
from coord.store.v1 import peer_pb2

_NO_MEMBER_REPORTS = MemberReports()
"""What a follower knows. It is only read."""


class Leader:
    """Every node has one, for as long as it runs.

    An API call or a probe can outlast the leadership in which it began. The rest of the node
    therefore holds only this object, whose methods say what happens on a follower. The methods that
    only pass input on are described in `Leadership`.
    """

    def __init__(
        self,
        engine: Engine,
        leases: LeaseClock,
        settings: Settings,
        groups: tuple[Group, ...],
        clock: ClusterClock,
        check_expiries: Callable[[State, Sequence[Expiry]], set[Handle]],
        cluster_uid: str = "",
        receipt_key: bytes = b"",
        timeout_factor: float = 1,
    ) -> None:
        """`cluster_uid` and `receipt_key` are random, and proposed if the cluster has none."""
        proposer = Proposer(engine)
        self.context = LeaderContext(
            engine=engine,
            leases=leases,
            clock=clock,
            proposer=proposer,
            levels=LevelRaiser(engine, proposer, cluster_uid, receipt_key),
            rollback=RollbackCheck(proposer, clock, receipt_key),
            timeout_factor=timeout_factor,
            check_expiries=check_expiries,
        )
        """All state that outlives a leadership."""
        self._leadership: Leadership | None = None
        """None on a follower. Only `update_phase` sets it, so it lags the engine by up to a step.
        That is harmless, because a deposed leader can commit nothing."""
        self._settings = settings
        self._groups = groups
        """The settings and groups of this node's `cluster.toml`, for `ClusterBootstrap`."""

    # ---- leadership ----

    @property
    def phase(self) -> LeaderPhase:
        return self._leadership.phase if self._leadership else LeaderPhase.FOLLOWING

    def update_phase(self, status: LeaderStatus, state: State, now_ms: int) -> list[NodeName]:
        """Follows changes of Raft leadership and advances the phase. Returns the peers to ask for
        their buffered heartbeats."""
        node = self.context
        if not status.is_leader:
            if status.leader is not None:
                node.rollback.on_other_leader()
            self._step_down()
            return []
        if self._leadership and self._leadership.raft_term == status.raft_term:
            self._leadership.check_caught_up(status.noop_index, state, now_ms)
            return []
        self._step_down()
        bootstrap = ClusterBootstrap(
            self._settings, self._groups, node.clock, node.proposer, node.levels
        )
        self._leadership = Leadership(node, bootstrap, status.raft_term, now_ms)
        return [peer.name for peer in node.engine.status().peers if peer.connected]

    def _step_down(self) -> None:
        if self._leadership:
            self._leadership.decline_requests()
            self._leadership = None

    # ---- inputs: a follower drops them, and their senders repeat them to the next leader ----

    def try_add_heartbeats(self, heartbeats: peer_pb2.Beats, now_ms: int) -> bool:
        leadership = self._leadership
        return leadership is not None and leadership.try_add_heartbeats(heartbeats, now_ms)

    def add_heartbeats(
        self, origin: Origin, heartbeats: peer_pb2.Beats, state: State, now_ms: int
    ) -> None:
        if self._leadership:
            self._leadership.add_heartbeats(origin, heartbeats, state, now_ms)

    def handle_held(self, peer: NodeName, held: peer_pb2.Held, state: State, now_ms: int) -> None:
        if self._leadership:
            self._leadership.handle_held(peer, held, state, now_ms)

    def add_request(self, origin: Origin, request_id: str, command: bytes) -> None:
        if self._leadership:
            self._leadership.add_request(origin, request_id, command)
        else:
            self.context.proposer.decline(origin, request_id, not_leader())

    def add_barriers(self, origin: Origin, tokens: Sequence[int]) -> None:
        if self._leadership:
            self._leadership.add_barriers(origin, tokens)

    @property
    def reads(self) -> Reads | None:
        return self._leadership.reads if self._leadership else None

    def record_probe(self, state: State, session: Handle, probe: ProbeResult) -> None:
        if self._leadership and self.phase is LeaderPhase.ACTIVE and session in state.sessions:
            self._leadership.members.probes[session] = probe

    def await_promotable(self, session: Handle) -> None:
        if self._leadership:
            self._leadership.members.await_promotable(session, self.context.leases.now_ms)

    # ---- one step ----

    def propose_due(self, state: State, now_ms: int) -> None:
        if self._leadership:
            self._leadership.propose_due(state, now_ms)

    def observe(self, state: State, events: list[Event], now_ms: int) -> None:
        if self.phase is not LeaderPhase.ACTIVE:
            for event in events:
                match event:
                    case FailsafeChanged(name):
                        self.context.former_waits.follow(state, name, self.context.leases.now_ms)
        if self._leadership:
            self._leadership.observe(state, events, now_ms)

    def take_output(self) -> LeaderOutput:
        """Everything since the previous call."""
        return self.context.proposer.take_output()

    def is_idle(self, state: State) -> bool:
        return self._leadership is None or self._leadership.is_idle(state)

    def due_in_ms(self, now_ms: int) -> int | None:
        return self._leadership.due_in_ms(now_ms) if self._leadership else None

    # ---- queries: after an `await`, ask again, because the leadership may have ended ----

    @property
    def _members(self) -> MemberReports:
        return self._leadership.members if self._leadership else _NO_MEMBER_REPORTS

    @property
    def reports(self) -> Mapping[Handle, Report]:
        return self._members.reports

    def has_report(self, session: Handle) -> bool:
        """Whether this node has received a report of the session since it became leader."""
        return session in self._members.sequences

    def facts(self, session: Handle) -> SessionFacts | None:
        """A live session's report and lease times; complete only on the leader."""
        return self._members.facts(session, self.context.leases)

    def why_unusable(self, state: State, handle: Handle) -> str:
        """`Succession.unusable`; empty on a follower."""
        session = state.sessions.get(handle)
        if self._leadership is None or session is None or not state.groups[session.group].data:
            return ""
        return self._leadership.succession(state, handle).unusable

    def view(self, state: State) -> LeaderView:
        """Raises NotLeader on a follower."""
        if self._leadership is None:
            raise not_leader()
        return self._leadership.view(state)

    @property
    def router_reports(self) -> RouterReports:
        """Raises NotLeader unless the leader is active."""
        if self._leadership is None or self._leadership.planner is None:
            raise not_leader()
        return self._leadership.planner.router_reports
