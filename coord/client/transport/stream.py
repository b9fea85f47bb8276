"""One stream between a member and a node: its interface, the gRPC call behind it, and the factory
that opens it. `Multiplexer`, `coord.testing` and the simulator bring their own streams."""

import asyncio
from asyncio.tasks import create_task
from collections.abc import Callable, Hashable
from typing import Protocol, TypeAlias

import grpc
import grpc.aio

from coord.api.v1 import member_pb2, member_pb2_grpc
from coord.client.failsafe.addresses import FailsafeAddresses
from coord.client.transport import hedging
from coord.client.transport.failsafe_links import AnswerPromise, FailsafeLinks, GrpcLinks
from coord.client.transport.pool import ChannelPool
from coord.errors import CoordError, Unavailable
from coord.system.logqueue import sdk_logger

log = sdk_logger("coord.client.stream")

UNSENT_MAX = 256
"""Maximum messages queued for a node. A member sends a few per second, so a full queue means that
the node is unusable and the stream is dropped."""

SessionCall: TypeAlias = (
    "grpc.aio.StreamStreamCall[member_pb2.SessionRequest, member_pb2.SessionResponse]"
)
OnMessage: TypeAlias = "Callable[[SessionStream, member_pb2.SessionResponse], None]"
OnEnd: TypeAlias = "Callable[[SessionStream, CoordError | None], None]"


class SessionStream(Hashable, Protocol):
    """Passes each message from its node to an `OnMessage`, and its own end to an `OnEnd`."""

    endpoint: str

    @property
    def connected(self) -> bool: ...

    def put(self, request: member_pb2.SessionRequest) -> None:
        """Queues the request. Never blocks."""

    def responsive_s(self) -> float:
        """How much longer the node counts as alive because it has just replied to other members on
        this stream."""

    def discard_connection(self) -> None:
        """Makes the next stream to this endpoint use a new connection. This one continues."""

    def close(self) -> None:
        """Ends the stream without calling its `OnEnd`."""

    async def wait_closed(self) -> None: ...


class StreamFactory(ChannelPool):
    """Channels that carry Session streams."""

    spares = 2
    """If all members of a failed node first had to open connections and streams, that could outlast
    their leases."""
    unanswered = hedging.Unanswered()
    """Shared by the whole process."""
    makes_calls = True
    """False if the streams are simulated, so that there is no node for a unary call."""

    def stream(self, endpoint: str, on_message: OnMessage, on_end: OnEnd) -> SessionStream:
        return GrpcStream(self, endpoint, on_message, on_end)

    def spare_endpoints(self) -> list[str]:
        """Where idle streams may lead, best first."""
        directory = self.directory
        names = [one for one in self.endpoints if directory.is_configured(one)]
        usable = [one for one in names if one not in directory.removed]
        return sorted(usable, key=self.is_connected, reverse=True)

    def spare_check_ms(self) -> int:
        """Random, so that the members do not all connect to a restarted node at once."""
        return int(hedging.SPARE_IDLE_MS * (1 + self._rng.fraction()))

    def failsafe_links(
        self, group: str, member: str, addresses: FailsafeAddresses, answer: AnswerPromise
    ) -> FailsafeLinks:
        """A member's connections to the other members of its group."""
        return GrpcLinks(group, member, addresses, self._rng, answer)


class GrpcStream:
    """One MemberService.Session call, with a send queue, a writer task and a reader task."""

    def __init__(
        self,
        pool: StreamFactory,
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
        channel = self._channel = pool.channel(endpoint)
        stub = member_pb2_grpc.MemberServiceStub(channel)
        call = stub.Session(metadata=pool.metadata())
        self._call: SessionCall | None = call
        """None once it has ended: gRPC keeps the connection open as long as this object exists."""
        pool.keep_open(channel)
        self._writing = create_task(self._write(call))
        self._reading = create_task(self._read(call))

    def put(self, request: member_pb2.SessionRequest) -> None:
        try:
            self._unsent.put_nowait(request)
        except asyncio.QueueFull:
            self._cancel()

    def _cancel(self) -> None:
        if self._call is not None:
            self._call.cancel()

    @property
    def backlogged(self) -> bool:
        """Whether earlier messages are still waiting to be sent."""
        return not self._unsent.empty()

    def responsive_s(self) -> float:
        return 0.0

    @property
    def connected(self) -> bool:
        return self._channel.get_state() is grpc.ChannelConnectivity.READY

    def discard_connection(self) -> None:
        self._pool.discard(self.endpoint, self._channel)

    def close(self) -> None:
        self._on_end = lambda stream, error: None
        self._cancel()

    async def wait_closed(self) -> None:
        await asyncio.wait({self._reading, self._writing})

    async def _write(self, call: SessionCall) -> None:
        try:
            while True:
                await call.write(await self._unsent.get())
        except (grpc.aio.BaseError, asyncio.InvalidStateError, asyncio.CancelledError):
            return  # The reader reports the error.

    async def _read(self, call: SessionCall) -> None:
        error: CoordError | None = None
        checked = None
        try:
            while isinstance(response := await call.read(), member_pb2.SessionResponse):
                header = response.header
                # The client may have moved to another cluster since the stream was opened.
                clusters = (header.cluster_id, header.cluster_uid, self._pool.cluster.identity)
                if clusters != checked or header.HasField("node_list"):
                    checked = clusters
                    self._pool.note_response(self.endpoint, header)
                elif receipt := header.receipt:
                    self._pool.cluster.keep_receipt(receipt)
                self._on_message(self, response)
        except grpc.aio.AioRpcError as rpc_error:
            error = self._pool.note_failure(self.endpoint, rpc_error)
        except Unavailable as foreign:
            error = foreign
        except asyncio.CancelledError:
            pass  # gRPC's signal for a cancelled call; this task itself is never cancelled.
        except Exception:
            log.exception("a message from %s could not be handled", self.endpoint)
        finally:
            call.cancel()
            self._call = None
            self._writing.cancel()
            self._pool.release(self._channel)
            self._on_end(self, error)
