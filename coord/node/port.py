"""What servers (gRPC, HTTP) may ask of the node they belong to.

`coord.node.coordinator` implements it over the replica; tests of the servers use a fake. Everything
runs in one event loop: `state` may be read freely between two awaits, and never changed.
"""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from typing import Protocol

from coord.core.commands import Command
from coord.core.events import Event
from coord.core.ids import Handle, LogIndex, NodeName, SessionId, SlotIndex, Term
from coord.core.nodes import Roster
from coord.core.planning.ranking import Probe
from coord.core.planning.ranking import Report as Report
from coord.core.planning.view import View
from coord.core.state import Outcome, Session, State
from coord.engine.port import EngineStatus
from coord.store.v1 import peer_pb2


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberFacts:
    """What the leader knows of a live session beyond the replicated state. Times in ms."""

    report: Report = field(default_factory=Report)
    silent_ms: int = 0
    """Since its newest committed heartbeat reached this node."""
    lease_left_ms: int = 0
    """Until coord may give its slots away."""
    probe: str = ""
    """What was seen last at its address, if its group asks for that."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Header:
    """Facts for every response's ResponseHeader."""

    cluster_id: str
    node: NodeName
    applied_index: LogIndex
    raft_term: int
    leader: NodeName | None


class MemberStream(Protocol):
    """Where the node tells one client connection about its sessions.

    Called from the node's loop: must only queue, never block, never raise.
    """

    def opened(self, session: Session) -> None:
        """A session that this stream asked for has begun (at once, or when its predecessor
        ended)."""
        ...

    def acked(self, acks: Sequence[tuple[SessionId, int]]) -> None:
        """These heartbeats are committed."""
        ...

    def roles_changed(self, session: Session, index: LogIndex) -> None:
        """What the session owns, or (small groups) who owns the other slots, is new."""
        ...

    def release_requested(
        self, session: Session, slot: SlotIndex, term: Term, timeout_ms: int, reason: str
    ) -> None: ...

    def closed(self, session: SessionId, cause: str, reason: str) -> None:
        """The session has ended, as applied, or the leader never knew it. Also said when its
        renewals are refused (cause "refused")."""
        ...

    def drill_requested(
        self, session: Session, kind: str, duration_ms: int, drill_id: str
    ) -> None: ...

    def redirected(self, endpoints: Sequence[str]) -> None:
        """This node is leaving."""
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

    def header(self) -> Header: ...

    def status(self) -> EngineStatus: ...

    @property
    def leading(self) -> bool:
        """This node leads AND has applied all that was committed before: it may judge."""
        ...

    @property
    def draining(self) -> bool:
        """The node is about to stop: send new work elsewhere."""
        ...

    def nodes(self) -> Sequence[peer_pb2.NodeReport]:
        """What each node last said about itself, this one included. Silent ones are missing."""
        ...

    def compare_state(self) -> None:
        """Makes all nodes hash their state soon; the digests appear in `nodes`."""
        ...

    def nodes_silent_ms(self) -> dict[NodeName, int]:
        """For every node of the cluster: since when its last report came; -1: never heard."""
        ...

    def facts(self, session: Handle) -> MemberFacts | None:
        """Complete only on the leader."""
        ...

    def is_unfit(self, session: Handle) -> bool:
        """As a standby it should get no clients. Followers learn this within a second."""
        ...

    async def submit(self, command: Command, *, timeout_ms: int = 10_000) -> Outcome:
        """Gets a command applied, through the leader, and waits until THIS node has applied it.

        The command must carry a `request_id`; retries under way use the same one. Raises the
        Rejected that the state answers with, Unavailable if it certainly did not happen,
        OutcomeUnknown if it may be in a log.
        """
        ...

    async def read_barrier(self, *, timeout_ms: int = 5_000) -> None:
        """Returns once `state` has everything that was committed anywhere before this call.
        Raises Unavailable."""
        ...

    async def call_leader(self, method: str, request: bytes, *, actor: str = "") -> bytes:
        """Runs a public API method on the leader (see `serve_calls`) and returns its response.
        Raises the CoordError that it raised there; Unavailable if the call was not sent;
        OutcomeUnknown if the connection was lost afterwards."""
        ...

    def serve_calls(self, handler: Callable[[str, bytes, str], Awaitable[bytes]]) -> None:
        """Who answers other nodes' `call_leader(method, request, actor)`."""
        ...

    def attach(self, session: SessionId, stream: MemberStream, identity: str = "") -> None:
        """News of this session goes to this stream from now on (the latest wins).

        `identity`: for a session that this node does not know yet. Unless that identity opened it,
        its heartbeats do not count and the stream gets none of its news."""
        ...

    def detach(self, stream: MemberStream) -> None:
        """The connection is gone. No session ends by that."""
        ...

    def heartbeat(
        self,
        session: SessionId,
        sequence: int,
        report: Report,
        taken: Sequence[tuple[SlotIndex, Term]] = (),
    ) -> None:
        """A heartbeat. Its ack comes to the session's stream if and when it is committed. Raises
        TooMuch when too many wait for a leader; InvalidArgument or Unavailable if `taken` does not
        fit the session's group."""
        ...

    def subscribe(self, listener: Callable[[Sequence[Event]], None]) -> Callable[[], None]:
        """Calls `listener` with the events of each applied batch. Returns how to stop that."""
        ...

    def leader_view(self) -> View:
        """The planner's input: the state plus the leases and reports that only the leader has.

        Valid until the next await. Raises NotLeader unless this node is `leading`.
        """
        ...

    def record_probe(self, session: Handle, probe: Probe) -> None:
        """What was seen at a member's address: to be told, never acted on. Forgotten with the
        session, and by a node that does not lead."""
        ...

    def request_drill(self, session: Handle, kind: str, duration_ms: int, drill_id: str) -> bool:
        """Asks a member that agreed to it to crash or freeze. False: its stream is not at hand."""
        ...

    def transfer_leadership(self, to: NodeName | None) -> bool: ...
