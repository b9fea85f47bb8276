"""coord.fencing.web: HTTP services that check the term a caller presents."""

import http.client
import json
import threading
from collections.abc import Callable, Iterable, Iterator
from typing import Any
from wsgiref.simple_server import WSGIRequestHandler, WSGIServer, make_server

import pytest

from coord.fencing.terms import Fences, headers
from coord.fencing.web import TermMiddleware, WsgiTermMiddleware

# ---- ASGI, in its own protocol ----


async def shop(scope: Any, receive: Any, send: Any) -> None:
    await send({"type": "http.response.start", "status": 200, "headers": []})
    await send({"type": "http.response.body", "body": b"done"})


async def call_app(
    app: TermMiddleware, method: str, request_headers: dict[str, str]
) -> tuple[int, bytes]:
    sent: list[Any] = []

    async def send(message: Any) -> None:
        sent.append(message)

    raw = [(name.encode(), value.encode()) for name, value in request_headers.items()]
    await app({"type": "http", "method": method, "headers": raw}, None, send)  # type: ignore[arg-type]
    return sent[0]["status"], sent[1]["body"]


async def test_asgi_requests_of_an_older_primary_get_a_conflict() -> None:
    app = TermMiddleware(shop, Fences("payments"))
    assert await call_app(app, "POST", headers(8)) == (200, b"done")
    status, body = await call_app(app, "POST", headers(7))
    assert status == 409
    assert json.loads(body)["reason"] == "STALE_TERM"
    assert json.loads(body)["facts"]["newest"] == "8"


async def test_asgi_writes_need_a_term_and_reads_do_not() -> None:
    app = TermMiddleware(shop, Fences("payments"))
    assert (await call_app(app, "POST", {}))[0] == 400
    assert (await call_app(app, "GET", {}))[0] == 200


async def test_asgi_lifespan_passes() -> None:
    passed = []

    async def app(scope: Any, receive: Any, send: Any) -> None:
        passed.append(scope["type"])

    await TermMiddleware(app, Fences("payments"))({"type": "lifespan"}, None, None)  # type: ignore[arg-type]
    assert passed == ["lifespan"]


# ---- WSGI, over a real server ----


class Quiet(WSGIRequestHandler):
    def log_message(self, format: str, *args: object) -> None:
        pass


class Body:
    """A response body that records when it is closed."""

    def __init__(self, closed: list[str]) -> None:
        self.closed = closed

    def __iter__(self) -> Iterator[bytes]:
        yield b"done"

    def close(self) -> None:
        self.closed.append("closed")


@pytest.fixture
def wsgi() -> Iterator[tuple[WSGIServer, list[str]]]:
    closed: list[str] = []

    def shop(environ: dict[str, Any], start_response: Callable[..., Any]) -> Iterable[bytes]:
        start_response("200 OK", [("Content-Length", "4")])
        return Body(closed)

    app = WsgiTermMiddleware(shop, Fences("payments"))
    server = make_server("127.0.0.1", 0, app, handler_class=Quiet)
    thread = threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.01})
    thread.start()
    yield server, closed
    server.shutdown()
    thread.join()
    server.server_close()


def test_wsgi_requests_of_an_older_primary_get_a_conflict(wsgi: Any) -> None:
    server, closed = wsgi

    def request_status(method: str, request_headers: dict[str, str]) -> tuple[int, bytes]:
        connection = http.client.HTTPConnection("127.0.0.1", server.server_port)
        connection.request(method, "/", headers=request_headers)
        response = connection.getresponse()
        return response.status, response.read()

    assert request_status("POST", headers(8)) == (200, b"done")
    status, body = request_status("POST", headers(7))
    assert closed == ["closed"]  # before the server took the next request
    assert (status, json.loads(body)["reason"]) == (409, "STALE_TERM")
    assert request_status("PUT", {})[0] == 400
    assert request_status("GET", {}) == (200, b"done")
    assert request_status("POST", headers(8)) == (
        200,
        b"done",
    )  # the first request has left the fence


def test_wsgi_workers_that_may_not_share_terms_refuse_writes():
    statuses = []
    app = WsgiTermMiddleware(lambda *_: [], Fences("payments"))
    request = {"REQUEST_METHOD": "POST", "HTTP_X_COORD_TERM": "7", "wsgi.multiprocess": True}
    assert b"directory" in b"".join(app(request, lambda status, _: statuses.append(status)))
    assert statuses == ["503 Service Unavailable"]
