"""Middleware that checks terms in an HTTP service that is itself the protected resource.

    app = TermMiddleware(app, Fences("payments"))                       # ASGI
    application = WsgiTermMiddleware(application, Fences("payments"))   # WSGI

The primary sends `coord.fencing.terms.headers(term)` with each request. docs/how-to/fencing.md
lists the requests that are refused. The body of a refusal is JSON with the error's `reason`,
`message` and `facts`.
"""

import json
import socket
from collections.abc import Awaitable, Callable, Iterable, Iterator, MutableMapping
from contextlib import AsyncExitStack, ExitStack, closing, suppress
from functools import partial
from typing import Any, Final, TypeAlias

from coord.errors import InvalidArgument, StaleTerm, Unavailable
from coord.fencing.callers import Caller
from coord.fencing.terms import SLOT_HEADER, TERM_HEADER, Fences, parse_headers

__all__ = ["TermMiddleware", "WsgiTermMiddleware"]

READ_METHODS: Final = frozenset({"GET", "HEAD", "OPTIONS"})
STATUS: Final = {
    InvalidArgument: "400 Bad Request",
    StaleTerm: "409 Conflict",
    Unavailable: "503 Service Unavailable",
}

Message: TypeAlias = MutableMapping[str, Any]
Receive: TypeAlias = Callable[[], Awaitable[Message]]
Send: TypeAlias = Callable[[Message], Awaitable[None]]
AsgiApp: TypeAlias = Callable[[Message, Receive, Send], Awaitable[None]]
WsgiApp: TypeAlias = Callable[[dict[str, Any], Callable[..., Any]], Iterable[bytes]]


class TermMiddleware:
    """Wraps an ASGI application, and checks the term of each request that may write."""

    def __init__(self, app: AsgiApp, fences: Fences) -> None:
        self._app = app
        self._fences = fences

    async def __call__(self, scope: Message, receive: Receive, send: Send) -> None:
        if scope["type"] != "http" or scope["method"] in READ_METHODS:
            await self._app(scope, receive, send)
            return
        request_headers = {
            name.decode("latin-1").lower(): value.decode("latin-1")
            for name, value in scope["headers"]
        }
        async with AsyncExitStack() as in_flight:
            try:
                slot, term = parse_headers(request_headers)
                await in_flight.enter_async_context(self._fences.admitted_task(slot, term))
            except (InvalidArgument, StaleTerm, Unavailable) as error:
                await _send_error(error, send)
                return
            caller, more_body = Caller(self._fences, slot, term), True

            async def receive_body() -> Message:
                nonlocal more_body
                # After the body, an application only listens for a disconnection.
                message = await (caller.wait(receive) if more_body else receive())
                more_body = message.get("more_body", False)
                return message

            await self._app(scope, receive_body, partial(caller.wait, send))


class WsgiTermMiddleware:
    """For WSGI applications, on servers with threads, worker processes or both."""

    def __init__(self, app: WsgiApp, fences: Fences) -> None:
        self._app = app
        self._fences = fences

    def __call__(
        self, environ: dict[str, Any], start_response: Callable[..., Any]
    ) -> Iterable[bytes]:
        if environ["REQUEST_METHOD"] in READ_METHODS:
            return self._app(environ, start_response)
        request_headers = {
            name: environ[variable]
            for name in (TERM_HEADER, SLOT_HEADER)
            if (variable := "HTTP_" + name.upper().replace("-", "_")) in environ
        }
        with ExitStack() as in_flight:
            try:
                slot, term = parse_headers(request_headers)
                if environ.get("wsgi.multiprocess"):
                    self._fences.require_shared()
                in_flight.enter_context(self._fences.admitted(slot, term))
            except (InvalidArgument, StaleTerm, Unavailable) as error:
                body = _error_body(error)
                headers = [
                    ("Content-Type", "application/json"),
                    ("Content-Length", str(len(body))),
                ]
                start_response(STATUS[type(error)], headers)
                return [body]
            caller, body_stream = Caller(self._fences, slot, term), environ.get("wsgi.input")
            connection = environ.get("gunicorn.socket") or environ.get("werkzeug.socket")
            disconnect = partial(_disconnect, connection or body_stream)
            environ["wsgi.input"] = _Input(body_stream, partial(caller.blocking, disconnect))
            response = self._app(environ, start_response)
            chunks = in_flight.enter_context(closing(caller.sending(response, disconnect)))
            return _FencedResponse(response, chunks, in_flight.pop_all())


def _disconnect(connection: Any) -> None:
    """Does nothing if the server does not expose its socket."""
    with (
        suppress(AttributeError, OSError, ValueError),
        socket.fromfd(connection.fileno(), socket.AF_INET, socket.SOCK_STREAM) as duplicate,
    ):
        duplicate.shutdown(socket.SHUT_RDWR)


class _Input:
    """`wsgi.input`, with each read inside `waiting()`."""

    def __init__(self, stream: Any, waiting: Callable[[], Any]) -> None:
        self._stream = stream
        self._waiting = waiting

    def __getattr__(self, name: str) -> Any:
        found = getattr(self._stream, name)
        return self._waiting()(found) if name.startswith("read") else found

    def __iter__(self) -> Iterator[bytes]:
        return self

    def __next__(self) -> bytes:
        line: bytes = self.readline()
        if not line:
            raise StopIteration
        return line


class _FencedResponse:
    """Keeps the request in flight until the response is sent: the application may still write."""

    def __init__(self, response: object, chunks: Iterator[bytes], in_flight: ExitStack) -> None:
        self._response = response
        self._chunks = chunks
        self._in_flight = in_flight

    def __iter__(self) -> Iterator[bytes]:
        return self._chunks

    def close(self) -> None:
        """Called by the server in every case."""
        with self._in_flight:
            close = getattr(self._response, "close", None)
            if close is not None:
                close()


async def _send_error(error: InvalidArgument | StaleTerm | Unavailable, send: Send) -> None:
    body = _error_body(error)
    headers = [
        (b"content-type", b"application/json"),
        (b"content-length", str(len(body)).encode()),
    ]
    status = int(STATUS[type(error)].split()[0])
    await send({"type": "http.response.start", "status": status, "headers": headers})
    await send({"type": "http.response.body", "body": body})


def _error_body(error: InvalidArgument | StaleTerm | Unavailable) -> bytes:
    body = {"reason": error.reason, "message": error.message, "facts": error.facts}
    return json.dumps(body).encode()
