"""A member's gRPC streams: a main one, and a spare one to another node while the main one is slow.

A session is not bound to a stream. The node that receives its heartbeat serves it from then on. So
streams can be replaced here, and the only effect on the lease tracker is an early heartbeat.
"""

import asyncio
from collections.abc import Callable, Sequence
from typing import TypeAlias

import grpc
import grpc.aio

from coord.api.v1 import member_pb2, member_pb2_grpc
from coord.client.failsafe.addresses import Addresses
from coord.client.failsafe.links import Answer, GrpcLinks, Links
from coord.client.pool import NodeChannels
from coord.errors import CoordError, Unavailable
from coord.logqueue import sdk_logger
from coord.ports import MemberMs

log = sdk_logger(__name__)

UNSENT_MAX = 256
"""Maximum messages queued for a node. A member sends a few per second, so a full queue means that
the node is unusable and the stream is dropped."""
SPARE_IDLE_MS = 10_000
"""An unused spare stream is closed after this time."""
READ_S = 0.01
"""Time within which a reply that has arrived is read, unless this process is busy."""


OnMessage: TypeAlias = "Callable[[SessionStream, member_pb2.SessionResponse], None]"
OnEnd: TypeAlias = "Callable[[SessionStream, CoordError | None], None]"


class ChannelPool(NodeChannels):
    """Channels that carry Session streams."""

    def stream(self, endpoint: str, on_message: "OnMessage", on_end: "OnEnd") -> "SessionStream":
        return SessionStream(self, endpoint, on_message, on_end)

    def failsafe_links(
        self, group: str, member: str, addresses: Addresses, answer: Answer
    ) -> Links:
        """A member's connections to the other members of its group."""
        return GrpcLinks(group, member, addresses, self._rng, answer)


class SessionStream:
    """One MemberService.Session call, with a send queue, a writer task and a reader task."""

    def __init__(
        self,
        pool: ChannelPool,
        endpoint: str,
        on_message: OnMessage,
        on_end: OnEnd,
        unsent_max: int = UNSENT_MAX,
    ) -> None:
        self.endpoint = endpoint
        self._on_message = on_message
        self._on_end = on_end
        self._unsent: asyncio.Queue[member_pb2.SessionRequest] = asyncio.Queue(unsent_max)
        self._pool = pool
        channel = pool.channel(endpoint)
        stub = member_pb2_grpc.MemberServiceStub(channel)
        self._call = stub.Session(metadata=pool.metadata(endpoint))
        pool.keep_open(channel, self._call)
        self._writing = asyncio.create_task(self._write())
        self._reading = asyncio.create_task(self._read())

    def put(self, request: member_pb2.SessionRequest) -> None:
        try:
            self._unsent.put_nowait(request)
        except asyncio.QueueFull:
            self._call.cancel()

    @property
    def backlogged(self) -> bool:
        """Whether earlier messages are still waiting to be sent."""
        return not self._unsent.empty()

    def responsive_s(self) -> float:
        """How much longer the node counts as alive because it has just replied to other members on
        this connection."""
        return 0.0

    def close(self) -> None:
        """Cancels the call without calling `on_end`."""
        self._on_end = _ignore_end
        self._call.cancel()
        self._writing.cancel()

    async def wait_closed(self) -> None:
        await asyncio.wait({self._reading, self._writing})

    async def _write(self) -> None:
        try:
            while True:
                await self._call.write(await self._unsent.get())
        except (grpc.aio.BaseError, asyncio.InvalidStateError):
            return  # The reader reports the error.

    async def _read(self) -> None:
        error: CoordError | None = None
        checked = None
        try:
            while (response := await self._call.read()) is not grpc.aio.EOF:
                header = response.header
                # The client may have moved to another cluster since the stream was opened.
                clusters = (header.cluster_id, header.cluster_uid, self._pool.cluster.identity)
                if clusters != checked or header.HasField("node_list"):
                    checked = clusters
                    self._pool.note_response(self.endpoint, header)
                self._on_message(self, response)
        except grpc.aio.AioRpcError as rpc_error:
            error = self._pool.note_failure(self.endpoint, rpc_error)
        except Unavailable as foreign:
            error = foreign
            self._call.cancel()
        except asyncio.CancelledError:
            pass  # gRPC's signal for a cancelled call; this task itself is never cancelled.
        except Exception:
            log.exception("a message from %s could not be handled", self.endpoint)
        finally:
            self._writing.cancel()
            self._on_end(self, error)


def _ignore_end(stream: SessionStream, error: CoordError | None) -> None:
    pass


class HedgedStreams:
    """Keeps a stream open to some node, and hedges heartbeats to a second node when the first is
    slow.

    Hedging doubles the nodes' load, so it is postponed where it would not help: while this process
    is running late and may have unread replies, and while the node is busy but still replies to
    other members. A whole heartbeat interval without a reply overrides both. Without these
    exceptions, hedging slowed busy nodes so much that thousands of members lost their leases.
    """

    def __init__(
        self,
        pool: ChannelPool,
        *,
        on_message: Callable[[member_pb2.SessionResponse], None],
        on_connected: Callable[[], None],
        on_error: Callable[[CoordError], None],
    ) -> None:
        """`on_connected` is called for each new main stream, to resend unanswered requests."""
        self._pool = pool
        self._on_message = on_message
        self._on_connected = on_connected
        self._on_error = on_error
        self._main: SessionStream | None = None
        self._spare: SessionStream | None = None
        self._spare_used_ms = MemberMs(0)
        self._hedged = False
        self._hedge: asyncio.TimerHandle | None = None
        """Sends the pending hedge unless a reply arrives first."""
        self._roles_mark = 0
        """Identifies the last Roles message received, so that a new node need not resend it."""
        self._lease_ms = 0
        self._returning = False
        """Whether the spare stream leads to this member's preferred node."""
        self._retry: asyncio.TimerHandle | None = None
        self._partition_until_ms = MemberMs(0)
        self._closed = False

    def connect(self) -> None:
        """Opens the main stream, now or as soon as a node's backoff has ended."""
        self._retry = None
        if self._closed or self._main is not None:
            return
        endpoint, wait_ms = self._pool.endpoints.pick(self._now())
        if wait_ms:
            self._retry = asyncio.get_running_loop().call_later(wait_ms / 1000, self.connect)
            return
        self._main = self._open(endpoint)
        self._on_connected()

    def send(self, request: member_pb2.SessionRequest, *, hedge: bool = False) -> None:
        """Drops the request if there is no stream; `on_connected` resends it later."""
        if self._now() < self._partition_until_ms:
            return
        if self._main is None:
            return
        for heartbeat in request.beats.beats:
            heartbeat.roles_mark = self._roles_mark
        if hedge:
            if self._hedge is None:
                self._schedule_hedge(READ_S, request)
            else:
                self._send_hedge(request)
            return
        self._main.put(request)
        if self._spare is None and request.HasField("beats"):
            preferred = self._pool.endpoints.preferred_to_retry(self._main.endpoint, self._now())
            if preferred is not None:
                self._returning = True
                self._use_spare(self._open(preferred), request)

    def _schedule_hedge(self, wait_s: float, request: member_pb2.SessionRequest) -> None:
        loop = asyncio.get_running_loop()
        self._hedge = loop.call_later(wait_s, self._hedge_due, loop.time() + wait_s, request)

    def _hedge_due(self, due_s: float, request: member_pb2.SessionRequest) -> None:
        late_s = asyncio.get_running_loop().time() - due_s
        wait_s = max(self._main.responsive_s() if self._main else 0.0, late_s)
        if wait_s > READ_S:
            self._schedule_hedge(wait_s, request)
        else:
            self._send_hedge(request)

    def _send_hedge(self, request: member_pb2.SessionRequest) -> None:
        self._cancel_hedge()
        if self._main is not None:
            self._hedged = True
            spare = self._spare or self._open_other(self._main.endpoint)
            if spare is not None:
                self._use_spare(spare, request)
            else:
                self._main.put(request)

    def _use_spare(self, spare: SessionStream, request: member_pb2.SessionRequest) -> None:
        self._spare, self._spare_used_ms = spare, self._now()
        spare.put(request)

    def _cancel_hedge(self) -> None:
        self._hedged = False
        if self._hedge is not None:
            self._hedge.cancel()
            self._hedge = None

    def switch_node(self) -> None:
        """Marks the main stream's node as failed and continues with another."""
        if self._main is not None:
            stream, self._main = self._main, None
            self._pool.endpoints.mark_failed(stream.endpoint, self._now())
            stream.close()
            self._replace_main()

    def simulate_partition(self, for_ms: int) -> None:
        """For drills: drops all messages in both directions for `for_ms`."""
        self._partition_until_ms = self._now() + for_ms
        asyncio.get_running_loop().call_later(for_ms / 1000, self._end_partition)

    def _end_partition(self) -> None:
        if self._main is not None:
            self._on_connected()

    async def close(self) -> None:
        self._closed = True
        self._cancel_hedge()
        if self._retry is not None:
            self._retry.cancel()
        streams = [stream for stream in (self._main, self._spare) if stream is not None]
        self._main = self._spare = None
        for stream in streams:
            stream.close()
        for stream in streams:
            await stream.wait_closed()

    def _now(self) -> MemberMs:
        return self._pool.clock.member_ms()

    def _open(self, endpoint: str) -> SessionStream:
        return self._pool.stream(endpoint, self._handle_response, self._handle_end)

    def _open_other(self, endpoint: str) -> SessionStream | None:
        other, wait_ms = self._pool.endpoints.pick(self._now(), avoid=(endpoint,))
        return None if wait_ms or other == endpoint else self._open(other)

    def _replace_main(self) -> None:
        if self._spare is not None:
            self._main, self._spare = self._spare, None
            self._on_connected()
        else:
            self.connect()

    def _handle_response(self, stream: SessionStream, response: member_pb2.SessionResponse) -> None:
        if self._now() < self._partition_until_ms:
            return
        kind = response.WhichOneof("kind")
        if kind == "redirect":
            self._handle_redirect(stream, response.redirect.endpoints)
            return
        if kind != "open_failed":  # A node that keeps refusing keeps its growing backoff.
            self._pool.endpoints.mark_healthy(stream.endpoint)
        if kind == "opened":
            self._lease_ms = response.opened.lease.ToMilliseconds()
        if kind in ("acks", "opened"):
            self._pool.endpoints.cluster.stay_until(self._now() + self._lease_ms)
        if kind == "acks":
            if stream is self._spare and (self._hedged or self._returning):
                # The spare's node replied first or is the preferred one: swap the streams.
                self._main, self._spare = self._spare, self._main
                self._returning = False
            elif self._spare and self._now() - self._spare_used_ms > SPARE_IDLE_MS:
                self._spare.close()
                self._spare = None
            self._cancel_hedge()
        elif kind in ("roles", "opened"):
            self._roles_mark = response.roles.mark
        self._on_message(response)

    def _handle_redirect(self, stream: SessionStream, endpoints: Sequence[str]) -> None:
        """The node is shutting down. Its stream becomes the spare, because acks may still
        arrive."""
        self._pool.endpoints.mark_leaving(stream.endpoint, endpoints, self._now())
        if stream is self._main:
            other = self._open_other(stream.endpoint)
            if other is not None:
                if self._spare is not None:
                    self._spare.close()
                self._main, self._spare = other, stream
                self._spare_used_ms = self._now()
                self._on_connected()

    def _handle_end(self, stream: SessionStream, error: CoordError | None) -> None:
        self._pool.endpoints.mark_failed(stream.endpoint, self._now())
        if stream is self._spare:
            self._spare, self._returning = None, False
        elif stream is self._main:
            self._main = None
            if error is not None:
                self._on_error(self._pool.endpoints.cluster.verdict(self._now()) or error)
            self._replace_main()
