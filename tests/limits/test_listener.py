"""The bounded listener, on both event loops, with and without TLS."""

import asyncio
import errno
import os
import socket
import ssl

import pytest

from coord.config.certs import create_authority, issue
from coord.config.tls import TlsIdentity
from coord.limits.listener import Listener
from tests.support.engine.linked_nodes import contexts, read_until_closed
from tests.support.waiting import until


@pytest.fixture(params=["asyncio", "uvloop"])
def run(request):
    """Runs a coroutine, and fails if the event loop would have logged an error."""
    errors = []
    with asyncio.Runner(loop_factory=pytest.importorskip(request.param).new_event_loop) as runner:
        runner.get_loop().set_exception_handler(lambda _, context: errors.append(context))
        yield runner.run
    assert errors == []


@pytest.fixture
def certificates(tmp_path):
    create_authority(tmp_path)
    return contexts(tmp_path, "n1")


@pytest.fixture(params=["plain", "tls"])
def tls(request):
    return request.getfixturevalue("certificates") if request.param == "tls" else (None, None)


class Echo(asyncio.Protocol):
    def __init__(self, connection):
        self.connection = connection

    def data_received(self, data):
        self.connection.in_use = data == b"use"
        self.connection.transport.write(data)


def listen(kind=socket.socket, **options):
    sock = kind()
    sock.bind(("127.0.0.1", 0))
    sock.listen(256)
    return Listener(sock, Echo, **options)


async def connect(listener, context: ssl.SSLContext | None = None):
    return await asyncio.open_connection(
        "127.0.0.1", listener.port, ssl=context, server_hostname="n1" if context else None
    )


async def echoes(client, payload=b"use"):
    reader, writer = client
    writer.write(payload)
    return await asyncio.wait_for(reader.read(100), 20) == payload


def descriptors():
    return len(os.listdir("/proc/self/fd"))


def test_idle_connections_are_evicted_and_those_in_use_are_not(run, tls):
    async def scenario():
        listener = listen(limit=4, tls=tls[0], handshake_timeout_s=60)
        first = await connect(listener, tls[1])
        assert await echoes(first)
        before = descriptors()
        idle = [socket.create_connection(("127.0.0.1", listener.port)) for _ in range(100)]
        async with asyncio.timeout(20):
            while not readable(idle[96]):
                assert descriptors() <= before + len(idle) + 3
                await asyncio.sleep(0)
        last = await connect(listener, tls[1])
        assert await echoes(last)
        assert await echoes(first)
        assert idle[0].recv(1) == b""
        await listener.close()
        assert not listener._connections
        for client in (first[1], last[1], *idle):
            client.close()

    run(scenario())


def test_a_new_connection_is_refused_only_while_all_are_in_use(run, tls):
    async def scenario():
        listener = listen(limit=1, tls=tls[0])
        first = await connect(listener, tls[1])
        assert await echoes(first)
        refused = await connect(listener)
        assert await read_until_closed(refused[0]) == b""
        assert await echoes(first, b"done")
        second = await connect(listener, tls[1])
        assert await echoes(second)
        assert await read_until_closed(first[0]) == b""
        await listener.close()
        for _, writer in (first, refused, second):
            writer.close()

    run(scenario())


@pytest.mark.parametrize("sent", [b"", b"\x16\x03\x01", b"GET / HTTP/1.1\r\n\r\n"])
def test_a_failed_handshake_releases_its_descriptor(run, certificates, sent):
    async def scenario():
        listener = listen(limit=4, tls=certificates[0], handshake_timeout_s=0.05)
        counts = set()  # Not from before the first: libuv then opens a spare descriptor.
        for _ in range(3):
            with socket.create_connection(("127.0.0.1", listener.port)) as client:
                client.sendall(sent)
                await until(lambda: readable(client))
            await until(lambda: not listener._connections)
            counts.add(descriptors())
        assert len(counts) == 1
        await listener.close()

    run(scenario())


def readable(sock):
    try:
        sock.recv(1, socket.MSG_PEEK | socket.MSG_DONTWAIT)
    except OSError as error:
        return not isinstance(error, BlockingIOError)
    return True


def test_accepting_resumes_after_descriptors_ran_out(run):
    class Exhausted(socket.socket):
        failures = 2

        def accept(self):
            if self.failures:
                self.failures -= 1
                raise OSError(errno.EMFILE, "Too many open files")
            return super().accept()

    async def scenario():
        listener = listen(Exhausted, limit=4)
        client = await connect(listener)
        assert await echoes(client)
        await listener.close()
        client[1].close()

    run(scenario())


def test_slow_handshakes_are_spaced_out(run, tmp_path):
    files = [create_authority(tmp_path), *issue(tmp_path, "n1")]
    identity = TlsIdentity(*files, *(path.read_bytes() for path in files))

    async def scenario():
        server, client = identity.peer_contexts()
        assert server.handshake_s > 0
        server.handshake_s = 0.02
        listener, now_s = listen(limit=8, tls=server), asyncio.get_running_loop().time
        started_s = now_s()
        clients = await asyncio.gather(*(connect(listener, client) for _ in range(6)))
        assert now_s() - started_s > 0.19
        for connection in clients:
            assert await echoes(connection)
            connection[1].transport.abort()
        await listener.close()

    run(scenario())
