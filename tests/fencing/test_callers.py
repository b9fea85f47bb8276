"""Which waits for a caller are interrupted. test_frozen_callers.py has real servers."""

import asyncio
import io
import socket
import threading
from contextlib import closing, nullcontext
from math import inf
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import grpc
import pytest

from coord.errors import StaleTerm
from coord.fencing import callers
from coord.fencing.callers import Caller
from coord.fencing.rpc import TermInterceptor, ThreadTermInterceptor
from coord.fencing.terms import headers
from coord.fencing.web import TermMiddleware, WsgiTermMiddleware, _disconnect
from coord.system.threads import NoThread

SCOPE = {
    "type": "http",
    "method": "POST",
    "headers": [(b"x-coord-term", b"7"), (b"x-coord-slot", b"1")],
}
ENVIRON = {"REQUEST_METHOD": "POST", "HTTP_X_COORD_TERM": "7", "HTTP_X_COORD_SLOT": "1"}


class Fences:
    """Term 7 of slot 1 is stale from the third check on."""

    _timeout_s = 0.02
    checks = 0

    def admitted(self, slot, term):
        return nullcontext()

    admitted_task = admitted

    def check(self, slot, term):
        assert (slot, term) == (1, 7)
        self.checks += 1
        if self.checks >= 3:
            raise StaleTerm("there is a newer term")


@pytest.fixture
def fences(monkeypatch):
    monkeypatch.setattr(callers, "CHECK_S", 0.001)
    return Fences()


@pytest.fixture
def caller(fences):
    return Caller(fences, 1, 7)


async def test_a_wait_lasts_until_the_term_is_stale_and_no_other_begins(caller):
    assert await caller.wait(asyncio.sleep, 0, "item") == "item"
    with pytest.raises(StaleTerm):
        await caller.wait(asyncio.sleep, 20)
    with pytest.raises(StaleTerm):
        await caller.wait(pytest.fail, "it was called")


def test_a_wait_works_without_asyncio(caller):
    async def echo(item):
        return item

    with pytest.raises(StopIteration, match="item"):
        caller.wait(echo, "item").send(None)


def test_a_disconnection_does_not_look_like_the_end_of_the_response(caller):
    disconnected = threading.Event()
    items = caller.sending(["last"], disconnected.set)
    assert next(items) == "last"
    assert disconnected.wait(20)
    with pytest.raises(StaleTerm):
        next(items)


@pytest.mark.parametrize("kind", ["receive", "send"])
async def test_asgi_waits_for_the_body_and_the_response_are_interrupted(fences, kind):
    async def app(scope, receive, send):
        assert scope == SCOPE
        assert await receive() == {"more_body": True}
        await (receive() if kind == "receive" else send(20))

    delays = iter([0, 20])
    with pytest.raises(StaleTerm):
        await TermMiddleware(app, fences)(
            SCOPE, lambda: asyncio.sleep(next(delays), {"more_body": True}), asyncio.sleep
        )


async def test_an_asgi_application_may_listen_for_a_disconnection_to_its_end(fences):
    async def app(scope, receive, send):
        await receive()
        with pytest.raises(StaleTerm):
            await send(20)
        assert await receive() == {}

    await TermMiddleware(app, fences)(SCOPE, lambda: asyncio.sleep(0, {}), asyncio.sleep)


@pytest.mark.parametrize("key", ["gunicorn.socket", "werkzeug.socket", "wsgi.input"])
@pytest.mark.parametrize("reads", [False, True])
def test_a_wsgi_caller_is_disconnected_through_the_socket_that_the_server_shows(fences, key, reads):
    def app(environ, _):
        yield environ["wsgi.input"].read(1) if reads else b"chunk"

    own, frozen = socket.socketpair()
    with own, frozen:
        body = SimpleNamespace(read=own.recv)
        shown = SimpleNamespace(read=own.recv, fileno=own.fileno)
        environ = ENVIRON | {"wsgi.input": body} | {key: shown}
        response = WsgiTermMiddleware(app, fences)(environ, None)
        with closing(response), pytest.raises(StaleTerm):
            [own.recv(1) for _ in response]


def test_a_wsgi_body_can_be_read_by_lines(fences):
    def app(environ, _):
        assert environ["wsgi.input"].closed is False
        return list(environ["wsgi.input"])

    fences.checks = -inf
    environ = ENVIRON | {"wsgi.input": io.BytesIO(b"a\nb")}
    with closing(WsgiTermMiddleware(app, fences)(environ, None)) as response:
        assert list(response) == [b"a\n", b"b"]


@pytest.mark.parametrize("method", ["cancel", "abort"])
def test_a_threaded_grpc_handler_is_interrupted_as_its_server_allows(fences, method):
    ended = threading.Event()
    context = Mock(
        ["invocation_metadata", "set_trailing_metadata", "set_code", "set_details", method]
    )
    context.invocation_metadata.return_value = headers(7, 1).items()
    getattr(context, method).side_effect = lambda *_: ended.set()
    handler = grpc.stream_stream_rpc_method_handler(lambda requests, _: requests)
    guarded = ThreadTermInterceptor(fences).intercept_service(
        lambda _: handler, Mock(method="/s/Pay")
    )
    assert list(guarded.stream_stream(iter(ended.wait, True), context)) == []
    context.set_code.assert_called_with(grpc.StatusCode.FAILED_PRECONDITION)


@pytest.mark.parametrize("reads", [False, True])
async def test_the_reads_and_writes_of_a_grpc_context_are_interrupted(fences, reads):
    async def serve(_, context):
        assert context.peer() == "ann"
        await (context.read() if reads else context.write(20))

    context = Mock(peer=lambda: "ann", abort=AsyncMock(), invocation_metadata=headers(7, 1).items)
    context.read, context.write = lambda: asyncio.sleep(20), asyncio.sleep
    find = AsyncMock(return_value=grpc.stream_stream_rpc_method_handler(serve))
    guarded = await TermInterceptor(fences).intercept_service(find, Mock(method="/s/Pay"))
    await guarded.stream_stream(None, context)
    assert context.abort.call_args.args[0] is grpc.StatusCode.FAILED_PRECONDITION


async def test_a_handler_that_reads_from_the_context_gets_no_stale_message(fences):
    received = []

    async def serve(_, context):
        while (message := await context.read()) is not grpc.aio.EOF:
            received.append(message)

    context = Mock(read=AsyncMock(side_effect=[1, 2, 3, 4, grpc.aio.EOF]), abort=AsyncMock())
    context.invocation_metadata.return_value = [("x-coord-term", "7"), ("x-coord-slot", "1")]
    handler = await TermInterceptor(fences).intercept_service(
        AsyncMock(return_value=grpc.stream_unary_rpc_method_handler(serve)), Mock(method="/a/b")
    )
    await handler.stream_unary(None, context)
    assert received == [1, 2]
    context.abort.assert_awaited_once()


def test_a_threaded_handler_of_an_asyncio_server_is_closed_while_it_sends(fences):
    closed = threading.Event()

    def serve(*_):
        try:
            yield "unread"
        finally:
            closed.set()

    context = Mock(["invocation_metadata", "set_trailing_metadata", "set_code", "set_details"])
    context.invocation_metadata.return_value = headers(7, 1).items()
    guarded = ThreadTermInterceptor(fences).intercept_service(
        lambda _: grpc.unary_stream_rpc_method_handler(serve), Mock(method="/s/Pay")
    )
    fences.checks = -inf
    responses = guarded.unary_stream(None, context)
    assert next(responses) == "unread"
    fences.check = Mock(side_effect=StaleTerm("there is a newer term"))
    assert closed.wait(20)
    context.set_code.assert_called_with(grpc.StatusCode.FAILED_PRECONDITION)


@pytest.mark.parametrize("error", [AttributeError, OSError, ValueError])
def test_a_hidden_or_closed_socket_is_left_alone(error):
    _disconnect(Mock(fileno=(fileno := Mock(side_effect=error))))
    fileno.assert_called_once()


def test_all_waits_share_one_thread_that_outlasts_a_shortage(fences, caller, monkeypatch):
    start = Mock(side_effect=[None, NoThread, None, None])
    monkeypatch.setattr(callers, "start_thread", start)
    watcher, fences.checks = callers._Watcher(), inf
    with watcher.watching(caller, 0, "first"), watcher.watching(caller, 0, "second"):
        start.call_args.args[0]()
    started = [one.args[0] for one in start.call_args_list]
    assert started == [watcher._run, "first", "second", "first"]
