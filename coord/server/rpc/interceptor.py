"""Wraps every rpc handler: authorization, admission, parsing, validation and error statuses.

Every method is registered with gRPC as client-streaming, which is the same on the wire. For a unary
method gRPC would otherwise receive the whole request, without a timeout, before the caller has
been authorized or counted.

An unexpected exception is logged, and the caller only gets a reference.
"""

import asyncio
import logging
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Container, Hashable
from contextlib import aclosing
from copy import copy
from dataclasses import dataclass
from typing import Any, Final, TypeAlias

import grpc
from google.protobuf import message_factory
from google.protobuf.descriptor import MethodDescriptor
from google.protobuf.message import Message

from coord.api.v1 import member_pb2
from coord.errors import CoordError, InvalidArgument, OutcomeUnknown, TooMuch, Unavailable
from coord.interfaces import RandomSource
from coord.limits.logs import RateLimitedLog
from coord.limits.quota import Quota
from coord.limits.scheduler import LoopShare
from coord.node.apply_monitor import fallen_behind
from coord.node.interface import Coordinator
from coord.node.receipts import Shown
from coord.server.rpc.admission import LARGE_BYTES, CallAdmission
from coord.server.rpc.auth import (
    CALLER,
    ROLE_PERMISSIONS,
    RPC_PERMISSIONS,
    ApiCaller,
    Authorizer,
    Permission,
    max_request_bytes,
)
from coord.server.rpc.context import ARRIVED_S, Context, peer_host, queue_timeout_s
from coord.server.rpc.renewals import RenewalFilter
from coord.server.rpc.status import ErrorStatus, stopping_error
from coord.server.rpc.transport import Handler
from coord.server.rpc.validation import is_change, parse, validate_request
from coord.wire.identity import check_named, foreign_error, receipt_in

log = logging.getLogger(__name__)

REQUEST_TIMEOUT_S: Final = 10.0
"""From a call's headers to the end of its request, and between reflection requests."""
WRITE_WAIT_S: Final = 10.0
"""How long a stream waits for its client's other streams to read their messages."""
IDENTITY_WAIT_MS: Final = 2_000
"""How long a call waits for a restarted node to learn which cluster it belongs to."""
STATUS_TIMEOUT_S: Final = 1.0
"""How long a stopping node waits for the statuses of interrupted calls to be sent."""

Serve: TypeAlias = Callable[[Any, Context], Awaitable[Any]]
Wrapper: TypeAlias = Callable[[str, Serve], Serve]
"""Takes a method's path and its handler, and returns a handler that wraps it."""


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


class Interceptor:
    """Builds the gRPC handlers, and tracks their calls so that it can end them at shutdown."""

    def __init__(
        self,
        coordinator: Coordinator,
        rng: RandomSource,
        authorizer: Authorizer,
        admission: CallAdmission,
        renewals: RenewalFilter,
        wrapper: Wrapper | None = None,
    ) -> None:
        self._coordinator = coordinator
        self._rng = rng
        self._authorizer = authorizer
        self._admission = admission
        self._renewals = renewals
        self._wrapper = wrapper
        self._log = RateLimitedLog(log)
        self._stopping = False
        self._changes: set[asyncio.Task[Any]] = set()
        """Calls that may have written to the log and have not been answered."""
        self._running_changes: set[asyncio.Task[Any]] = set()
        """Those whose handler has not returned."""
        self._streams: set[asyncio.Task[Any]] = set()
        """Open Session, Watch, health and reflection streams."""
        self._open_streams: dict[asyncio.Task[Any], tuple[_Method, Context, ApiCaller | None]] = {}
        self._ended: dict[asyncio.Task[Any], Unavailable] = {}
        """Streams that `_end_stream` has cancelled, with the status to send."""

    def handler(self, descriptor: MethodDescriptor, serve: Callable[..., Any]) -> Handler:
        """Wraps `serve(request, context)`: a coroutine function for a unary response, an async
        generator for a stream. For Session it is `serve(client, context)`, which reads and writes
        the stream itself."""
        method = self._describe(descriptor, serve)

        async def handle(_requests: object, context: Context) -> bytes | None:
            result = await self._serve(method, context)
            if isinstance(result, ErrorStatus):
                await result.abort(context)
            return result

        wrapped: Serve = handle
        if self._wrapper and not method.public:
            wrapped = self._wrapper(method.path, handle)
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
        await _cancel_calls(self._changes)

    async def interrupt_streams(self) -> None:
        """After `interrupt_changes`: ends all open streams with UNAVAILABLE.

        Streams never end by themselves, so gRPC would cancel them after its grace period. It does
        that with a GOAWAY frame that carries an error, which grpcio clients print to stderr.
        """
        await _cancel_calls(self._streams)

    async def end_untrusted_streams(self) -> None:
        """Ends the streams whose CA was removed, or whose caller's rights have changed. Their
        clients connect again, and are then admitted or refused like any other."""
        for task, (_, context, caller) in list(self._open_streams.items()):
            await asyncio.sleep(0)  # Each check may verify signatures.
            try:
                if task in self._open_streams:
                    self._authorizer.check_stream(context, caller)
            except Unavailable as error:
                self._end_stream(task, error)

    def end_sessions(self, error: Unavailable, keep: Container[asyncio.Task[Any]] = ()) -> None:
        """Ends the Session streams, except those whose tasks are in `keep`."""
        for task, (method, *_) in self._open_streams.items():
            if method.request_type is member_pb2.SessionRequest and task not in keep:
                self._end_stream(task, error)

    def end_calls(self, error: Unavailable, keep: Container[asyncio.Task[Any]] = ()) -> None:
        """As `end_sessions`, but also ends Watch streams, and changes with OutcomeUnknown."""
        for task, (method, *_) in self._open_streams.items():
            if not method.public and task not in keep:
                self._end_stream(task, error)
        for task in self._running_changes:
            task.cancel()

    def _end_stream(self, task: asyncio.Task[Any], error: Unavailable) -> None:
        if task not in self._ended:
            self._ended[task] = copy(error)  # Each raise adds to an exception's traceback.
            task.cancel()

    def _check_progress(self) -> None:
        if self._coordinator.apply_monitor.behind:
            raise fallen_behind(self._coordinator.name)

    def _describe(self, descriptor: MethodDescriptor, serve: Callable[..., Any]) -> _Method:
        path = f"/{descriptor.containing_service.full_name}/{descriptor.name}"
        admission, permission = self._admission, RPC_PERMISSIONS.get(path)
        public, streams = not path.startswith("/coord."), descriptor.server_streaming
        if permission is Permission.JOIN:
            quota = admission.sessions if streams else admission.member_calls
        elif streams:
            quota = admission.public_streams if public else admission.watches
        else:
            quota = admission.calls
        # Members list the nodes before they join, and reads are paused while many are joining.
        is_read = public or (permission is Permission.READ and descriptor.name != "ListNodes")
        return _Method(
            path=path,
            serve=serve,
            request_type=message_factory.GetMessageClass(descriptor.input_type),
            public=public,
            streams_requests=descriptor.client_streaming,
            streams_responses=streams,
            quota=quota,
            share=admission.reads if is_read else admission.commands,
        )

    async def _serve(self, method: _Method, context: Context) -> bytes | ErrorStatus | None:
        client: Hashable = ""
        try:
            confirmed = method.public or self._check_cluster(context)
            client = self._authorize(method, context)
            method.quota.take(client)
            _release_when_done(method.quota, client, 1)
            if not method.public and (receipt := receipt_in(context.invocation_metadata() or ())):
                self._examine_receipt(receipt, context)
            if not confirmed:
                await self._coordinator.read_barrier(timeout_ms=IDENTITY_WAIT_MS)
                if not self._check_cluster(context):
                    raise foreign_error()
                self._authorizer.check_stream(context, CALLER.get())
            if not method.streams_responses:
                return await self._unary(method, client, context)
            await self._serve_stream(method, client, context)
            return None
        except grpc.aio.InternalError:
            raise asyncio.CancelledError from None  # A write failed: the client is gone.
        except TooMuch as error:
            details = {"client": client or context.peer(), "call": method.path}
            self._log.warning("request refused: over a limit", details | {"why": error.message})
            return ErrorStatus.from_error(error)
        except CoordError as error:
            return ErrorStatus.from_error(error)
        except Exception:
            return self._internal_error(method)

    def _authorize(self, method: _Method, context: Context) -> Hashable:
        """Returns the client whose budgets the call uses."""
        if method.public:
            return ("address", peer_host(context))
        caller = self._authorizer.authenticate(context, is_stream=method.streams_responses)
        self._authorizer.authorize(method.path, caller)
        CALLER.set(caller)
        if self._coordinator.draining:
            raise stopping_error(self._coordinator)
        return caller.identity or context.peer()

    def _examine_receipt(self, receipt: bytes, context: Context) -> None:
        """The role counts and not the rpc, because a member's first call is a read too."""
        caller, host = CALLER.get(), peer_host(context)
        client = f"'{caller.identity}' at {host}" if caller.identity else host
        read_only = ROLE_PERMISSIONS[caller.role] == {Permission.READ}
        self._coordinator.examine_receipt(Shown(receipt, client, read_only))

    def _check_cluster(self, context: Context) -> bool:
        return check_named(context.invocation_metadata() or (), self._coordinator.state.settings)

    async def _unary(self, method: _Method, client: Hashable, context: Context) -> bytes:
        raw = await self._receive_one(method, client, context)
        share, queue = method.share, method.path
        if method.request_type is member_pb2.HeartbeatRequest and len(raw) <= LARGE_BYTES:
            request = parse(member_pb2.HeartbeatRequest, raw)
            if request.HasField("open") and not request.beat.session_id:
                queue = "open"
            elif self._renewals.split([request.beat])[1] is None:
                return await self._call(method, client, raw, context)
            elif not any(request.HasField(part) for part in ("released", "close", "exited")):
                share = self._admission.excess
        work = self._call(method, client, raw, context)
        if self._admission.is_exempt(method.path.rpartition("/")[2]):
            return await self._admission.run_exempt(work)
        return await share.run((client, queue), work, wait_s=queue_timeout_s(context))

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
            raise stopping_error(self._coordinator)
        self._check_progress()
        task = _track_current_task(self._changes)
        self._running_changes.add(task)
        try:
            return await method.serve(request, context)
        except asyncio.CancelledError:
            raise OutcomeUnknown(
                f"the call was interrupted at node {self._coordinator.name}; it may have "
                f"happened: try again with the same request id"
            ) from None
        finally:
            self._running_changes.discard(task)

    async def _serve_stream(self, method: _Method, client: Hashable, context: Context) -> None:
        if self._stopping:
            raise stopping_error(self._coordinator)
        if not method.public:
            self._check_progress()
        task = _track_current_task(self._streams)
        self._open_streams[task] = (method, context, None if method.public else CALLER.get())
        try:
            if method.streams_requests and not method.public:
                await method.serve(client, context)
            else:
                await self._write_responses(method, client, context)
        except asyncio.CancelledError:
            if not self._stopping and task not in self._ended:
                raise
            task.uncancel()
            raise self._ended.get(task) or stopping_error(self._coordinator) from None
        finally:
            del self._open_streams[task]
            self._ended.pop(task, None)

    async def _write_responses(self, method: _Method, client: Hashable, context: Context) -> None:
        """Each response to a request is computed within the share. Later messages are events, which
        their source limits."""
        key, buffers = (client, method.path), self._admission.buffers
        raw = b"" if method.streams_requests else await self._receive_one(method, client, context)
        async with aclosing(self._responses(method, client, raw, context)) as responses:
            requested = True
            while True:
                if requested:
                    step = _next(responses)
                    reply = await method.share.run(key, step, wait_s=queue_timeout_s(context))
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
        if len(raw) > (limit := LARGE_BYTES if method.public else max_request_bytes(method.path)):
            raise TooMuch(
                f"a request of this kind has at most {limit} bytes", limit=limit, size=len(raw)
            )
        return raw

    def _parse(self, method: _Method, raw: bytes) -> Message:
        request = parse(method.request_type, raw)
        if not method.public:
            validate_request(request)
        return request

    def _internal_error(self, method: _Method) -> ErrorStatus:
        reference = self._rng.token(6).hex()
        details = {"call": method.path, "reference": reference}
        logged = self._log.exception("a call failed unexpectedly", details)
        where = f"under {reference}" if logged else "of a similar failure a few seconds earlier"
        error = CoordError(
            f"node {self._coordinator.name} hit an internal error in {method.path}; its log has "
            f"the details {where}",
            reference=reference,
        )
        return ErrorStatus.from_error(error, grpc.StatusCode.INTERNAL)


def _release_when_done(quota: Quota, client: Hashable, units: int) -> None:
    """The task of a call ends when gRPC has sent the status, after the handler has returned."""
    _current_task().add_done_callback(lambda _: quota.release(client, units))


def _track_current_task(calls: set[asyncio.Task[Any]]) -> asyncio.Task[Any]:
    """Keeps the current call's task in `calls` until its status has been sent."""
    task = _current_task()
    calls.add(task)
    task.add_done_callback(calls.discard)
    return task


async def _cancel_calls(calls: set[asyncio.Task[Any]]) -> None:
    """Cancels the handlers and waits for their statuses to be sent."""
    if cancelled := set(calls):
        for task in cancelled:
            task.cancel()
        await asyncio.wait(cancelled, timeout=STATUS_TIMEOUT_S)


def _current_task() -> asyncio.Task[Any]:
    task = asyncio.current_task()
    assert task is not None
    return task


async def _next(responses: AsyncIterator[bytes]) -> bytes | None:
    return await anext(responses, None)


def _serialize(message: Message | bytes) -> bytes:
    """Handlers return bytes where one serialization serves many callers."""
    return message if isinstance(message, bytes) else message.SerializeToString()
