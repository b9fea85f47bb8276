"""Interceptors that check terms in a gRPC service that is itself the protected resource.

    fences = Fences("payments")
    grpc.aio.server(interceptors=[TermInterceptor(fences, reading=["/shop.Ledger/Get"])])
    grpc.server(pool, interceptors=[ThreadTermInterceptor(fences)])

The primary sends `coord.fencing.terms.headers(term)` as metadata. Errors have the same form as
those of coord's nodes: a stale term gives FAILED_PRECONDITION with google.rpc.ErrorInfo (reason
STALE_TERM). Each message of a request stream is checked, so a busy stream cannot keep a newer
primary waiting.
"""

import inspect
import weakref
from collections.abc import (
    AsyncGenerator,
    AsyncIterator,
    Awaitable,
    Callable,
    Collection,
    Generator,
    Iterator,
)
from contextlib import aclosing, contextmanager, suppress
from functools import partial
from typing import TYPE_CHECKING, Any, Final, TypeAlias

import grpc
import grpc.aio
from google.rpc import error_details_pb2, status_pb2

from coord.errors import CoordError
from coord.fencing.callers import Caller
from coord.fencing.terms import Fences, parse_headers

__all__ = ["TermInterceptor", "ThreadTermInterceptor"]

_END: Final = object()

if TYPE_CHECKING:
    Handler: TypeAlias = grpc.RpcMethodHandler[Any, Any]
else:
    Handler = grpc.RpcMethodHandler  # Generic for type checkers only.


class TermInterceptor(grpc.aio.ServerInterceptor):
    """For `grpc.aio` servers."""

    def __init__(self, fences: Fences, reading: Collection[str] = ()) -> None:
        """`reading`: methods ("/package.Service/Method") that need no term."""
        self._fences = fences
        self._reading = frozenset(reading)

    async def intercept_service(
        self,
        continuation: Callable[[grpc.HandlerCallDetails], Awaitable[Handler | None]],
        handler_call_details: grpc.HandlerCallDetails,
    ) -> Handler | None:
        """gRPC calls this for each request. It adds the term check to the handler."""
        handler = await continuation(handler_call_details)
        if handler is None or handler_call_details.method in self._reading:
            return handler
        kind, serve = _unwrap_handler(handler)
        if not (inspect.iscoroutinefunction(serve) or inspect.isasyncgenfunction(serve)):
            return _guard_threaded(handler, self._fences)  # The server runs it in its thread pool.

        async def guarded(request: Any, context: Any) -> Any:
            try:
                slot, term = parse_headers(_metadata(context))
                async with self._fences.admitted_task(slot, term):
                    caller = Caller(self._fences, slot, term)
                    if handler.request_streaming:
                        request = _checked_async(request, caller)
                    watched = context if kind == "unary_unary" else _StreamContext(context, caller)
                    response = serve(request, watched)
                    if not inspect.isasyncgen(response):
                        return await response
                    await _write_all(response, watched)
            except CoordError as error:
                await context.abort(*_status(error))

        return _wrap_handler(handler, kind, guarded)


class ThreadTermInterceptor(grpc.ServerInterceptor):
    """For `grpc.server`, which serves each call in a thread."""

    def __init__(self, fences: Fences, reading: Collection[str] = ()) -> None:
        """`reading`: methods ("/package.Service/Method") that need no term."""
        self._fences = fences
        self._reading = frozenset(reading)

    def intercept_service(
        self,
        continuation: Callable[[grpc.HandlerCallDetails], Handler | None],
        handler_call_details: grpc.HandlerCallDetails,
    ) -> Handler | None:
        """gRPC calls this for each request. It adds the term check to the handler."""
        handler = continuation(handler_call_details)
        if handler is None or handler_call_details.method in self._reading:
            return handler
        return _guard_threaded(handler, self._fences)


def _guard_threaded(handler: Handler, fences: Fences) -> Handler:
    kind, serve = _unwrap_handler(handler)

    @contextmanager
    def admitted(request: Any, context: Any) -> Iterator[tuple[Any, Caller]]:
        slot, term = parse_headers(_metadata(context))
        with fences.admitted(slot, term):
            caller = Caller(fences, slot, term)
            if handler.request_streaming:
                request = _checked(request, caller, partial(_end_call, context, caller))
            yield request, caller

    def guarded(request: Any, context: Any) -> Any:
        try:
            with admitted(request, context) as (checked, _):
                return serve(checked, context)
        except CoordError as error:
            _set_status(context, error)
            context.abort(*_status(error)[:2])

    def guarded_stream(request: Any, context: Any) -> Iterator[Any]:
        def respond() -> Generator[Any, None, None]:
            try:
                with admitted(request, context) as (checked, caller):
                    responses = serve(checked, context)
                    try:
                        yield from caller.sending(
                            responses, partial(_end_call, context, caller, own)
                        )
                    finally:
                        if hasattr(responses, "close"):
                            responses.close()
            except CoordError as error:
                _set_status(context, error)

        stream = respond()
        own = weakref.proxy(stream)  # gRPC closes an unfinished stream by dropping it.
        return stream

    return _wrap_handler(handler, kind, guarded_stream if handler.response_streaming else guarded)


def _set_status(context: Any, error: CoordError) -> None:
    code, message, details = _status(error)
    context.set_trailing_metadata(details)
    context.set_code(code)
    context.set_details(message)


def _end_call(context: Any, caller: Caller, stream: Any = None) -> None:
    """Interrupts a threaded handler's wait. In a `grpc.aio` server it cannot be cancelled."""
    assert caller.error
    if hasattr(context, "cancel"):
        context.cancel()
        return
    _set_status(context, caller.error)
    with suppress(ValueError, ReferenceError, grpc.aio.BaseError):  # It has resumed or ended.
        if stream is None:
            context.abort(*_status(caller.error))
        else:
            stream.close()


def _checked(requests: Iterator[Any], caller: Caller, end: Callable[[], None]) -> Iterator[Any]:
    while True:
        with caller.blocking(end):
            request = next(requests, _END)
        if request is _END:
            return
        caller.check()
        yield request


async def _checked_async(requests: AsyncIterator[Any], caller: Caller) -> AsyncIterator[Any]:
    requests = aiter(requests)
    while (request := await caller.wait(anext, requests, _END)) is not _END:
        caller.check()
        yield request


class _StreamContext:
    """A `grpc.aio.ServicerContext` whose reads and writes can be interrupted."""

    def __init__(self, context: Any, caller: Caller) -> None:
        self._context = context
        self._caller = caller

    async def read(self) -> Any:
        request = await self._caller.wait(self._context.read)
        if request is not grpc.aio.EOF:
            self._caller.check()
        return request

    async def write(self, message: Any) -> None:
        await self._caller.wait(self._context.write, message)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._context, name)


def _unwrap_handler(handler: Handler) -> tuple[str, Callable[[Any, Any], Any]]:
    kind = "_".join(
        "stream" if streaming else "unary"
        for streaming in (handler.request_streaming, handler.response_streaming)
    )
    return kind, getattr(handler, kind)


def _wrap_handler(handler: Handler, kind: str, serve: Callable[[Any, Any], Any]) -> Handler:
    build = getattr(grpc, f"{kind}_rpc_method_handler")
    wrapped: Handler = build(
        serve,
        request_deserializer=handler.request_deserializer,
        response_serializer=handler.response_serializer,
    )
    return wrapped


def _metadata(context: Any) -> dict[str, str]:
    return {name: value for name, value in context.invocation_metadata() if isinstance(value, str)}


async def _write_all(responses: AsyncGenerator[Any, Any], context: Any) -> None:
    # The handler's cleanup may write too, so it must run before a newer term is admitted.
    async with aclosing(responses):
        async for response in responses:
            await context.write(response)


def _status(error: CoordError) -> tuple[grpc.StatusCode, str, tuple[tuple[str, bytes], ...]]:
    code = grpc.StatusCode[error.code]
    status = status_pb2.Status(code=code.value[0], message=error.message)
    status.details.add().Pack(
        error_details_pb2.ErrorInfo(reason=error.reason, domain="coord", metadata=error.facts)
    )
    return code, error.message, (("grpc-status-details-bin", status.SerializeToString()),)
