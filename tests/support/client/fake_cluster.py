"""A fake coordinator behind real gRPC servers: one in-memory state, several nodes, lease expiry."""

import asyncio
from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from typing import Any

import grpc
import grpc.aio
from google.protobuf.duration_pb2 import Duration
from google.rpc import error_details_pb2, status_pb2

from coord.api.v1 import discovery_pb2, discovery_pb2_grpc, member_pb2, member_pb2_grpc, types_pb2
from coord.core.keys import slot_for
from coord.errors import AlreadyExists, CoordError, NotFound, Unavailable
from coord.system import SystemRandomSource

TIMEOUT_S = 60
"""Exceeded only by a hang, even on a loaded machine."""

Response = member_pb2.SessionResponse


def duration(ms: int) -> Duration:
    return Duration(seconds=ms // 1000, nanos=ms % 1000 * 1_000_000)


@dataclass(eq=False)
class Session:
    id: bytes
    open_request: member_pb2.Open
    deadline_s: float = 0
    sequence: int = 0
    health: int = 0
    taken: dict[int, int] = field(default_factory=dict)


class ServerStream:
    """One Session stream, as a node sees it."""

    def __init__(self, node: "Node") -> None:
        self.node = node
        self.unsent: asyncio.Queue[Response | None] = asyncio.Queue()

    def send(self, **kind: Any) -> None:
        if not self.node.unresponsive:
            self.unsent.put_nowait(Response(**kind))


class FakeCluster:
    """Grants slots to the oldest sessions, and expires sessions by its own clock."""

    def __init__(
        self, *, nodes: int = 3, lease_ms: int = 10_000, heartbeat_ms: int = 100, slots: int = 1
    ) -> None:
        """The default lease is long enough for a loaded machine. Tests of expiry pass a shorter
        one."""
        self.lease_ms = lease_ms
        self.heartbeat_ms = heartbeat_ms
        self.slots = slots
        self.release_timeout_ms: int | None = None
        """None: not sent, so members use the default."""
        self.vacated_s: list[float] = []
        """When slots became free for a successor, by `time.monotonic`."""
        self.index = 1
        self.terms = 0
        self.sessions: dict[bytes, Session] = {}
        self.queued: dict[str, tuple[member_pb2.Open, ServerStream]] = {}
        self.opened: dict[str, Session] = {}
        self.streams: dict[bytes, ServerStream] = {}
        self.owners: dict[int, tuple[int, Session]] = {}
        self.leaderless = False
        self.received: list[tuple[str, str, Any]] = []
        """(node, kind, message) of everything that members sent."""
        self.nodes = [Node(self, f"n{number}") for number in range(1, nodes + 1)]
        self.changed = asyncio.Event()

    @property
    def endpoints(self) -> list[str]:
        return [node.endpoint for node in self.nodes]

    async def __aenter__(self) -> "FakeCluster":
        for node in self.nodes:
            await node.start()
        self.expiry_task = asyncio.create_task(self._expire_sessions())
        return self

    async def __aexit__(self, *_: object) -> None:
        self.expiry_task.cancel()
        for node in self.nodes:
            await node.stop()

    def count(self, kind: str, node: str = "") -> int:
        return sum(1 for where, what, _ in self.received if what == kind and node in ("", where))

    # The state.

    def handle(self, stream: ServerStream, request: member_pb2.SessionRequest) -> None:
        kind = request.WhichOneof("kind")
        message = getattr(request, kind)
        self.received.append((stream.node.name, kind, message))
        if self.leaderless or stream.node.unresponsive:
            return
        getattr(self, f"_{kind}")(stream, message)

    def open(self, open_request: member_pb2.Open) -> Session | None:
        """None: queued behind the member's last session."""
        if open_request.group != "payments":
            raise NotFound(f"there is no group '{open_request.group}'")
        if open_request.request_id in self.opened:
            return self.opened[open_request.request_id]
        live = next(
            (s for s in self.sessions.values() if s.open_request.member == open_request.member),
            None,
        )
        if live is not None and open_request.resume_token != live.id:
            raise AlreadyExists(f"member '{open_request.member}' is live elsewhere")
        return None if live else self._start_session(open_request)

    def _start_session(self, open_request: member_pb2.Open) -> Session:
        session = Session(SystemRandomSource().token(16), open_request)
        session.deadline_s = self._now() + self.lease_ms * 1.01 / 1000
        self.sessions[session.id] = self.opened[open_request.request_id] = session
        return session

    def _open(self, stream: ServerStream, open_request: member_pb2.Open) -> None:
        try:
            session = self.open(open_request)
        except CoordError as error:
            stream.send(
                open_failed=member_pb2.OpenFailed(
                    reason=error.reason, message=error.message, request_id=open_request.request_id
                )
            )
            return
        if session is None:
            self.queued[open_request.member] = (open_request, stream)
        else:
            self._send_opened(stream, session)

    def _send_opened(self, stream: ServerStream, session: Session) -> None:
        self.streams[session.id] = stream
        stream.send(
            opened=member_pb2.Opened(
                group=session.open_request.group,
                member=session.open_request.member,
                session_id=session.id,
                resume_token=session.id,
                lease=duration(self.lease_ms),
                heartbeat=duration(self.heartbeat_ms),
                max_clock_drift_ppm=10_000,
            )
        )
        if len(self.owners) < self.slots:
            self.grant()
        else:  # No other member's roles change.
            self.index += 1
            self.send_roles(session)

    def _beats(self, stream: ServerStream, beats: member_pb2.Beats) -> None:
        """Answers a batch with one message, as a real node does. On a loaded machine, one for each
        heartbeat would be queued faster than they are written."""
        acks = []
        for heartbeat in beats.beats:
            session = self.sessions.get(heartbeat.session_id)
            if session is None:
                stream.send(
                    closed=member_pb2.Closed(session_id=heartbeat.session_id, cause="unknown")
                )
                continue
            if self.streams.get(session.id) is not stream:
                self.streams[session.id] = stream
                self.send_roles(session)
            session.deadline_s = self._now() + self.lease_ms * 1.01 / 1000
            session.sequence = max(session.sequence, heartbeat.sequence)
            session.health = heartbeat.health
            session.taken.update({one.slot: one.term for one in heartbeat.taken})
            acks.append(member_pb2.Ack(session_id=session.id, sequence=heartbeat.sequence))
        if acks:
            stream.send(acks=member_pb2.Acks(acks=acks))

    def _released(self, stream: ServerStream, released: member_pb2.Released) -> None:
        for entry in released.slot_terms:
            term, owner = self.owners.get(entry.slot, (0, None))
            if owner is not None and (term, owner.id) == (entry.term, released.session_id):
                self.vacate(entry.slot)
        self.grant(avoid=released.session_id if released.stepping_down else b"")

    def _close(self, stream: ServerStream, close: member_pb2.Close) -> None:
        self.end(close.session_id, "closed")

    def end(self, session_id: bytes, cause: str) -> None:
        session = self.sessions.pop(session_id, None)
        if session is None:
            return
        for slot, (_, owner) in list(self.owners.items()):
            if owner is session:
                self.vacate(slot)
        if session_id in self.streams:
            closed = member_pb2.Closed(session_id=session_id, cause=cause)
            self.streams.pop(session_id).send(closed=closed)
        if session.open_request.member in self.queued:
            open_request, stream = self.queued.pop(session.open_request.member)
            self._send_opened(stream, self._start_session(open_request))
        self.grant()

    def vacate(self, slot: int) -> None:
        self.index += 1
        del self.owners[slot]
        self.vacated_s.append(self._now())

    def grant(self, avoid: bytes = b"") -> None:
        live = list(self.sessions.values())
        candidates = [session for session in live if session.id != avoid] or live
        for slot in range(self.slots):
            if slot not in self.owners and candidates:
                self.terms += 1
                self.owners[slot] = (self.terms, candidates[slot % len(candidates)])
        self.index += 1
        for session in self.sessions.values():
            self.send_roles(session)

    def send_roles(self, session: Session) -> None:
        if session.id in self.streams:
            owned = [
                member_pb2.SlotTerm(slot=slot, term=term)
                for slot, (term, owner) in self.owners.items()
                if owner is session
            ]
            roles = member_pb2.Roles(
                session_id=session.id, index=self.index, owned=owned, slots=self.slots_to_proto()
            )
            roles.slot_count = self.slots
            if self.release_timeout_ms is not None:
                roles.release_timeout.CopyFrom(duration(self.release_timeout_ms))
            self.streams[session.id].send(roles=roles)

    def redirect(self, node: "Node") -> None:
        """Sends the Redirect of a node that is shutting down."""
        others = [other.endpoint for other in self.nodes if other is not node]
        for stream in node.streams:
            stream.send(redirect=member_pb2.Redirect(endpoints=others))

    def request_release(self, slot: int = 0, timeout_ms: int = 10_000) -> None:
        term, owner = self.owners[slot]
        request = member_pb2.ReleaseRequested(
            session_id=owner.id,
            slot_term=member_pb2.SlotTerm(slot=slot, term=term),
            timeout=duration(timeout_ms),
            reason="an operator asked for it",
        )
        self.streams[owner.id].send(release_requested=request)

    def slots_to_proto(self) -> list[types_pb2.Slot]:
        return [
            types_pb2.Slot(
                index=slot,
                term=term,
                owner=owner.open_request.member,
                owner_address=owner.open_request.address,
            )
            for slot, (term, owner) in sorted(self.owners.items())
        ]

    async def _expire_sessions(self) -> None:
        while True:
            await asyncio.sleep(0.01)
            if not self.leaderless:
                for session in list(self.sessions.values()):
                    if self._now() >= session.deadline_s:
                        self.end(session.id, "expired")

    def _now(self) -> float:
        return asyncio.get_running_loop().time()


class Node(member_pb2_grpc.MemberServiceServicer, discovery_pb2_grpc.DiscoveryServiceServicer):
    def __init__(self, cluster: FakeCluster, name: str) -> None:
        self.cluster = cluster
        self.name = name
        self.endpoint = "127.0.0.1:0"
        self.unresponsive = False
        """Reads but never replies, like a partitioned or frozen node."""
        self.streams: set[ServerStream] = set()
        self.watchers = 0
        self.server: grpc.aio.Server | None = None

    async def start(self) -> None:
        self.server = grpc.aio.server(
            options=[("grpc.so_reuseport", 0), ("grpc.http2.max_ping_strikes", 0)]
        )
        member_pb2_grpc.add_MemberServiceServicer_to_server(self, self.server)
        discovery_pb2_grpc.add_DiscoveryServiceServicer_to_server(self, self.server)
        self.endpoint = f"127.0.0.1:{self.server.add_insecure_port(self.endpoint)}"
        await self.server.start()

    async def stop(self) -> None:
        if self.server is not None:
            server, self.server = self.server, None
            await server.stop(0)

    async def Session(self, requests: Any, context: Any) -> None:  # noqa: N802
        stream = ServerStream(self)
        self.streams.add(stream)
        writing = asyncio.create_task(self._write(stream, context))
        try:
            async for request in requests:
                self.cluster.handle(stream, request)
        finally:
            self.streams.discard(stream)
            writing.cancel()

    async def _write(self, stream: ServerStream, context: Any) -> None:
        while (response := await stream.unsent.get()) is not None:
            await context.write(response)

    async def ListNodes(self, request: Any, context: Any) -> Any:  # noqa: N802
        """The inherited method would raise in a thread of the loop's executor."""
        await context.abort(grpc.StatusCode.UNIMPLEMENTED, "the fake cluster lists no nodes")

    async def GetPrimary(self, request: Any, context: Any) -> Any:  # noqa: N802
        await self._check(request.group, context)
        slot = slot_for(request.key, self.cluster.slots) if request.key else request.slot
        slots = {one.index: one for one in self.cluster.slots_to_proto()}
        return discovery_pb2.GetPrimaryResponse(slot=slots.get(slot, types_pb2.Slot(index=slot)))

    async def ListMembers(self, request: Any, context: Any) -> Any:  # noqa: N802
        await self._check(request.group, context)
        owners = {owner.id for _, owner in self.cluster.owners.values()}
        members = [
            types_pb2.Member(
                id=session.open_request.member,
                role=types_pb2.ROLE_PRIMARY if session.id in owners else types_pb2.ROLE_STANDBY,
                state="live",
                health=session.health,
            )
            for session in self.cluster.sessions.values()
        ]
        return discovery_pb2.ListMembersResponse(members=members)

    async def CheckTerm(self, request: Any, context: Any) -> Any:  # noqa: N802
        await self._check(request.group, context)
        term, _ = self.cluster.owners.get(request.slot, (0, None))
        return discovery_pb2.CheckTermResponse(current=term == request.term, newest_term=term)

    async def Watch(self, request: Any, context: Any) -> AsyncIterator[Any]:  # noqa: N802
        await self._check(request.group or "payments", context)
        index = request.after_index
        self.watchers += 1
        while True:
            if self.cluster.index > index:
                group = types_pb2.Group(name="payments", slots=self.cluster.slots_to_proto())
                yield discovery_pb2.WatchResponse(
                    index=self.cluster.index, groups=[group], complete=index == 0
                )
                index = self.cluster.index
            await asyncio.sleep(0.005)

    async def _check(self, group: str, context: Any) -> None:
        if self.cluster.leaderless or self.unresponsive:
            await fail(context, Unavailable(f"{self.name} knows of no majority"))
        if group != "payments":
            await fail(context, NotFound(f"there is no group '{group}'", group=group))


async def fail(context: Any, error: CoordError) -> None:
    """Aborts the call with the same error details as a real node."""
    code = grpc.StatusCode[error.code]
    info = error_details_pb2.ErrorInfo(reason=error.reason, domain="coord", metadata=error.facts)
    status = status_pb2.Status(code=code.value[0], message=error.message)
    status.details.add().Pack(info)
    await context.abort(
        code, error.message, (("grpc-status-details-bin", status.SerializeToString()),)
    )
