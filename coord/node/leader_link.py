"""Carries a node's heartbeats, requests and barriers to the leader, and its declines back."""

from collections.abc import Callable

from coord.core.ids import Handle, NodeName, SessionId
from coord.core.state import State
from coord.errors import CoordError
from coord.node.batch_window import BatchWindow
from coord.node.heartbeats import HeartbeatBuffer
from coord.node.leader.proposer import LeaderOutput
from coord.node.leader.role import Leader
from coord.node.pending import PendingRequests
from coord.node.receipts import REQUEST_ID, RESEND_MS, Receipts
from coord.store.v1 import peer_pb2

MIN_RESEND_MS = 10
"""The minimum delay of a step that only sends pending requests."""


class LeaderLink:
    """The leader may be this node. The replica fills the buffers, and removes what is applied."""

    def __init__(
        self,
        name: NodeName,
        leader: Leader,
        receipts: Receipts,
        heartbeats: HeartbeatBuffer,
        pending: PendingRequests,
        now_ms: Callable[[], int],
    ) -> None:
        self._name = name
        self._leader = leader
        self._leases = leader.context.leases
        self._receipts = receipts
        self._heartbeats = heartbeats
        self._pending = pending
        self._now_ms = now_ms
        self.batch_window = BatchWindow()
        """The time during which concurrent requests are collected."""
        self.leader_name: NodeName | None = None
        """The leader as of the last step. At a change, the buffered heartbeats are sent again."""
        self._waiting_since_ms: dict[Handle, int] = {}
        """While `leader_name` is None: since when each buffered heartbeat waits. Else empty."""
        self.outbox: list[tuple[NodeName, peer_pb2.Envelope]] = []
        """Messages for peers. This and the next two fields go into the step's `Effects`."""
        self.failed: list[tuple[str, CoordError]] = []
        """The requests that certainly changed nothing, by ID."""
        self.unknown_sessions: list[SessionId] = []
        """The sessions of this node's streams that the leader does not know."""

    def give_up(self, request_id: str, cause: str = "") -> CoordError:
        """Stops sending a request that timed out. Returns the error for its caller."""
        # A decline that the replica has not delivered yet must not become the answer to a retry.
        self.failed = [failed for failed in self.failed if failed[0] != request_id]
        return self._pending.give_up(request_id, self._name, cause)

    def on_heartbeat(self, handle: Handle) -> None:
        if self.leader_name is None:
            self._waiting_since_ms[handle] = self._now_ms()

    def follow(self, state: State, leader: NodeName | None, now_ms: int) -> None:
        if leader != self.leader_name:
            self.leader_name = leader
            self._drop_outdated_heartbeats(state, now_ms)
            self.requeue_heartbeats(state, now_ms)
            self._waiting_since_ms = dict.fromkeys(
                () if leader else self._heartbeats.pending, now_ms
            )

    def _drop_outdated_heartbeats(self, state: State, now_ms: int) -> None:
        """Drops those that have waited for a leader for a whole lease. A member counts from when it
        sent one, so it could not use the acknowledgement, and a dead one would seem alive for
        another lease. Their reports are still sent."""
        for handle, since_ms in self._waiting_since_ms.items():
            session = state.sessions.get(handle)
            if session is not None and now_ms - since_ms > session.ttl_ms:
                self._heartbeats.pending.pop(handle, None)

    def requeue_heartbeats(self, state: State, now_ms: int) -> None:
        """Buffers again what an earlier leader may have lost, unless newer heartbeats are due."""
        max_age_ms = (self._leases.shortest_wait_ms() or 3000) // 3
        self._heartbeats.requeue(now_ms, max_age_ms, state.renewed)

    def on_declined(self, request_id: str, error: CoordError) -> None:
        if answer := self._pending.on_declined(request_id, error, self._now_ms()):
            self.failed.append((request_id, answer))

    def forward(self, state: State, now_ms: int) -> None:
        """Sends heartbeats, requests and barriers to the leader, which may be this node."""
        leader = self.leader_name
        if leader is None:
            return
        local = leader == self._name
        if self._receipts.unmatched and (receipt := self._receipts.due(state, now_ms)):
            self._forward_request(leader, REQUEST_ID, receipt)
        if self._receipts.unmatched and (token := self._receipts.barrier_due(state)):
            self._pending.add_barrier(token)
        if self._heartbeats.waiting and (local or now_ms >= self._heartbeats.due_ms(self._leases)):
            self.forward_heartbeats(state, leader, self._heartbeats.take(now_ms), now_ms)
        if not self.batch_window.is_open:
            for request_id, command in self._pending.requests_due(leader, now_ms):
                self._forward_request(leader, request_id, command)
        tokens = self._pending.barriers_due(leader, now_ms)
        if tokens and local:
            self._leader.add_barriers(None, tokens)
        elif tokens:
            self.send(leader, peer_pb2.NodeMessage(forward=peer_pb2.Forward(barriers=tokens)))

    def forward_heartbeats(
        self, state: State, leader: NodeName, beats: peer_pb2.Beats, now_ms: int
    ) -> None:
        if leader == self._name:
            self._leader.add_heartbeats(None, beats, state, now_ms)
        else:
            self.send(leader, peer_pb2.NodeMessage(beats=beats))

    def _forward_request(self, leader: NodeName, request_id: str, command: bytes) -> None:
        if leader == self._name:
            self._leader.add_request(None, request_id, command)
        else:
            forward = peer_pb2.Forward(request_id=request_id, command=command)
            self.send(leader, peer_pb2.NodeMessage(forward=forward))

    def send(self, peer: NodeName, message: peer_pb2.NodeMessage) -> None:
        self.outbox.append((peer, peer_pb2.Envelope(node_message=message)))

    def send_declines(self, output: LeaderOutput) -> None:
        """Returns declined requests and unknown sessions to the nodes that sent them."""
        for origin, request_id, error in output.declined:
            if origin is None:
                self.on_declined(request_id, error)
            else:
                refusal = peer_pb2.Declined(
                    request_id=request_id, error=type(error).__name__, message=error.message
                )
                self.send(origin, peer_pb2.NodeMessage(declined=refusal))
        for origin, sessions in output.unknown_sessions.items():
            if origin is None:
                self.unknown_sessions += sessions
            else:
                unknown = peer_pb2.UnknownSessions(session_ids=sessions)
                self.send(origin, peer_pb2.NodeMessage(unknown_sessions=unknown))

    def delays_ms(self, now_ms: int) -> list[int]:
        """The times until `forward` has something to send."""
        delays: list[int] = []
        if self.leader_name is not None:
            if self._heartbeats.waiting:
                local = self.leader_name == self._name
                delays.append(self._heartbeats.due_ms(self._leases, local=local) - now_ms)
            if self._receipts.unmatched:
                delays.append(RESEND_MS)
            if self._pending:
                delays.append(max(MIN_RESEND_MS, self._pending.due_in_ms(self.leader_name, now_ms)))
        if self.batch_window.due_ms is not None:
            delays.append(self.batch_window.due_ms - now_ms)
        return delays
