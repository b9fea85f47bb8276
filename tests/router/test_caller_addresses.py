"""The service behind a router on all interfaces learns each caller's address in its usual form."""

import asyncio
import socket
from contextlib import AsyncExitStack, ExitStack, suppress
from ipaddress import ip_address

import pytest

from coord.net.sockets import bind
from coord.router import run
from coord.router.proxy import Server
from coord.router.settings import RouterSettings

pytestmark = [
    pytest.mark.needs("haproxy"),
    pytest.mark.skipif(not socket.has_dualstack_ipv6(), reason="needs IPv6"),
]


@pytest.mark.parametrize("caller", ["127.0.0.1", "::1"])
async def test_both_headers_have_the_address_as_it_is(tmp_path, caller):
    accepted = asyncio.Queue()
    async with AsyncExitStack() as stack, asyncio.timeout(60):
        reserved = stack.enter_context(bind("*", 0, socket.SOCK_STREAM))
        port = reserved.getsockname()[1]
        service = await asyncio.start_server(lambda *ends: accepted.put_nowait(ends), "127.0.0.1")
        stack.callback(service.close)
        settings = RouterSettings(group="web", host="*", port=port, id="r", state=tmp_path)
        proxy = (await run._prepare_proxy(settings, stack.enter_context(ExitStack())))(settings)
        stack.push_async_callback(proxy.stop)
        await proxy.start()
        address = f"127.0.0.1:{service.sockets[0].getsockname()[1]}"
        await proxy.send_to(Server(address, proxy_header=True))
        _, calling = await asyncio.open_connection(caller, port)
        stack.callback(calling.close)
        calling.write(b"GET / HTTP/1.1\r\nHost: web\r\n\r\n")
        request = b""
        while not request:  # On a busy machine, HAProxy may give an attempt up.
            reader, writer = await accepted.get()
            stack.callback(writer.close)
            with suppress(asyncio.IncompleteReadError, ConnectionError):
                proxy_header = await reader.readuntil(b"GET /")
                request = await reader.readuntil(b"\r\n\r\n")
    assert f"x-forwarded-for: {caller}\r\n".encode() in request
    assert proxy_header[16:].startswith(ip_address(caller).packed)
