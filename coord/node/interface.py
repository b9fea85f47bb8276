"""The interface through which the gRPC and HTTP servers use their node.

`coord.node.coordinator` implements it; the servers' tests use a fake. Everything runs in one event
loop: `state` is consistent between two awaits, and must not be modified.
"""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple, Protocol

from coord.api.v1 import types_pb2
from coord.core.commands import Command
from coord.core.events import Event
from coord.core.ids import Handle, LogIndex, NodeName, SessionId, SlotIndex, Term
from coord.core.nodes import Roster
from coord.core.planning.ranking import ProbeResult
from coord.core.planning.ranking import Report as Report
from coord.core.planning.router_reports import RouterReports
from coord.core.planning.view import LeaderView
from coord.core.state import Outcome, Session, State
from coord.engine.interface import EngineStatus, LogTail
from coord.node.apply_monitor import ApplyMonitor
from coord.node.cluster_clock import ClusterClock
from coord.node.receipts import Shown
from coord.store.v1 import peer_pb2


@dataclass(frozen=True, slots=True, kw_only=True)
class SessionFacts:
    """What the leader knows about a live session beyond the replicated state. Times in ms."""

    report: Report = field(default_factory=Report)
    silent_ms: int = 0
    """Time since its newest committed heartbeat reached this node."""
    lease_left_ms: int = 0
    """Time until its slots may be granted to another member."""
    probe: str = ""
    """The result of the last probe of its address, if its group has probes enabled."""
    diagnostics: types_pb2.Diagnostics | None = None
    """The latest that this leader has received. Must not be modified."""
    switchover_target: bool = False
    """A switchover has just been waiting for it to become promotable."""
    unusable: str = ""
    """`Succession.unusable`."""


class Header(NamedTuple):
    """The fields of every response's ResponseHeader."""

    cluster_id: str
    node: NodeName
    applied_index: LogIndex
    raft_term: int
    leader: NodeName | None


class MemberStream(Protocol):
    """Receives the events of the sessions on one client connection.

    Called from the node's loop: methods must only queue, and never block or raise.
    """

    def opened(self, session: Session) -> None:
        """A session requested on this stream has opened, at once or after its predecessor ended."""
        ...

    def acked(self, acks: Sequence[tuple[SessionId, int]]) -> None:
        """These heartbeats are committed."""
        ...

    def vouched(self, acks: Sequence[tuple[SessionId, int]]) -> None:
        """Reports heartbeats that a majority has vouched for. `acked` may repeat them."""
        ...

    def roles_changed(self, session: Session, index: LogIndex) -> None:
        """The session's slots changed or, in small groups, the owners of the other slots."""
        ...

    def release_requested(
        self, session: Session, slot: SlotIndex, term: Term, timeout_ms: int, reason: str
    ) -> None: ...

    def closed(self, session: SessionId, cause: str, reason: str) -> None:
        """The session has ended, or the leader does not know it. Also called, with cause "refused",
        when its renewals are refused."""
        ...

    def drill_requested(
        self, session: Session, kind: str, duration_ms: int, drill_id: str
    ) -> None: ...

    def redirected(self, endpoints: Sequence[str]) -> None:
        """This node is shutting down; the client should reconnect to one of `endpoints`."""
        ...


class Coordinator(Protocol):
    """One node of the cluster, as its servers see it."""

    @property
    def name(self) -> NodeName: ...

    @property
    def state(self) -> State:
        """What this node has applied. Read only."""
        ...

    @property
    def roster(self) -> Roster:
        """The cluster's nodes."""
        ...

    @property
    def cluster_clock(self) -> ClusterClock:
        """The time for commands and schedules. This node's own wall clock may be wrong."""
        ...

    @property
    def timeout_factor(self) -> float:
        """See `config.Timing.timeout_factor`."""
        ...

    def header(self) -> Header: ...

    def receipt(self) -> bytes:
        """For the latest change. It is the same object until the next one."""
        ...

    def status(self) -> EngineStatus: ...

    def log_tail(self) -> LogTail:
        """The entries of this node's log that `state` does not include."""
        ...

    @property
    def leading(self) -> bool:
        """This node is the leader and has applied everything committed in earlier terms."""
        ...

    @property
    def draining(self) -> bool:
        """The node is about to stop: send new work elsewhere."""
        ...

    def nodes(self) -> Sequence[peer_pb2.NodeReport]:
        """The latest report of each node, including this one. Nodes without one are omitted."""
        ...

    @property
    def waiting_for(self) -> tuple[NodeName, ...]:
        """At its first start: the nodes that must connect before this one takes part."""
        ...

    def waiting_nodes(self) -> Sequence[peer_pb2.NodeReport]:
        """The reports of connected nodes, and of this one, that wait at their first start."""
        ...

    @property
    def apply_monitor(self) -> ApplyMonitor:
        """As of the last `check_progress`."""
        ...

    def is_at_rest(self) -> bool:
        """Whether this node has a working leader, waits for no sync, and has applied all that it
        or any node's report knows to be committed. It costs far less than `status`."""
        ...

    def check_progress(self) -> None:
        """Must be called every `progress.CHECK_MS`."""
        ...

    def since_quorum_ms(self) -> int:
        """Time since this node last had a quorum, to within a second; -1: it has never had one."""
        ...

    def compare_state(self) -> None:
        """Makes all nodes hash their state soon; the digests appear in `nodes`."""
        ...

    def nodes_silent_ms(self) -> dict[NodeName, int]:
        """For every node of the cluster, the age of its last report; -1: none was received."""
        ...

    def facts(self, session: Handle) -> SessionFacts | None:
        """Complete only on the leader."""
        ...

    def is_unfit(self, session: Handle) -> bool:
        """Whether this standby should get no clients. Followers learn it within a second."""
        ...

    def is_unheard(self, session: Session) -> bool:
        """Whether this live session's lease ran out in an outage of the nodes, and it has sent no
        heartbeat since. Its member may be dead."""
        ...

    async def submit(self, command: Command, *, timeout_ms: int = 10_000) -> Outcome:
        """Sends a command to the leader and waits until this node has applied it.

        The command must have a `request_id`, which internal retries reuse. Raises the state
        machine's Rejected error, Unavailable if the command certainly was not applied, and
        OutcomeUnknown if it may be in a log.
        """
        ...

    def examine_receipt(self, shown: Shown) -> None:
        """Takes a client's receipt. If that proves a rollback, the cluster recovers from it."""
        ...

    async def read_barrier(self, *, timeout_ms: int = 5_000, commits: bool = False) -> None:
        """Returns once `state` has everything that was committed anywhere before this call.
        With `commits`, a majority has also written an entry since. Raises Unavailable."""
        ...

    async def call_leader(
        self, method: str, request: bytes, *, actor: str = "", timeout_ms: int = 0
    ) -> bytes:
        """Runs a public API method on the leader (see `serve_calls`) and returns its response.
        Raises the CoordError that it raised there; Unavailable if the call was not sent;
        OutcomeUnknown if the connection was lost afterwards."""
        ...

    def serve_calls(self, handler: Callable[[str, bytes, str, int], Awaitable[bytes]]) -> None:
        """Sets the handler for other nodes' `call_leader(method, request, actor, timeout_ms)`."""
        ...

    def attach(self, session: SessionId, stream: MemberStream, identity: str = "") -> None:
        """Routes the session's events to this stream, replacing any earlier stream.

        `identity` is for a session that this node does not know yet. Unless that identity opened
        the session, its heartbeats are ignored and the stream gets none of its events.
        """
        ...

    def detach(self, stream: MemberStream) -> None:
        """Removes a closed connection's stream. Its sessions stay alive."""
        ...

    def heartbeat(
        self,
        session: SessionId,
        sequence: int,
        report: Report,
        taken: Sequence[tuple[SlotIndex, Term]] = (),
        *,
        with_roles: bool = False,
    ) -> None:
        """Queues a heartbeat. The session's stream gets an ack when it is committed or vouched for.
        `with_roles`: the member gets this node's roles with the ack, and may rely on them.

        Raises TooMuch if too many are waiting for a leader, and InvalidArgument or Unavailable if
        `taken` does not fit the session's group.
        """
        ...

    def subscribe(self, listener: Callable[[Sequence[Event]], None]) -> Callable[[], None]:
        """Calls `listener` with the events of each step. Returns a function to unsubscribe."""
        ...

    def leader_view(self) -> LeaderView:
        """The planner's input: the state plus the leases and reports that only the leader has.

        Valid until the next await. Raises NotLeader unless this node is `leading`.
        """
        ...

    def record_probe(self, session: Handle, probe: ProbeResult) -> None:
        """Records a probe result, which is only displayed and never affects a decision. Ignored on
        followers, and dropped when the session ends."""
        ...

    def await_promotable(self, session: Handle) -> None:
        """On the leader: sets `SessionFacts.switchover_target` for the next few seconds."""
        ...

    @property
    def router_reports(self) -> RouterReports:
        """Raises NotLeader on other nodes."""
        ...

    def request_drill(self, session: Handle, kind: str, duration_ms: int, drill_id: str) -> bool:
        """Asks a drillable member to crash or freeze. False: the request could not be sent."""
        ...

    def transfer_leadership(self, to: NodeName | None) -> bool: ...
