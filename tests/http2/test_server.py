"""Our gRPC server, as gRPC's own client finds it."""

import asyncio
import ssl
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from typing import Any

import grpc
import grpc.aio
import pytest
from hpack import Encoder

from coord.core.state import Settings
from coord.http2 import frames
from coord.http2.connection import Connection
from coord.http2.server import Handler, Server
from coord.server.serve import LOOK_S

PATIENCE_S = 20


class Echo:
    """One method of each kind."""

    def __init__(self) -> None:
        self.ended: list[str] = []
        self.waiting = asyncio.Event()

    async def once(self, asked: bytes, call: Any) -> bytes:
        if asked == b"abort":
            await call.abort(grpc.StatusCode.ABORTED, "as ünwished: 100 %", (("why-bin", b"\0"),))
        if asked == b"fail":
            raise ZeroDivisionError
        return asked

    async def often(self, asked: bytes, call: Any) -> None:
        for _ in range(20):
            await call.write(asked)

    async def iterate(self, asked: Any, call: Any) -> AsyncIterator[bytes]:
        async for one in asked:
            yield one

    async def wait(self, asked: Any, call: Any) -> None:
        self.waiting.set()
        try:
            await asyncio.Event().wait()
        finally:
            self.ended.append(str(call.time_remaining() is None))

    async def slowly(self, asked: Any, call: Any) -> None:
        """Takes one message at a time, and rests after each."""

        def take(one: bytes) -> float:
            call.send(one)
            return 0.001

        await call.each(take)

    def service(self, asked: Any) -> "Handler | None":
        made: dict[str, Any] = {
            "/echo/once": grpc.unary_unary_rpc_method_handler(self.once, None, bytes),
            "/echo/often": grpc.unary_stream_rpc_method_handler(self.often, None, bytes),
            "/echo/iterate": grpc.stream_stream_rpc_method_handler(self.iterate, None, bytes),
            "/echo/wait": grpc.stream_stream_rpc_method_handler(self.wait, None, bytes),
            "/echo/slowly": grpc.stream_stream_rpc_method_handler(self.slowly, None, bytes),
        }
        return made.get(asked.method)


@asynccontextmanager
async def serving(look_s: float = 1.0) -> AsyncIterator[tuple[grpc.aio.Channel, Echo, Server]]:
    server = Server(guard=lambda method, handler: handler, message_max=3 << 20, look_s=look_s)
    echo = Echo()
    server.add_generic_rpc_handlers([echo])  # type: ignore[list-item]
    server.start("127.0.0.1", 0)
    options = [("grpc.max_receive_message_length", -1)]
    async with (
        asyncio.timeout(PATIENCE_S),
        grpc.aio.insecure_channel(f"127.0.0.1:{server.port}", options) as channel,
    ):
        yield channel, echo, server
    await server.stop()


def run(scene: Callable[[], Any]) -> None:
    asyncio.run(scene())


async def failure(call: Any) -> grpc.aio.AioRpcError:
    with pytest.raises(grpc.aio.AioRpcError) as raised:
        await call
    return raised.value


def test_messages_larger_than_all_windows_come_through_both_ways() -> None:
    async def scene() -> None:
        async with serving() as (channel, _, _):
            large = bytes(range(256)) * 10_000
            assert await channel.unary_unary("/echo/once")(large) == large
            got = [one async for one in channel.unary_stream("/echo/often")(large)]
            assert got == [large] * 20
            call = channel.stream_stream("/echo/iterate")(iter([large, b"", large]))
            assert [one async for one in call] == [large, b"", large]

    run(scene)


def test_an_error_comes_with_its_words_and_its_bytes() -> None:
    async def scene() -> None:
        async with serving() as (channel, _, _):
            once = channel.unary_unary("/echo/once")
            error = await failure(once(b"abort"))
            assert (error.code(), error.details()) == (
                grpc.StatusCode.ABORTED,
                "as ünwished: 100 %",
            )
            assert dict(error.trailing_metadata())["why-bin"] == b"\0"
            assert (await failure(once(b"fail"))).code() is grpc.StatusCode.UNKNOWN
            too_long = await failure(once(bytes(4 << 20)))
            assert too_long.code() is grpc.StatusCode.RESOURCE_EXHAUSTED
            unknown = await failure(channel.unary_unary("/echo/nothing")(b""))
            assert unknown.code() is grpc.StatusCode.UNIMPLEMENTED

    run(scene)


def test_a_handler_ends_with_its_caller_s_deadline_interest_or_connection() -> None:
    async def scene() -> None:
        async with serving() as (channel, echo, _):
            wait = channel.stream_stream("/echo/wait")
            late = wait(timeout=0.05)
            assert await late.code() is grpc.StatusCode.DEADLINE_EXCEEDED
            given_up = wait()
            echo.waiting.clear()
            await echo.waiting.wait()
            given_up.cancel()
            while len(echo.ended) < 2:  # noqa: ASYNC110 -- the server's side has no event
                await asyncio.sleep(0.005)
            echo.waiting.clear()
            cut_off = wait()
            await echo.waiting.wait()
            await channel.close()
            while len(echo.ended) < 3:  # noqa: ASYNC110
                await asyncio.sleep(0.005)
            assert cut_off.done()
            assert echo.ended == ["False", "True", "True"]

    run(scene)


def test_whoever_rests_between_messages_misses_none() -> None:
    async def scene() -> None:
        async with serving() as (channel, _, _):
            sent = [bytes((number,)) for number in range(20)]
            assert [one async for one in channel.stream_stream("/echo/slowly")(iter(sent))] == sent

    run(scene)


def test_a_connection_whose_other_end_is_silent_is_closed() -> None:
    async def scene() -> None:
        async with serving(look_s=0.01) as (_, _, server):
            reader, writer = await asyncio.open_connection("127.0.0.1", server.port)
            with suppress(ConnectionResetError):
                while await reader.read(1000):
                    pass
            writer.close()

    run(scene)


def test_a_caller_is_not_pinged_between_its_heartbeats_but_is_closed_once_it_has_gone(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    pinged_at: list[int] = []

    class Watched(Connection):
        def ping(self) -> None:
            pinged_at.append(self.quiet)
            super().ping()

    monkeypatch.setattr("coord.http2.server.Connection", Watched)

    async def scene() -> None:
        async with serving(look_s=0.02) as (_, _, server):
            reader, writer = await asyncio.open_connection("127.0.0.1", server.port)
            asking = [(":path", "/echo/wait"), ("content-type", "application/grpc")]
            asked = frames.frame(frames.HEADERS, frames.END_HEADERS, 1, Encoder().encode(asking))
            writer.write(frames.PREFACE + frames.settings({}) + asked)
            with suppress(ConnectionResetError):
                await reader.read()
            writer.close()

    run(scene)
    assert min(pinged_at) * LOOK_S > Settings().lease_max_ms / 3000


def test_whom_tls_does_not_let_in_keeps_nobody_from_being_looked_after() -> None:
    async def scene() -> None:
        ways_in = [ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)]
        server = Server(guard=lambda _, handler: handler, message_max=1000, look_s=0.01)
        server.start("127.0.0.1", 0, tls=lambda: ways_in.pop() if ways_in else None)
        async with asyncio.timeout(PATIENCE_S):
            for said in (b"no handshake", b""):
                reader, writer = await asyncio.open_connection("127.0.0.1", server.port)
                writer.write(said)
                with suppress(ConnectionResetError):
                    while await reader.read(1000):
                        pass
                writer.close()
        await server.stop()

    run(scene)


def test_a_server_that_stops_says_so_to_those_who_wait() -> None:
    async def scene() -> None:
        async with serving() as (channel, echo, server):
            call = channel.stream_stream("/echo/wait")()
            await echo.waiting.wait()
            await server.stop(0.01)
            assert await call.code() is grpc.StatusCode.UNAVAILABLE

    run(scene)


def test_a_call_that_is_taken_back_at_once_leaves_nothing() -> None:
    """Its handler never began. Thousands of such calls would fill what a connection may have."""

    async def scene() -> None:
        async with serving(look_s=60) as (_, _, server):
            _, writer = await asyncio.open_connection("127.0.0.1", server.port)
            asking = [(":path", "/echo/wait"), ("content-type", "application/grpc")]
            block = Encoder().encode(asking)
            asked = frames.frame(frames.HEADERS, frames.END_HEADERS, 1, block)
            writer.write(frames.PREFACE + frames.settings({}) + asked + frames.reset(1, 8))
            while not any(one._newest for one in server._connections):  # noqa: ASYNC110
                await asyncio.sleep(0.001)
            while any(one.calls for one in server._connections):  # noqa: ASYNC110
                await asyncio.sleep(0.001)
            writer.close()

    run(scene)
