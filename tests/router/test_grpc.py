"""grpcio's calls through a real HAProxy."""

import asyncio
import signal
import socket
from contextlib import AsyncExitStack
from dataclasses import replace

import grpc
import pytest

from coord.errors import ConfigError
from coord.router.certificates import read_certificates
from coord.router.haproxy import HAProxy
from coord.router.proxy import Server
from tests.support import pki
from tests.support.router import disconnect, drain, until_held
from tools.polling import eventually

pytestmark = [pytest.mark.slow, pytest.mark.needs("haproxy")]

OPTIONS = [("grpc.enable_http_proxy", 0), ("grpc.use_local_subchannel_pool", 1)]


class Shop:
    """Answers with its name. The request b"slow" waits for `finish`."""

    async def listen(self, stack, name, leaf=None):
        self.name, self.executed, self.finish, self.running = name, [], asyncio.Event(), 0
        methods = {
            "Pay": grpc.unary_unary_rpc_method_handler(self._pay),
            "List": grpc.unary_stream_rpc_method_handler(self._list),
        }
        server = grpc.aio.server(handlers=[grpc.method_handlers_generic_handler("Shop", methods)])
        if leaf:
            credentials = grpc.ssl_server_credentials([(leaf.key, leaf.pem)])
            port = server.add_secure_port("127.0.0.1:0", credentials)
        else:
            port = server.add_insecure_port("127.0.0.1:0")
        self.address = f"127.0.0.1:{port}"
        self.server = Server(self.address, "n1")
        await server.start()
        stack.push_async_callback(server.stop, None)
        return self

    async def _list(self, request, context):
        for _ in range(400):
            yield bytes(50_000)

    async def _pay(self, request, context):
        self.executed.append(request)
        self.running += 1
        try:
            if request == b"slow":
                await self.finish.wait()
            return self.name
        finally:
            self.running -= 1


@pytest.fixture
async def stack(start):
    async with AsyncExitStack() as stack:
        yield stack


def connect(stack, port, authority=None):
    if authority:
        credentials = grpc.ssl_channel_credentials(authority.pem)
        channel = grpc.aio.secure_channel(f"127.0.0.1:{port}", credentials, OPTIONS)
    else:
        channel = grpc.aio.insecure_channel(f"127.0.0.1:{port}", OPTIONS)
    stack.push_async_callback(channel.close)
    return channel.unary_unary("/Shop/Pay")


def write_files(folder, authority):
    leaf = pki.leaf(authority)
    files = {"listen_cert": leaf.pem, "listen_key": leaf.key, "member_ca": authority.pem}
    for name, content in files.items():
        (folder / name).write_bytes(content)
    return {name: folder / name for name in files}


@pytest.mark.parametrize("tls", [False, True])
async def test_each_call_on_one_channel_is_finished_or_held(start, stack, port, tmp_path, tls):
    authority = pki.authority("ca") if tls else None
    proxy = await start(protocol="grpc", **write_files(tmp_path, authority) if tls else {})
    a, b = [await Shop().listen(stack, name, tls and pki.leaf(authority)) for name in (b"a", b"b")]
    pay = connect(stack, port, authority)
    await proxy.send_to(a.server)
    for old, new in ((a, b), (b, a)):
        slow = asyncio.gather(*(pay(b"slow") for _ in range(120)))
        await eventually(lambda old=old: old.running == 120)
        await proxy.send_to()
        draining = asyncio.create_task(drain(proxy, old))
        held = asyncio.gather(*(pay(b"") for _ in range(250)))
        await until_held(proxy, 250)
        assert not draining.done()
        old.finish.set()
        await draining
        await proxy.disconnect(old.address)
        await proxy.send_to(new.server)
        assert (set(await slow), set(await held)) == ({old.name}, {new.name})
    assert [await pay(b"") for _ in range(20)] == [b"a"] * 20
    assert int((await proxy._admin.statistics())["s0"]["reuse"]) >= 19


async def test_a_cancelled_call_ends_at_the_member_or_never_reaches_it(start, stack, port):
    proxy, shop = await start(protocol="grpc"), await Shop().listen(stack, b"a")
    pay = connect(stack, port)
    held = pay(b"held")
    await until_held(proxy, 1)
    held.cancel()
    await until_held(proxy, 0)
    await proxy.send_to(shop.server)
    running = pay(b"slow")
    await eventually(lambda: shop.running)
    running.cancel()
    await eventually(lambda: not shop.running)
    assert shop.executed == [b"slow"]


@pytest.mark.parametrize("fault", ["lost term", "crash"])
async def test_a_call_that_a_member_had_is_not_reported_as_refused(
    start, stack, port, tmp_path, fault
):
    """Clients in Go and Java would send it again."""
    proxy, shop = await start(protocol="grpc"), await Shop().listen(stack, b"a")
    pay = connect(stack, port)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        # A second proxy stands in for a member's process, which can be killed.
        member = HAProxy(replace(proxy._settings, protocol="tcp", state=tmp_path), [listener])
        stack.push_async_callback(member.stop)
        await member.start()
        await member.send_to(shop.server)
        server = Server(f"127.0.0.1:{listener.getsockname()[1]}")
    await proxy.send_to(server)
    await pay(b"")
    running = [pay(b"slow") for _ in range(3)]
    await eventually(lambda: shop.running == 3)
    if fault == "crash":
        member._child.send_signal(signal.SIGKILL)
    else:
        await disconnect(proxy, server)
    successor = await Shop().listen(stack, b"b")
    await proxy.send_to(successor.server)
    for call in running:
        assert await asyncio.wait_for(call.code(), 20) == grpc.StatusCode.UNAVAILABLE
        assert "502" in await call.details()
    assert (await pay(b""), successor.executed) == (b"b", [b""])

    async def none_is_left():
        return (await proxy._admin.statistics())["BACKEND"]["scur"] == "1"

    await eventually(none_is_left)


async def test_a_member_with_a_wrong_certificate_gets_no_call(start, stack, port, tmp_path):
    authority = pki.authority("ca")
    proxy = await start(protocol="grpc", hold_timeout_ms=500, **write_files(tmp_path, authority))
    for leaf in (pki.leaf(pki.authority("other")), pki.leaf(authority, "n2", hosts=["n2"])):
        shop = await Shop().listen(stack, b"a", leaf)
        await proxy.send_to(shop.server)
        assert await connect(stack, port, authority)(b"").code() == grpc.StatusCode.UNAVAILABLE
        assert not shop.executed


async def test_a_renewed_certificate_is_used_and_a_bad_one_is_not(start, stack, port, tmp_path):
    first, second = pki.authority("first"), pki.authority("second")
    files = write_files(tmp_path, first) | {"member_ca": None}
    proxy, shop = await start(protocol="grpc", **files), await Shop().listen(stack, b"a")
    await proxy.send_to(shop.server)
    files["listen_cert"].write_bytes(pki.leaf(second).pem)
    with pytest.raises(ConfigError, match="a certificate and its unencrypted key"):
        read_certificates(replace(proxy._settings, **files))
    await proxy.prepare(proxy._settings)
    await proxy.reload()
    assert "keeps its previous certificates" in proxy.warnings()[0].message
    running = connect(stack, port, first)(b"slow")
    await eventually(lambda: shop.running)
    write_files(tmp_path, second)
    await proxy.prepare(proxy._settings)
    await proxy.reload()
    assert (await connect(stack, port, second)(b""), proxy.warnings()) == (b"a", [])
    shop.finish.set()
    assert await running == b"a"


async def test_a_stream_that_is_read_slowly_blocks_no_other_method(start, stack, port):
    proxy, shop = await start(protocol="grpc"), await Shop().listen(stack, b"a")
    if await proxy._admin.major_version() < 3:
        pytest.skip("needs HAProxy 3.0, which can give each method a connection of its own")
    await proxy.send_to(shop.server)
    async with grpc.aio.insecure_channel(f"127.0.0.1:{port}", OPTIONS) as channel:
        pay, items = channel.unary_unary("/Shop/Pay"), channel.unary_stream("/Shop/List")(b"")
        await items.read()
        assert [await pay(b"", timeout=10) for _ in range(200)] == [b"a"] * 200
        items.cancel()
