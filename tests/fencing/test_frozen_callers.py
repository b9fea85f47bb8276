"""A primary that freezes in an HTTP request or a gRPC stream does not block its successor."""

import asyncio
import re
import signal
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack

import grpc
import pytest

from coord.errors import Unavailable
from coord.fencing.callers import CHECK_S
from coord.fencing.rpc import TermInterceptor, ThreadTermInterceptor
from coord.fencing.terms import Fences
from tests.support.client.programs import Programs
from tests.support.fencing.frozen import TERM, frozen_primaries
from tools.polling import TIMEOUT_S, wait_for

pytestmark = pytest.mark.slow

TIMEOUT_MS = 200
CHUNK = b"x" * 2**20
SERVICE = f"""
import os
from wsgiref.simple_server import WSGIServer, make_server
from socketserver import ThreadingMixIn
from coord.fencing.terms import Fences
from coord.fencing.web import TermMiddleware, WsgiTermMiddleware

async def asgi(scope, receive, send):
    print("<began>")
    try:
        while (await receive()).get("more_body"):
            pass
        print("<has body>")
        await send(dict(type="http.response.start", status=200))
        while True:
            await send(dict(type="http.response.body", body=b"x" * 2**20, more_body=True))
    finally:
        print("<ended>")

def wsgi(environ, start_response):
    print("<began>")
    try:
        environ["wsgi.input"].read(int(environ["CONTENT_LENGTH"]))
        print("<has body>")
        start_response("200 OK", [])
        while True:
            yield b"x" * 2**20
    finally:
        print("<ended>")

fences = Fences(os.environ["GROUP"], 2, {TIMEOUT_MS}, directory=".")
asgi, wsgi = TermMiddleware(asgi, fences), WsgiTermMiddleware(wsgi, fences)
if __name__ == "__main__":
    server = make_server("127.0.0.1", 0, wsgi, type("Server", (ThreadingMixIn, WSGIServer), dict()))
    print("http://127.0.0.1:%d" % server.server_port)
    server.serve_forever()
"""
SERVERS = {
    "uvicorn": "service:asgi --port=0 --lifespan=off",
    "gunicorn": "service:wsgi --bind=127.0.0.1:0 --threads=2",
    "service": "",  # wsgiref
}


def take_over(fences):
    def admitted():
        with fences.admitted(0, TERM + 1), fences.admitted(1, TERM + 1):
            return True

    wait_for(admitted, ignoring=(Unavailable,))


def port_of(server):
    return wait_for(lambda: re.search(r"//127.0.0.1:(\d+)", server.output()), server.output)[1]


async def test_http(tmp_path):
    (tmp_path / "service.py").write_text(SERVICE)
    folders = dict.fromkeys(("HOME", "XDG_RUNTIME_DIR"), str(tmp_path))
    with Programs(tmp_path, []) as programs:
        servers = {
            name: programs.start("-m", name, *arguments.split(), GROUP=name, **folders)
            for name, arguments in SERVERS.items()
        }
        with frozen_primaries(("http", "", *map(port_of, servers.values()))):
            for server in servers.values():
                server.expect("<began>", 2)
                server.expect("<has body>")
            await asyncio.sleep(2 * CHECK_S)
            for name, server in servers.items():
                assert "<ended>" not in server.output(), "the current term may wait"
                take_over(Fences(name, 2, directory=tmp_path))
                assert server.output().count("<ended>") == 2
                assert server.output().count("<has body>") == 1


async def test_grpc(tmp_path):
    ended, completed = [], []

    def threaded(requests, _):
        try:
            for request in requests:
                yield request
                while request == b"endless":
                    yield CHUNK
            completed.append(threaded)
        finally:
            ended.append(threaded)

    async def generator(requests, _):
        try:
            async for request in requests:
                yield request
                while request == b"endless":
                    yield CHUNK
            completed.append(generator)
        finally:
            ended.append(generator)

    async def coroutine(_, context):
        try:
            while request := await context.read():
                await context.write(request)
                while request == b"endless":
                    await context.write(CHUNK)
            completed.append(coroutine)
        finally:
            ended.append(coroutine)

    services = {}
    async with AsyncExitStack() as stack:
        for number, serve in enumerate((threaded, generator, coroutine, threaded)):
            fences = Fences(f"g{number}", 2, TIMEOUT_MS, directory=tmp_path)
            methods = {"Pay": grpc.stream_stream_rpc_method_handler(serve)}
            common = ThreadPoolExecutor(4), [grpc.method_handlers_generic_handler("shop", methods)]
            if number == 0:
                server = grpc.server(*common, [ThreadTermInterceptor(fences)])
                port = server.add_insecure_port("127.0.0.1:0")
                server.start()
                stack.callback(server.stop, None)
            else:
                server = grpc.aio.server(*common, [TermInterceptor(fences)])
                port = server.add_insecure_port("127.0.0.1:0")
                await server.start()
                stack.push_async_callback(server.stop, None)
            services[f"127.0.0.1:{port}"] = fences
        freezing = frozen_primaries(("rpc", "", *services))
        (old,) = await asyncio.to_thread(stack.enter_context, freezing)
        await asyncio.sleep(2 * CHECK_S)
        for number, fences in enumerate(services.values()):
            assert len(ended) == 2 * number, "the current term may wait"
            await asyncio.to_thread(take_over, fences)
            assert len(ended) == 2 * number + 2
        old.send_signal(signal.SIGCONT)
        assert await asyncio.to_thread(old.wait, TIMEOUT_S) == 0
        assert not completed
