"""Replaces gRPC below the real client: a session stream over the simulated network."""

import asyncio
import json
from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Protocol

from coord.api.v1 import member_pb2, types_pb2
from coord.client.failsafe.addresses import FailsafeAddresses
from coord.client.transport import failsafe_links as links
from coord.client.transport.binding import Answer, identity_in
from coord.client.transport.directory import NodeDirectory
from coord.client.transport.hedging import Unanswered
from coord.client.transport.stream import OnEnd, OnMessage, SessionStream, StreamFactory
from coord.client.transport.survey import TIMEOUT_S
from coord.core.ids import SessionId
from coord.errors import Unavailable
from coord.node.apply_monitor import CHECK_MS, ISOLATED_CHECKS, LATE_CHECKS
from coord.node.receipts import Shown
from coord.wire import identity
from tools.sim.cluster.links import LinksOwner, SimLinks
from tools.sim.cluster.node import SimNode
from tools.sim.cluster.session_handler import SessionHandler
from tools.sim.env.clock import MS, MachineClock
from tools.sim.env.kernel import TOKEN, SimKernel, current

RETRANSMIT_MS = 200
"""Doubles with each try, as in TCP."""
RETRANSMITS = 4
"""Then the connection fails: after about six seconds, as with the client's keepalive."""


class StreamOwner(LinksOwner, Protocol):
    """What a stream needs from the simulated member that opens it."""

    clock: MachineClock
    time_scale: float
    knows_failsafe: bool
    takes_locks: bool
    kernel: SimKernel
    misrouted: dict[str, SimNode]

    def check_ack(self, session: SessionId, sequence: int) -> None: ...


class SimNodes(StreamFactory):
    makes_calls = False

    def __init__(
        self, member: StreamOwner, nodes: Sequence[SimNode], directory: NodeDirectory
    ) -> None:
        self._member = member
        self.unanswered = Unanswered()
        self._by_name: dict[str, SimNode] = {node.name: node for node in nodes}
        super().__init__(
            list(self._by_name),
            tls=None,
            token=None,
            clock=member.clock,
            rng=member.rng,
            discover=directory,
        )

    def stream(self, endpoint: str, on_message: OnMessage, on_end: OnEnd) -> SessionStream:
        return SimStream(self, self._member, endpoint, self._route(endpoint), on_message, on_end)

    def _route(self, endpoint: str) -> SimNode:
        """A member that has never reached its cluster cannot tell it from another."""
        stored = json.loads(self._member.kernel.files.get(TOKEN) or "{}").get("cluster")
        knows_cluster = self.cluster.identity.uid or (stored and stored["uid"])
        return (knows_cluster and self._member.misrouted.get(endpoint)) or self._by_name[endpoint]

    async def _ask(self, endpoint: str) -> Answer:
        node, member = self._route(endpoint), self._member
        paths = ((member.host, node.name), (node.name, member.host))
        reachable = all(member.network.reachable(*path) for path in paths)
        if reachable and node.running:
            header = header_of(node)
            return Answer(identity_in(header), has_leader=bool(header.leader))
        if node.alive or not reachable:
            await asyncio.sleep(TIMEOUT_S * member.time_scale)
        raise Unavailable(f"{endpoint} does not answer")

    def failsafe_links(
        self, group: str, member: str, addresses: FailsafeAddresses, answer: links.AnswerPromise
    ) -> links.FailsafeLinks:
        return SimLinks(self._member, group, member, answer)


def header_of(node: SimNode) -> types_pb2.ResponseHeader:
    settings = node.replica.state.settings
    ancestry = types_pb2.Ancestry(restore_epoch=settings.epoch, ancestors=settings.ancestors)
    return types_pb2.ResponseHeader(
        cluster_id=settings.cluster_id,
        cluster_uid=settings.cluster_uid,
        leader=node.engine.leadership().leader or "",
        node_list=types_pb2.NodeList(ancestry=ancestry),
    )


class _Direction:
    """One direction of a connection: messages arrive in order, or the connection fails."""

    def __init__(self, member: StreamOwner, start: str, end: str, fail: Callable[[], None]) -> None:
        self._member = member
        self._deliver = partial(member.network.deliver, start, end)
        self._fail = fail
        self._pending: deque[tuple[int, Callable[[], Any]]] = deque()
        self._sent = 0
        self._tries = 0
        self._waiting = False

    def send(self, call: Callable[[], Any]) -> None:
        self._sent += 1
        self._pending.append((self._sent, call))
        if not self._waiting:
            self._transmit()

    def _transmit(self) -> None:
        self._waiting = False
        self._deliver(partial(self._arrive, self._sent), self._lost)

    def _arrive(self, number: int) -> None:
        self._tries = 0
        while self._pending and self._pending[0][0] <= number:
            self._pending.popleft()[1]()

    def _lost(self) -> None:
        if not self._waiting:
            self._waiting = True
            wait_us = (RETRANSMIT_MS << self._tries) * MS * self._member.time_scale
            then = self._transmit if self._tries < RETRANSMITS else self._fail
            self._tries += 1
            self._member.world.after(wait_us, then)


class SimStream:
    """What was sent may still arrive after the sender has closed the stream or died."""

    def __init__(
        self,
        pool: StreamFactory,
        member: StreamOwner,
        endpoint: str,
        node: SimNode,
        on_message: OnMessage,
        on_end: OnEnd,
    ) -> None:
        self.endpoint = endpoint
        self._pool = pool
        self._metadata = pool.metadata()
        self._receipt = identity.receipt_in(self._metadata)
        self._sent_receipt = b""
        self._cluster: tuple[str, str] | None = None
        """The ID and UID in the last header that was sent."""
        self._on_message = on_message
        self._on_end = on_end
        self._loop = current()
        self._node = node
        self._member = member
        self._open = True
        self._checking = False
        self._knows_failsafe = member.knows_failsafe
        self._up = _Direction(member, member.host, node.name, self._fail)
        self._down = _Direction(member, node.name, member.host, self._fail)
        self._handler: SessionHandler | None = None
        if node.alive:
            self._handler = SessionHandler(
                node, member.rng, member.check_ack, self._respond, confirms_close=member.takes_locks
            )
            member.network.on_death(node.name, self._reset)
        else:
            self._reset()

    def put(self, request: member_pb2.SessionRequest) -> None:
        if self._open and self._loop.alive:
            self._up.send(partial(self._arrive, request))

    def responsive_s(self) -> float:
        return 0.0

    @property
    def connected(self) -> bool:
        return self._cluster is not None

    def discard_connection(self) -> None:
        """Each simulated stream has a connection of its own."""

    def close(self) -> None:
        self._open = False

    async def wait_closed(self) -> None:
        pass

    def _arrive(self, request: member_pb2.SessionRequest) -> None:
        if (handler := self._handler) is not None:
            self._node.dispatch(lambda _: self._serve(handler, request))

    def _serve(self, handler: SessionHandler, request: member_pb2.SessionRequest) -> None:
        """A real node that cannot tell yet waits. Here the member's own check covers that."""
        try:
            identity.check_named(self._metadata, self._node.replica.state.settings)
        except Unavailable:
            self._handler = None
            if self._open and self._loop.alive:
                self._down.send(partial(self._loop.call_soon, self._refused))
        else:
            self._node.replica.examine_receipt(Shown(self._receipt, self._member.host))
            self._receipt = b""
            handler.handle(request)
            if request.HasField("beats") and not self._checking:
                self._check_later(0, self._node.replica.state.applied, request.beats.accept_waiting)

    def _check_later(self, idle_checks: int, applied: int, report: bool) -> None:
        """A model of `server.monitoring.stalls`. A node ends the streams that it has served when it
        applies nothing for as long as an isolated one waits, whatever its peers report."""

        def check() -> None:
            self._checking = False
            if not (self._open and self._handler and self._node.running and self._handler.late):
                return
            if self._node.replica.state.applied != applied:
                return
            if report:
                self._respond(member_pb2.SessionResponse(waiting=member_pb2.Waiting()))
            if idle_checks + checks < ISOLATED_CHECKS:
                self._check_later(idle_checks + checks, applied, report)
            elif self._handler.has_acknowledged:
                self._reset()

        self._checking, checks = True, LATE_CHECKS + 1
        self._member.world.after(checks * CHECK_MS * MS * self._member.time_scale, check)

    def _respond(self, response: member_pb2.SessionResponse) -> None:
        settings = self._node.replica.state.settings
        if settings.cluster_id and self._cluster != (settings.cluster_id, settings.cluster_uid):
            self._cluster = (settings.cluster_id, settings.cluster_uid)
            response.header.MergeFrom(header_of(self._node))
        receipt = self._node.replica.receipts.issue(self._node.replica.state)
        if receipt != self._sent_receipt:
            response.header.MergeFrom(header_of(self._node))
            response.header.receipt = self._sent_receipt = receipt
        if self._open and self._loop.alive:
            self._down.send(partial(self._loop.call_soon, self._receive, response))

    def _receive(self, response: member_pb2.SessionResponse) -> None:
        if not self._knows_failsafe and response.HasField("roles"):
            response.roles.ClearField("failsafe")  # An older release ignores the field.
        if not self._open:
            return
        try:
            if response.header.HasField("node_list"):  # Other headers have only an index.
                self._pool.note_response(self.endpoint, response.header)
        except Unavailable as foreign:
            self._end(foreign)
        else:
            self._on_message(self, response)

    def _refused(self) -> None:
        if self._open:
            self._end(self._pool._note_foreign(self.endpoint))

    def _reset(self) -> None:
        self._handler = None
        if self._open and self._loop.alive:
            self._down.send(self._fail)

    def _fail(self) -> None:
        self._loop.call_soon(self._end)

    def _end(self, error: Unavailable | None = None) -> None:
        if self._open:
            self._open = False
            self._on_end(self, error or Unavailable(f"the connection to {self.endpoint} failed"))
