"""Wraps every rpc handler: authorization, admission, parsing, validation and error statuses.

Every method is registered with gRPC as client-streaming, which is the same on the wire. For a unary
method gRPC would otherwise receive the whole request, without a timeout, before the caller has
been authorized or counted.

Errors are sent with the gRPC code from `coord.errors` and a google.rpc.ErrorInfo, so that clients
need not parse messages. An unexpected exception is logged, and the caller only gets a reference.
"""

import asyncio
import logging
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Hashable
from contextlib import aclosing
from contextvars import ContextVar
from dataclasses import dataclass
from functools import partial
from typing import Any, Final, NoReturn, TypeAlias, TypeVar
from urllib.parse import unquote

import grpc
from google.protobuf import message_factory
from google.protobuf.descriptor import MethodDescriptor
from google.protobuf.message import DecodeError, Message
from google.rpc import error_details_pb2, status_pb2

from coord.api.v1 import member_pb2
from coord.core.ids import NodeName
from coord.errors import CoordError, InvalidArgument, OutcomeUnknown, TooMuch, Unavailable
from coord.limits.logs import RateLimitedLog
from coord.limits.quota import Quota
from coord.limits.scheduler import WAIT_MAX_S, LoopShare
from coord.node.port import Coordinator
from coord.ports import RandomSource
from coord.server.rpc.admission import LARGE_BYTES, Admission
from coord.server.rpc.auth import (
    CALLER,
    RPC_PERMISSIONS,
    Authorizer,
    Permission,
    calling,
    most_bytes,
)
from coord.server.rpc.auth import Context as Context
from coord.server.rpc.renewals import Renewals
from coord.server.rpc.transport import Handler
from coord.server.rpc.validation import validate_request

log = logging.getLogger("coord.server.gate")

DOMAIN: Final = "coord"
MESSAGE_MAX: Final = 1000
"""Characters of an error message. It is sent in a header, and clients limit those to 8 KiB."""
REQUEST_TIMEOUT_S: Final = 10.0
"""From a call's headers to the end of its request, and between reflection requests."""
WRITE_WAIT_S: Final = 10.0
"""How long a stream waits for its client's other streams to read their messages."""

M = TypeVar("M", bound=Message)
Serve: TypeAlias = Callable[[Any, Context], Awaitable[Any]]
Around: TypeAlias = Callable[[str, Serve], Serve]
"""Takes a method's path and its handler, and returns a handler that wraps it."""

ARRIVED_S: Final[ContextVar[float]] = ContextVar("arrived_s")
"""When the current call's request was received, before it was queued."""


@dataclass(frozen=True, slots=True)
class _Method:
    path: str
    serve: Callable[[Any, Context], Any]
    request_type: type[Message]
    public: bool
    """Health and reflection: served without credentials, and while the node is stopping."""
    streams_requests: bool
    streams_responses: bool
    quota: Quota
    share: LoopShare


class Gate:
    def __init__(
        self,
        coordinator: Coordinator,
        rng: RandomSource,
        keeper: Authorizer,
        admission: Admission,
        renewals: Renewals,
        around: Around | None = None,
    ) -> None:
        self._coordinator = coordinator
        self._rng = rng
        self._keeper = keeper
        self._admission = admission
        self._renewals = renewals
        self._around = around
        self._log = RateLimitedLog(log)
        self._stopping = False
        self._changes: set[asyncio.Task[Any]] = set()
        """Calls that may have written to the log and have not been answered."""

    def handler(self, descriptor: MethodDescriptor, serve: Callable[..., Any]) -> Handler:
        """Wraps `serve(request, context)`: a coroutine function for a unary response, an async
        generator for a stream. For Session it is `serve(client, context)`, which reads and writes
        the stream itself."""
        method = self._describe(descriptor, serve)

        async def handle(_requests: object, context: Context) -> bytes | None:
            result = await self._serve(method, context)
            if isinstance(result, _Status):
                await _abort(context, result)
            return result

        wrapped = handle if method.public or not self._around else self._around(method.path, handle)
        if method.streams_responses:
            return grpc.stream_stream_rpc_method_handler(wrapped)
        return grpc.stream_unary_rpc_method_handler(wrapped)

    async def interrupt_changes(self, grace_s: float | None) -> None:
        """Before the server stops: ends calls that may have taken effect with OutcomeUnknown.

        gRPC would end them with UNAVAILABLE, which tells a client that nothing happened.
        """
        self._stopping = True
        if self._changes and grace_s:
            await asyncio.wait(self._changes, timeout=grace_s)
        if interrupted := set(self._changes):
            for task in interrupted:
                task.cancel()
            await asyncio.wait(interrupted, timeout=1.0)

    def _describe(self, descriptor: MethodDescriptor, serve: Callable[..., Any]) -> _Method:
        path = f"/{descriptor.containing_service.full_name}/{descriptor.name}"
        admission, right = self._admission, RPC_PERMISSIONS.get(path)
        public, streams = not path.startswith("/coord."), descriptor.server_streaming
        if right is Permission.JOIN:
            quota = admission.sessions if streams else admission.member_calls
        elif streams:
            quota = admission.public_streams if public else admission.watches
        else:
            quota = admission.calls
        return _Method(
            path=path,
            serve=serve,
            request_type=message_factory.GetMessageClass(descriptor.input_type),
            public=public,
            streams_requests=descriptor.client_streaming,
            streams_responses=streams,
            quota=quota,
            share=admission.reads if public or right is Permission.READ else admission.commands,
        )

    async def _serve(self, method: _Method, context: Context) -> "bytes | _Status | None":
        client: Hashable = ""
        try:
            client = self._authorize(method, context)
            method.quota.take(client)
            _release_when_done(method.quota, client, 1)
            if not method.streams_responses:
                return await self._unary(method, client, context)
            if method.streams_requests and not method.public:
                await method.serve(client, context)
            else:
                await self._stream(method, client, context)
            return None
        except grpc.aio.InternalError:
            raise asyncio.CancelledError from None  # A write failed: the client is gone.
        except TooMuch as error:
            details = {"client": client or context.peer(), "call": method.path}
            self._log.warning("request refused: over a limit", details | {"why": error.message})
            return _Status.of(error)
        except CoordError as error:
            return _Status.of(error)
        except Exception:
            return self._internal_error(method)

    def _authorize(self, method: _Method, context: Context) -> Hashable:
        """Returns the client whose budgets the call uses."""
        if method.public:
            return ("address", _host(context))
        asking = self._keeper.know(context)
        self._keeper.admit(method.path, asking)
        CALLER.set(asking)
        if self._coordinator.draining:
            raise leaving(self._coordinator)
        return asking.identity or context.peer()

    async def _unary(self, method: _Method, client: Hashable, context: Context) -> bytes:
        raw = await self._receive_one(method, client, context)
        share, queue = method.share, method.path
        if method.request_type is member_pb2.HeartbeatRequest and len(raw) <= LARGE_BYTES:
            request = parse(member_pb2.HeartbeatRequest, raw)
            if request.HasField("open") and not request.beat.session_id:
                queue = "open"
            elif self._renewals.split([request.beat])[1] is None:
                return await self._call(method, client, raw, context)
            elif not (request.HasField("released") or request.HasField("close")):
                share = self._admission.excess
        work = self._call(method, client, raw, context)
        return await share.run((client, queue), work, wait_s=_queue_wait_s(context))

    async def _call(self, method: _Method, client: Hashable, raw: bytes, context: Context) -> bytes:
        request = self._parse(method, raw)
        changing = is_change(request)
        if changing:
            reply = _serialize(await self._change(method, request, context))
        else:
            reply = _serialize(await method.serve(request, context))
        if len(reply) > LARGE_BYTES:
            buffers = self._admission.buffers
            # RESOURCE_EXHAUSTED would tell the caller of a change that it did not happen.
            (buffers.force if changing else buffers.take)(client, len(reply))
            _release_when_done(buffers, client, len(reply))
            self._admission.charge_reply((client, method.path), reply)
        return reply

    async def _change(self, method: _Method, request: Message, context: Context) -> Any:
        if self._stopping:  # It was queued when the others were interrupted.
            raise leaving(self._coordinator)
        task = _current_task()
        self._changes.add(task)
        task.add_done_callback(self._changes.discard)
        try:
            return await method.serve(request, context)
        except asyncio.CancelledError:
            raise OutcomeUnknown(
                f"the call was interrupted at node {self._coordinator.name}; it may have "
                f"happened: try again with the same request id"
            ) from None

    async def _stream(self, method: _Method, client: Hashable, context: Context) -> None:
        """Each response to a request is computed within the share. Later messages are events, which
        their source limits."""
        key, buffers = (client, method.path), self._admission.buffers
        raw = b"" if method.streams_requests else await self._receive_one(method, client, context)
        async with aclosing(self._responses(method, client, raw, context)) as responses:
            requested = True
            while True:
                if requested:
                    step = _next(responses)
                    reply = await method.share.run(key, step, wait_s=_queue_wait_s(context))
                else:
                    reply = await _next(responses)
                if reply is None:
                    return
                if len(reply) <= LARGE_BYTES:
                    await context.write(reply)
                else:
                    if requested:
                        buffers.take(client, len(reply))
                        self._admission.charge_reply(key, reply)
                    else:
                        await self._wait_for_buffer(client, len(reply))
                    try:
                        await context.write(reply)
                    finally:
                        buffers.release(client, len(reply))
                requested, reply = method.streams_requests, None

    async def _responses(
        self, method: _Method, client: Hashable, raw: bytes, context: Context
    ) -> AsyncGenerator[bytes, None]:
        async def requests() -> AsyncIterator[Message]:
            while (received := await self._receive(method, client, context)) is not None:
                yield self._parse(method, received)

        request = requests() if method.streams_requests else self._parse(method, raw)
        async with aclosing(method.serve(request, context)) as responses:
            async for response in responses:
                yield _serialize(response)

    async def _wait_for_buffer(self, client: Hashable, size: int) -> None:
        try:
            async with asyncio.timeout(WRITE_WAIT_S):
                await self._admission.buffers.acquire(client, size)
        except TimeoutError:
            raise TooMuch(
                "this client's streams are read too slowly; resume after the last index received"
            ) from None

    async def _receive_one(self, method: _Method, client: Hashable, context: Context) -> bytes:
        raw = await self._receive(method, client, context)
        if raw is None:
            raise InvalidArgument("the call ended without a request message")
        if len(raw) > LARGE_BYTES:
            self._admission.buffers.take(client, len(raw))
            _release_when_done(self._admission.buffers, client, len(raw))
        ARRIVED_S.set(self._admission.clock.engine_s())
        return raw

    async def _receive(self, method: _Method, client: Hashable, context: Context) -> bytes | None:
        if method.public:
            self._admission.public_reads.take((client, method.path))
        try:
            async with asyncio.timeout(REQUEST_TIMEOUT_S):
                raw = await context.read()
        except TimeoutError:
            raise Unavailable(f"no request arrived within {REQUEST_TIMEOUT_S:.0f} s") from None
        finally:
            if method.public:
                self._admission.public_reads.release((client, method.path))
        if not isinstance(raw, bytes):
            return None
        if len(raw) > (limit := LARGE_BYTES if method.public else most_bytes(method.path)):
            raise TooMuch(f"a request of this kind has at most {limit} bytes", limit=limit)
        return raw

    def _parse(self, method: _Method, raw: bytes) -> Message:
        request = parse(method.request_type, raw)
        if not method.public:
            validate_request(request)
        return request

    def _internal_error(self, method: _Method) -> "_Status":
        reference = self._rng.token(6).hex()
        details = {"call": method.path, "reference": reference}
        logged = self._log.exception("a call failed unexpectedly", details)
        where = f"under {reference}" if logged else "of a failure a few seconds earlier"
        error = CoordError(
            f"{self._coordinator.name} failed on {method.path}: a defect of coord; its log has the "
            f"details {where}",
            reference=reference,
        )
        return _Status.of(error, grpc.StatusCode.INTERNAL)


@dataclass(frozen=True, slots=True)
class _Status:
    code: grpc.StatusCode
    message: str
    trailers: tuple[tuple[str, bytes], ...]

    @classmethod
    def of(cls, error: CoordError, code: grpc.StatusCode | None = None) -> "_Status":
        code = code or grpc.StatusCode[error.code]
        message = error.message[:MESSAGE_MAX]
        details = status_pb2.Status(code=code.value[0], message=message)
        details.details.add().Pack(info(error))
        return cls(code, message, (("grpc-status-details-bin", details.SerializeToString()),))


async def _abort(context: Context, status: _Status) -> NoReturn:
    try:
        await context.abort(status.code, status.message, status.trailers)
    except grpc.aio.AbortError as error:
        # gRPC keeps the exception with the call, to which its traceback refers. Nodes rarely
        # collect old reference cycles, so this one is broken when the call is over.
        _current_task().add_done_callback(partial(_drop_traceback, error))
        raise


def _drop_traceback(error: BaseException, _task: object) -> None:
    error.__traceback__ = None


def _release_when_done(quota: Quota, client: Hashable, units: int) -> None:
    """The task of a call ends when gRPC has sent the status, after the handler has returned."""
    _current_task().add_done_callback(lambda _: quota.release(client, units))


def _current_task() -> asyncio.Task[Any]:
    task = asyncio.current_task()
    assert task is not None
    return task


async def _next(responses: AsyncIterator[bytes]) -> bytes | None:
    return await anext(responses, None)


def _queue_wait_s(context: Context) -> float:
    """At most half of the caller's time, so that it can still try another node."""
    left_s = context.time_remaining()
    return WAIT_MAX_S if left_s is None else min(WAIT_MAX_S, left_s / 2)


def _serialize(message: Message | bytes) -> bytes:
    """Handlers return bytes where one serialization serves many callers."""
    return message if isinstance(message, bytes) else message.SerializeToString()


def _host(context: Context) -> str:
    address = unquote(context.peer())
    return address.removeprefix("ipv4:").removeprefix("ipv6:").rpartition(":")[0] or address


def parse(kind: type[M], raw: bytes) -> M:
    """Raises InvalidArgument."""
    try:
        return kind.FromString(raw)
    except DecodeError:
        raise malformed() from None


def is_change(request: object) -> bool:
    """Whether a unary request may write to the log."""
    if isinstance(request, member_pb2.HeartbeatRequest | member_pb2.WitnessRequest):
        return True
    if isinstance(request, member_pb2.HeirsRequest):
        return bool(request.slot_term.term)
    return hasattr(request, "request_id") and not getattr(request, "dry_run", False)


def info(error: CoordError) -> error_details_pb2.ErrorInfo:
    facts = {name: fact[:MESSAGE_MAX] for name, fact in error.facts.items()}
    return error_details_pb2.ErrorInfo(reason=error.reason, domain=DOMAIN, metadata=facts)


def malformed() -> InvalidArgument:
    return InvalidArgument(
        "the request is no message of this method; compare the client's proto files with "
        "proto/coord/api/v1 of this version"
    )


def endpoints_elsewhere(coordinator: Coordinator) -> list[str]:
    """Where else a client can go: API endpoints of the other nodes that were heard of lately."""
    silent_ms = coordinator.nodes_silent_ms()
    return [
        report.api
        for report in coordinator.nodes()
        if report.api
        and report.node != coordinator.name
        and 0 <= silent_ms.get(NodeName(report.node), -1) < HEARD_LATELY_MS
    ]


HEARD_LATELY_MS: Final = 5_000
"""Nodes report about once a second; after five missed ones a client had better try others first."""


def leaving(coordinator: Coordinator) -> Unavailable:
    others = ", ".join(endpoints_elsewhere(coordinator))
    return Unavailable(
        f"node {coordinator.name} is stopping; go on with another: {others or 'none is known'}",
        endpoints=others,
        leader=coordinator.header().leader or "",
    )


def caller(context: Context) -> str:
    """Who asks, for the audit log: the name that the gate knows them by, else the address.

    Without certificates anybody may call themselves anything in `x-coord-actor`: it is shown beside
    the address, and nothing is decided by it.
    """
    if identity := calling().identity:
        return identity
    host = _host(context)
    for key, said in context.invocation_metadata() or ():
        if key == "x-coord-actor":
            return f"{str(said)[:NAME_MAX]} ({host})"
    return host


NAME_MAX: Final = 100


TOLD_IN_TIME_MS: Final = 200
"""An answer needs its way back: "no majority, nothing was changed" is worth more than silence."""


def handler_timeout_ms(context: Context, most_ms: int) -> int:
    """How long there is to work on an answer that the caller will still hear, at most `most_ms`."""
    left_s = context.time_remaining()
    if left_s is None:
        return most_ms
    left_ms = int(left_s * 1000)
    return max(1, min(most_ms, left_ms - min(TOLD_IN_TIME_MS, left_ms // 5)))
