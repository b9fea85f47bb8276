"""A member's way to the coordinator: one stream, and a second one while the first is slow.

A session is not bound to a stream: whichever node gets its heartbeat speaks for it from then on. So
streams come and go here without the lease keeper noticing more than a heartbeat that left at once.
"""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import TypeAlias

import grpc
import grpc.aio

from coord.api.v1 import member_pb2, member_pb2_grpc
from coord.client.channel import MEMBER_OPTIONS, Tls, dial, error_of, metadata_for, open_channel
from coord.client.endpoints import Endpoints
from coord.errors import CoordError
from coord.logqueue import sdk_logger
from coord.ports import Clock, RandomSource

log = sdk_logger(__name__)

TLS_RELOAD_S = 10.0
"""How often the TLS files are read again, for channels that are opened later."""
UNSENT_MAX = 256
"""Messages that wait for a node to read them. A member sends a few a second: with so many waiting
the node is as good as gone, and another one is better."""
SPARE_IDLE_MS = 10_000
"""An unused second stream is closed after this time."""
READ_S = 0.01
"""What has arrived is read within this time, unless this process is busy."""


OnMessage: TypeAlias = "Callable[[SessionStream, member_pb2.SessionResponse], None]"
OnEnd: TypeAlias = "Callable[[SessionStream, CoordError | None], None]"


class ChannelPool:
    """Connections to the cluster's nodes, made when first needed."""

    def __init__(
        self,
        endpoints: Sequence[str],
        *,
        tls: Tls | None,
        token: str | None,
        clock: Clock,
        rng: RandomSource,
        options: Sequence[tuple[str, int]] = MEMBER_OPTIONS,
    ) -> None:
        """`options`: gRPC's, for each connection."""
        self.endpoints = Endpoints(endpoints, rng)
        self.metadata = metadata_for(token)
        self.clock = clock
        self._tls = tls
        self._options = options
        self._channels: dict[str, grpc.aio.Channel] = {}
        self._credentials: grpc.ChannelCredentials | None = None
        self._reloading: asyncio.Task[None] | None = None

    def channel(self, endpoint: str) -> grpc.aio.Channel:
        if endpoint not in self._channels:
            self._channels[endpoint] = self._dial(endpoint)
        return self._channels[endpoint]

    def _dial(self, endpoint: str) -> grpc.aio.Channel:
        """Only the first channel waits for the TLS files. Others are opened when the lease is at
        risk, and a disk that hangs or fails must not delay the demotion."""
        if self._tls is None:
            return dial(endpoint, None, self._options)
        if self._credentials is None:
            self._credentials = self._tls.credentials()
            self._reloading = asyncio.create_task(self._reload(self._tls))
        return open_channel(endpoint, self._credentials, self._options)

    async def _reload(self, tls: Tls) -> None:
        while True:
            await asyncio.sleep(TLS_RELOAD_S)
            with suppress(OSError, RuntimeError):  # RuntimeError: no thread could be started.
                self._credentials = await asyncio.to_thread(tls.credentials)

    def stream(self, endpoint: str, on_message: "OnMessage", on_end: "OnEnd") -> "SessionStream":
        return SessionStream(self, endpoint, on_message, on_end)

    async def close(self) -> None:
        channels, self._channels = list(self._channels.values()), {}
        reloading, self._reloading, self._credentials = self._reloading, None, None
        if reloading is not None:
            reloading.cancel()
            await asyncio.wait({reloading})
        for channel in channels:
            await channel.close()


class SessionStream:
    """One call of MemberService.Session: a queue with one writer, and one reader."""

    def __init__(
        self,
        nodes: ChannelPool,
        endpoint: str,
        on_message: OnMessage,
        on_end: OnEnd,
        unsent_max: int = UNSENT_MAX,
    ) -> None:
        self.endpoint = endpoint
        self._on_message = on_message
        self._on_end = on_end
        self._unsent: asyncio.Queue[member_pb2.SessionRequest] = asyncio.Queue(unsent_max)
        stub = member_pb2_grpc.MemberServiceStub(nodes.channel(endpoint))
        self._call = stub.Session(metadata=nodes.metadata)
        self._writing = asyncio.create_task(self._write())
        self._reading = asyncio.create_task(self._read())

    def put(self, request: member_pb2.SessionRequest) -> None:
        try:
            self._unsent.put_nowait(request)
        except asyncio.QueueFull:
            self._call.cancel()

    @property
    def backlogged(self) -> bool:
        """What was said before has not left yet."""
        return not self._unsent.empty()

    def responsive_s(self) -> float:
        """For how long yet it may be supposed that the node lives, because it has just answered
        others on this connection."""
        return 0.0

    def close(self) -> None:
        """Without a word to `on_end`."""
        self._on_end = _nothing
        self._call.cancel()
        self._writing.cancel()

    async def wait_closed(self) -> None:
        await asyncio.wait({self._reading, self._writing})

    async def _write(self) -> None:
        try:
            while True:
                await self._call.write(await self._unsent.get())
        except (grpc.aio.BaseError, asyncio.InvalidStateError):
            return  # The reader learns why.

    async def _read(self) -> None:
        error: CoordError | None = None
        try:
            while (response := await self._call.read()) is not grpc.aio.EOF:
                self._on_message(self, response)
        except grpc.aio.AioRpcError as failure:
            error = error_of(failure)
        except asyncio.CancelledError:
            pass  # How gRPC tells that the call was cancelled; nobody cancels this task.
        except Exception:
            log.exception("a message from %s could not be handled", self.endpoint)
        finally:
            self._writing.cancel()
            self._on_end(self, error)


def _nothing(stream: SessionStream, error: CoordError | None) -> None:
    pass


class Streams:
    """Keeps a stream open to some node, whatever happens to nodes.

    Which one is fast is found out by asking a second one when the first is slow. That doubles the
    work, so it is not done where it would help nobody: while this process is itself late, and has
    answers that it did not read yet; and while the node answers others and is merely busy. Only a
    whole interval without an answer overrules both. Busy nodes that were asked twice for that
    reason became so slow that thousands of members lost their leases.
    """

    def __init__(
        self,
        nodes: ChannelPool,
        *,
        on_message: Callable[[member_pb2.SessionResponse], None],
        on_fresh: Callable[[], None],
        on_error: Callable[[CoordError], None],
    ) -> None:
        """`on_fresh`: a new stream knows nothing yet; say again what still matters."""
        self._nodes = nodes
        self._on_message = on_message
        self._on_fresh = on_fresh
        self._on_error = on_error
        self._main: SessionStream | None = None
        self._spare: SessionStream | None = None
        self._spare_used_ms = 0
        self._hedged = False
        self._hedge: asyncio.TimerHandle | None = None
        """The second node will be asked, if there is no answer before."""
        self._roles_mark = 0
        """Of what this session was told last: a new node need not repeat it."""
        self._homing = False
        """The spare stream is to the node that this member belongs to."""
        self._retry: asyncio.TimerHandle | None = None
        self._cut_until_ms = 0
        self._closed = False

    def connect(self) -> None:
        """Opens the main stream, now or as soon as a node is worth another try."""
        self._retry = None
        if self._closed or self._main is not None:
            return
        endpoint, wait_ms = self._nodes.endpoints.pick(self._now())
        if wait_ms:
            self._retry = asyncio.get_running_loop().call_later(wait_ms / 1000, self.connect)
            return
        self._main = self._open(endpoint)
        self._on_fresh()

    def send(self, request: member_pb2.SessionRequest, *, hedge: bool = False) -> None:
        """Without a stream the request is dropped: `on_fresh` says it again when there is one."""
        if self._now() < self._cut_until_ms:
            return
        if self._main is None:
            return
        for beat in request.beats.beats:
            beat.roles_mark = self._roles_mark
        if hedge:
            if self._hedge is None:
                self._hedge_in(READ_S, request)
            else:
                self._ask_another(request)
            return
        self._main.put(request)
        if self._spare is None and request.HasField("beats"):
            home = self._nodes.endpoints.home_from(self._main.endpoint, self._now())
            if home is not None:
                self._homing = True
                self._use_spare(self._open(home), request)

    def _hedge_in(self, wait_s: float, request: member_pb2.SessionRequest) -> None:
        loop = asyncio.get_running_loop()
        self._hedge = loop.call_later(wait_s, self._hedge_due, loop.time() + wait_s, request)

    def _hedge_due(self, due_s: float, request: member_pb2.SessionRequest) -> None:
        late_s = asyncio.get_running_loop().time() - due_s
        wait_s = max(self._main.responsive_s() if self._main else 0.0, late_s)
        if wait_s > READ_S:
            self._hedge_in(wait_s, request)
        else:
            self._ask_another(request)

    def _ask_another(self, request: member_pb2.SessionRequest) -> None:
        self._settle_hedge()
        if self._main is not None:
            self._hedged = True
            spare = self._spare or self._other(self._main.endpoint)
            if spare is not None:
                self._use_spare(spare, request)
            else:
                self._main.put(request)

    def _use_spare(self, spare: SessionStream, request: member_pb2.SessionRequest) -> None:
        self._spare, self._spare_used_ms = spare, self._now()
        spare.put(request)

    def _settle_hedge(self) -> None:
        self._hedged = False
        if self._hedge is not None:
            self._hedge.cancel()
            self._hedge = None

    def hop(self) -> None:
        """The main stream's node does not do what it should: go on with another."""
        if self._main is not None:
            stream, self._main = self._main, None
            self._nodes.endpoints.failed(stream.endpoint, self._now())
            stream.close()
            self._replace_main()

    def cut_off(self, for_ms: int) -> None:
        """For drills: as if nothing got through in either direction for so long."""
        self._cut_until_ms = self._now() + for_ms
        asyncio.get_running_loop().call_later(for_ms / 1000, self._mend)

    def _mend(self) -> None:
        if self._main is not None:
            self._on_fresh()

    async def close(self) -> None:
        self._closed = True
        self._settle_hedge()
        if self._retry is not None:
            self._retry.cancel()
        streams = [stream for stream in (self._main, self._spare) if stream is not None]
        self._main = self._spare = None
        for stream in streams:
            stream.close()
        for stream in streams:
            await stream.wait_closed()

    def _now(self) -> int:
        return self._nodes.clock.member_ms()

    def _open(self, endpoint: str) -> SessionStream:
        return self._nodes.stream(endpoint, self._heard, self._ended)

    def _other(self, endpoint: str) -> SessionStream | None:
        other, wait_ms = self._nodes.endpoints.pick(self._now(), avoid=(endpoint,))
        return None if wait_ms or other == endpoint else self._open(other)

    def _replace_main(self) -> None:
        if self._spare is not None:
            self._main, self._spare = self._spare, None
            self._on_fresh()
        else:
            self.connect()

    def _heard(self, stream: SessionStream, response: member_pb2.SessionResponse) -> None:
        if self._now() < self._cut_until_ms:
            return
        kind = response.WhichOneof("kind")
        if kind == "redirect":
            self._redirected(stream, response.redirect.endpoints)
            return
        if kind != "open_failed":  # A node that keeps refusing is asked less and less often.
            self._nodes.endpoints.worked(stream.endpoint)
        if kind == "acks":
            if stream is self._spare and (self._hedged or self._homing):
                # The second node was quicker, or is the right one: it is the first from now on.
                self._main, self._spare = self._spare, self._main
                self._homing = False
            elif self._spare and self._now() - self._spare_used_ms > SPARE_IDLE_MS:
                self._spare.close()
                self._spare = None
            self._settle_hedge()
        elif kind in ("roles", "opened"):
            self._roles_mark = response.roles.mark
        self._on_message(response)

    def _redirected(self, stream: SessionStream, endpoints: Sequence[str]) -> None:
        """The node is leaving. Its stream stays as the spare one: acks may still come there."""
        self._nodes.endpoints.redirected(stream.endpoint, endpoints, self._now())
        if stream is self._main:
            other = self._other(stream.endpoint)
            if other is not None:
                if self._spare is not None:
                    self._spare.close()
                self._main, self._spare = other, stream
                self._spare_used_ms = self._now()
                self._on_fresh()

    def _ended(self, stream: SessionStream, error: CoordError | None) -> None:
        self._nodes.endpoints.failed(stream.endpoint, self._now())
        if stream is self._spare:
            self._spare, self._homing = None, False
        elif stream is self._main:
            self._main = None
            if error is not None:
                self._on_error(error)
            self._replace_main()
