"""A busy event loop gets gRPC's waiting events in bulk, not one in each iteration."""

import asyncio
import select
import socket
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path

import grpc.aio
import pytest
import uvloop

from coord.client.transport.channel import open_channel
from coord.net import grpc_events
from coord.net.grpc_events import prompt_events
from tests.support.node.loops import running

STREAMS = 900
BUSY_S = 0.02


async def count_iterations():
    """The iterations of a busy loop until every stream has had a reply."""
    opened, reply = asyncio.Semaphore(0), asyncio.Event()

    async def serve(request, context):
        opened.release()
        await reply.wait()
        await context.write(b"reply")

    with prompt_events():
        server = grpc.aio.server()
    methods = {"Call": grpc.unary_stream_rpc_method_handler(serve)}
    server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("Test", methods)])
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    async with open_channel(f"127.0.0.1:{port}", None, {}) as channel:
        reads = []
        for _ in range(STREAMS):
            reads.append(asyncio.create_task(channel.unary_stream("/Test/Call")(b"").read()))
            await opened.acquire()
        reply.set()
        iterations = 0
        while not all(read.done() for read in reads) and iterations < STREAMS // 3:
            time.sleep(BUSY_S)  # noqa: ASYNC251 -- the other work of a busy loop
            await asyncio.sleep(0)
            iterations += 1
        for read in reads:
            read.cancel()
    await server.stop(None)
    return iterations


@pytest.mark.slow
@pytest.mark.parametrize("loop", ["asyncio", "uvloop"])
def test_replies_on_many_streams_take_few_iterations(loop):
    # In a new process, because the loops of earlier tests may still read gRPC's socket.
    command = [sys.executable, "-m", __name__, loop]
    root = Path(__file__).parents[2]
    output = subprocess.run(command, cwd=root, capture_output=True, check=True, timeout=100).stdout
    assert int(output) < STREAMS // 6


async def test_the_loop_is_left_as_it_was():
    loop = asyncio.get_running_loop()
    before = loop.add_reader
    with prompt_events(), prompt_events():
        assert loop.add_reader != before
    assert loop.add_reader == before


if __name__ == "__main__":
    print({"asyncio": asyncio, "uvloop": uvloop}[sys.argv[1]].run(count_iterations()))


def test_no_wakeup_is_lost_if_an_event_cannot_be_delivered():
    events = ["closed loop"] * 20 + ["reply"]
    delivered = []
    wakeups, thread = socket.socketpair()
    wakeups.__class__ = grpc_events._Wakeups

    def handle_events():
        wakeups.recv(1)
        while events:
            if (event := events.pop(0)) == "closed loop":
                raise RuntimeError("Event loop is closed")
            delivered.append(event)

    with wakeups, thread:
        wakeups.setblocking(False)
        thread.send(b"1" * len(events))
        while select.select([wakeups], [], [], 0)[0]:
            grpc_events._handle_all(wakeups, handle_events)
    assert delivered == ["reply"]


@pytest.mark.parametrize("moment", range(1, 5))
def test_no_wakeup_is_lost_if_another_loop_reads_the_socket_meanwhile(moment):
    events, reads = ["early"] * 11, []

    class Interrupted(socket.socket):
        def recv(self, *arguments):
            reads.append(arguments)
            if len(reads) == moment:  # The other loop handles everything, and one event follows.
                with suppress(BlockingIOError):
                    super().recv(100)
                events[:] = ["the server has stopped"]
                thread.send(b"1")
            return super().recv(*arguments)

    def handle_events():
        with suppress(BlockingIOError):
            wakeups.recv(1)
        events.clear()

    reader, thread = socket.socketpair()
    with Interrupted(fileno=reader.detach()) as wakeups, thread:
        wakeups.setblocking(False)
        thread.send(b"1" * len(events))
        while select.select([wakeups], [], [], 0)[0]:
            grpc_events._handle_all(wakeups, handle_events)
    assert events == []


@pytest.mark.slow
async def test_a_server_stops_although_grpc_never_confirms_it(monkeypatch, caplog):
    async with running() as cluster:
        server = cluster.leader.server
        with monkeypatch.context() as patch:
            patch.setattr(grpc_events, "STOP_TIMEOUT_S", 0.1)
            patch.setattr(server._grpc, "stop", lambda grace: asyncio.Future())
            await asyncio.wait_for(server.stop(), 20)
    assert "has not confirmed" in caplog.text
