"""coord.fencing.rpc: gRPC services that check the term a caller presents."""

import asyncio
from collections.abc import AsyncIterator, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import grpc
import grpc.aio
import pytest

from coord.client.transport.channel import error_of
from coord.errors import InvalidArgument, StaleTerm
from coord.fencing.rpc import TermInterceptor, ThreadTermInterceptor
from coord.fencing.terms import Fences, headers

OPTIONS = [("grpc.so_reuseport", 0)]


def service(**methods: Any) -> grpc.GenericRpcHandler:
    """Messages are bytes."""
    handlers = {
        "Pay": grpc.unary_unary_rpc_method_handler(methods["pay"]),
        "Get": grpc.unary_unary_rpc_method_handler(methods["pay"]),
        "PayAll": grpc.unary_stream_rpc_method_handler(methods["pay_all"]),
    }
    return grpc.method_handlers_generic_handler("shop.Ledger", handlers)


async def call_ledger(channel: grpc.aio.Channel, method: str, metadata: dict[str, str]) -> bytes:
    """Raises the CoordError that the service returned."""
    call = channel.unary_unary(f"/shop.Ledger/{method}")
    try:
        response: bytes = await call(b"17", metadata=tuple(metadata.items()))
    except grpc.aio.AioRpcError as failure:
        raise error_of(failure) from None
    return response


async def check(port: int) -> None:
    async with grpc.aio.insecure_channel(f"127.0.0.1:{port}") as channel:
        assert await call_ledger(channel, "Pay", headers(8)) == b"17"
        with pytest.raises(StaleTerm, match="it has seen term 8") as refused:
            await call_ledger(channel, "Pay", headers(7))
        assert refused.value.facts["newest"] == "8"
        with pytest.raises(InvalidArgument, match="x-coord-term"):
            await call_ledger(channel, "Pay", {})
        assert await call_ledger(channel, "Get", {}) == b"17"
        stream = channel.unary_stream("/shop.Ledger/PayAll")
        metadata = tuple(headers(8).items())
        assert [response async for response in stream(b"17", metadata=metadata)] == [b"17", b"17"]
        with pytest.raises(grpc.aio.AioRpcError):
            [response async for response in stream(b"17", metadata=tuple(headers(7).items()))]


async def test_a_service_on_an_event_loop_refuses_stale_terms() -> None:
    async def pay(request: bytes, context: Any) -> bytes:
        return request

    async def pay_all(request: bytes, context: Any) -> AsyncIterator[bytes]:
        yield request
        yield request

    guard = TermInterceptor(Fences("payments"), reading=["/shop.Ledger/Get"])
    server = grpc.aio.server(interceptors=[guard], options=OPTIONS)
    server.add_generic_rpc_handlers([service(pay=pay, pay_all=pay_all)])
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    try:
        await check(port)
    finally:
        await server.stop(0)


async def test_a_service_with_threads_refuses_stale_terms() -> None:
    def pay(request: bytes, context: Any) -> bytes:
        return request

    def pay_all(request: bytes, context: Any) -> Iterator[bytes]:
        yield request
        yield request

    guard = ThreadTermInterceptor(Fences("payments"), reading=["/shop.Ledger/Get"])
    server = grpc.server(ThreadPoolExecutor(2), interceptors=[guard], options=OPTIONS)
    server.add_generic_rpc_handlers([service(pay=pay, pay_all=pay_all)])
    port = server.add_insecure_port("127.0.0.1:0")
    server.start()
    try:
        await check(port)
    finally:
        server.stop(0).wait()


def echo(requests, context):
    yield from requests


async def echo_async(requests, context):
    async for request in requests:
        yield request


@pytest.mark.parametrize("handler", [echo, echo_async])
async def test_a_busy_stream_yields_to_a_newer_term_at_a_synchronous_handler(handler, tmp_path):
    guard = TermInterceptor(Fences("payments", directory=tmp_path), reading=["/shop.Ledger/Get"])
    server = grpc.aio.server(ThreadPoolExecutor(4), interceptors=[guard], options=OPTIONS)
    streams = {"Echo": grpc.stream_stream_rpc_method_handler(handler)}
    ledger = service(pay=lambda request, _: request, pay_all=lambda request, _: [request] * 2)
    server.add_generic_rpc_handlers([ledger, grpc.method_handlers_generic_handler("s", streams)])
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()

    async def send(call):
        await call.write(b"old")
        await call.read()

    async def keep_sending(call, until):
        while not until.done():
            await send(call)

    try:
        async with grpc.aio.insecure_channel(f"127.0.0.1:{port}") as channel:
            old = channel.stream_stream("/s/Echo")(metadata=tuple(headers(7).items()))
            await send(old)
            new = asyncio.create_task(check(port))
            with pytest.raises(grpc.aio.AioRpcError, match="refuses term 7"):
                await keep_sending(old, new)
            await new
    finally:
        await server.stop(0)
