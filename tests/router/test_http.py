"""Unusual requests, streams and downloads through a real HAProxy."""

import asyncio
from contextlib import ExitStack
from types import SimpleNamespace

import pytest

from coord.router.proxy import Server
from tests.support.router import drain
from tools.polling import eventually

pytestmark = pytest.mark.needs("haproxy")

GET, POST, OK = b"GET / HTTP/1.1\r\nhost: x", b"POST / HTTP/1.1\r\nhost: x", b"HTTP/1.1 200 OK"
END = b"\r\n\r\n"
CHUNKED = OK + b"\r\ntransfer-encoding: chunked"
EVENTS = CHUNKED + b"\r\ncontent-type: text/event-stream; charset=utf-8"
UPGRADE = b"\r\nconnection: upgrade\r\nupgrade: other"


@pytest.fixture
async def wire(start, port):
    """A proxy and a server whose bytes the test writes. `exchange` passes two heads through."""
    accepted, proxy = asyncio.Queue(), await start()
    server = await asyncio.start_server(
        lambda *streams: accepted.put_nowait(streams), "127.0.0.1", limit=2**20
    )
    address = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
    await proxy.send_to(Server(address))

    async def exchange(request, response):
        caller, to_proxy = await asyncio.open_connection("127.0.0.1", port, limit=2**20)
        stack.callback(to_proxy.close)
        to_proxy.write(request + END)
        from_proxy, member = await asyncio.wait_for(accepted.get(), 10)
        stack.callback(member.close)
        request = await from_proxy.readuntil(END)
        member.write(response + END)
        response = await caller.readuntil(END)
        return SimpleNamespace(request=request, response=response, caller=caller, member=member)

    with ExitStack() as stack:
        stack.callback(server.close)
        yield SimpleNamespace(proxy=proxy, address=address, exchange=exchange)


async def still_waits(task):
    return bool((await asyncio.wait({task}, timeout=0.3))[1])


async def test_what_common_servers_accept_passes_unchanged(wire):
    headers = (
        b"\r\ncookie: " + b"c" * 65_000,
        b"".join(b"\r\nx-%d: y" % number for number in range(1000)),
        b"\r\nx[y]: 1\r\nx_y: \xc3\xa4",
    )
    for request, response in (
        *((GET + extra, OK + extra) for extra in headers),
        (b"GET /" + b"u" * 60_000 + b" HTTP/1.1\r\nhost: x", OK),
        (b'GET /\xc3\xa4?q={"a"|^}#b HTTP/1.1\r\nhost: x', OK),
        (b"GET http://y/ HTTP/1.1\r\nhost: x", OK),
        (b"DELETE / HTTP/1.0\r\ncontent-length: 1", OK),
        (b"OPTIONS * HTTP/1.1\r\nhost: x", OK),
        (b"PROPFIND / HTTP/1.1", OK),
    ):
        seen = await wire.exchange(request, response)
        assert seen.request.startswith(request)
        assert seen.response.startswith(response)


async def test_a_request_of_ambiguous_length_is_refused(wire, port):
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    writer.write(POST + b"\r\ncontent-length: 1\r\ncontent-length: 2" + END + b"ab")
    assert (await reader.read()).startswith(b"HTTP/1.1 400")
    writer.close()


async def test_a_drain_leaves_streams_for_the_member_to_end(wire):
    streams = [
        await wire.exchange(GET, EVENTS),
        await wire.exchange(GET + UPGRADE, b"HTTP/1.1 101 Switching" + UPGRADE),
    ]
    async with asyncio.timeout(20):
        await wire.proxy.finish(wire.address)
        streams.append(await wire.exchange(GET, EVENTS))
        await drain(wire.proxy, wire)
        for stream in streams:
            stream.member.write(b"3\r\nbye\r\n")
            await stream.caller.readuntil(b"bye\r\n")
        await wire.proxy.disconnect(wire.address)
        for stream in streams:
            [rest] = await asyncio.gather(stream.caller.read(), return_exceptions=True)
            assert rest == b"" or isinstance(rest, ConnectionResetError)


@pytest.mark.parametrize(
    "heads",
    [(GET, OK + b"\r\ncontent-length: 5"), (GET, CHUNKED), (POST, EVENTS)],
    ids=["known length", "chunked", "result in events"],
)
async def test_a_response_that_has_begun_is_waited_for(wire, heads):
    first = await wire.exchange(*heads)
    finishing = asyncio.create_task(wire.proxy.finish(wire.address))
    await eventually(lambda: wire.proxy._waited_for)
    assert await still_waits(finishing)
    second = await wire.exchange(*heads)
    first.member.write(b"0" + END)
    await asyncio.wait_for(finishing, 20)
    draining = asyncio.create_task(drain(wire.proxy, wire))
    assert await still_waits(draining)
    second.member.write(b"0" + END)
    await asyncio.wait_for(draining, 20)


async def test_callers_are_not_held_for_responses_like_one_that_did_not_end(wire):
    await wire.exchange(GET, CHUNKED)
    finishing = asyncio.create_task(wire.proxy.finish(wire.address))
    while not wire.proxy._waited_for:
        assert await still_waits(finishing)
    finishing.cancel()
    await wire.exchange(GET, CHUNKED)
    await asyncio.wait_for(drain(wire.proxy, wire), 20)
