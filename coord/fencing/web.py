"""Middleware for HTTP services that are the protected resource: requests present their term.

    app = TermMiddleware(app, Fences("payments"))                       # ASGI
    application = WsgiTermMiddleware(application, Fences("payments"))   # WSGI

The primary sends `coord.fencing.terms.headers(term)` with each request. Requests that only read
(GET, HEAD, OPTIONS) need none; WebSockets are not checked. Answers of its own: 409 for a stale
term, 400 without a proper one, 503 while an older primary's request does not end; each as JSON with
the error's reason, message and facts.
"""

import json
from collections.abc import Awaitable, Callable, Iterable, Iterator, MutableMapping
from contextlib import AsyncExitStack, ExitStack
from typing import Any, Final, TypeAlias

from coord.errors import InvalidArgument, StaleTerm, Unavailable
from coord.fencing.terms import SLOT_HEADER, TERM_HEADER, Fences, presented

READING: Final = frozenset({"GET", "HEAD", "OPTIONS"})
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
    """For ASGI applications."""

    def __init__(self, app: AsgiApp, fences: Fences) -> None:
        self._app = app
        self._fences = fences

    async def __call__(self, scope: Message, receive: Receive, send: Send) -> None:
        async with AsyncExitStack() as under_way:
            if scope["type"] == "http" and scope["method"] not in READING:
                told = {
                    name.decode("latin-1").lower(): value.decode("latin-1")
                    for name, value in scope["headers"]
                }
                try:
                    slot, term = presented(told)
                    await under_way.enter_async_context(self._fences.admitted_task(slot, term))
                except (InvalidArgument, StaleTerm, Unavailable) as error:
                    await _refuse(error, send)
                    return
            await self._app(scope, receive, send)


class WsgiTermMiddleware:
    """For WSGI applications, on servers with threads, worker processes or both."""

    def __init__(self, app: WsgiApp, fences: Fences) -> None:
        self._app = app
        self._fences = fences

    def __call__(
        self, environ: dict[str, Any], start_response: Callable[..., Any]
    ) -> Iterable[bytes]:
        if environ["REQUEST_METHOD"] in READING:
            return self._app(environ, start_response)
        told = {
            name: environ[variable]
            for name in (TERM_HEADER, SLOT_HEADER)
            if (variable := "HTTP_" + name.upper().replace("-", "_")) in environ
        }
        with ExitStack() as under_way:
            try:
                slot, term = presented(told)
                if environ.get("wsgi.multiprocess"):
                    self._fences.require_shared()
                under_way.enter_context(self._fences.admitted(slot, term))
            except (InvalidArgument, StaleTerm, Unavailable) as error:
                body = _body(error)
                headers = [
                    ("Content-Type", "application/json"),
                    ("Content-Length", str(len(body))),
                ]
                start_response(STATUS[type(error)], headers)
                return [body]
            answer = self._app(environ, start_response)
            return _Answer(answer, under_way.pop_all())


class _Answer:
    """The application may still work while its answer is being sent."""

    def __init__(self, answer: Iterable[bytes], under_way: ExitStack) -> None:
        self._answer = answer
        self._under_way = under_way

    def __iter__(self) -> Iterator[bytes]:
        return iter(self._answer)

    def close(self) -> None:
        """Called by the server in every case."""
        with self._under_way:
            close = getattr(self._answer, "close", None)
            if close is not None:
                close()


async def _refuse(error: InvalidArgument | StaleTerm | Unavailable, send: Send) -> None:
    body = _body(error)
    headers = [
        (b"content-type", b"application/json"),
        (b"content-length", str(len(body)).encode()),
    ]
    status = int(STATUS[type(error)].split()[0])
    await send({"type": "http.response.start", "status": status, "headers": headers})
    await send({"type": "http.response.body", "body": body})


def _body(error: InvalidArgument | StaleTerm | Unavailable) -> bytes:
    told = {"reason": error.reason, "message": error.message, "facts": error.facts}
    return json.dumps(told).encode()
