"""The programs in the table of the agent's guide, through overload, planned moves and a crash."""

import asyncio
import itertools
import sys
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

import aiohttp
import celery
import pytest

from coord.daemon.local import spawn
from tests.support.agent.services import (
    ask_redis,
    generated_tables,
    open_service,
    redis_tables,
    until_replicated,
)
from tests.support.cluster.nginx import find_nginx, main_config
from tests.support.requirements import find_program
from tests.support.router import RouterProcess
from tools.polling import eventually

pytestmark = [pytest.mark.slow, pytest.mark.needs("haproxy", "redis")]

BIN = Path(sys.executable).parent
# Each web server answers ten requests a second, including those of the health check.
APPLICATION = """
import asyncio, time
turn = asyncio.Lock()

def wsgi(request, respond):
    time.sleep(0.1)
    respond("200 OK", [])
    return [b"ok"]

async def asgi(scope, receive, send):
    assert scope["type"] == "http"
    async with turn:
        await asyncio.sleep(0.1)
    await send({"type": "http.response.start", "status": 200})
    await send({"type": "http.response.body", "body": b"ok"})
"""
NGINX = """
limit_req_zone $server_port zone=all:1m rate=10r/s;
server {
    listen 127.0.0.1:%d;
    location / { limit_req zone=all burst=100; empty_gif; }
}
"""
TASKS = """
import pathlib, time, celery
app = celery.Celery(broker="redis://127.0.0.1:%d")

@app.task(name="job")
def job(path):
    time.sleep(1)
    pathlib.Path(path).touch()
"""


class Program:
    """`request` returns when one piece of work is done, and raises if that is lost."""

    protocol = "http"

    def __init__(self, command="", last_words=""):
        self.command = command
        self.last_words = last_words
        """What it logs in an orderly shutdown."""
        self.numbers = itertools.count()

    async def prepare(self, service, stack):
        router = RouterProcess(service.cluster, service.port, "--protocol", self.protocol)
        await stack.enter_async_context(router)
        await router.until_logged("registered as")

    async def check_data(self, service):
        pass


class WebServer(Program):
    def tables(self, service, host):
        home, port = service.folder / host, service.ports[host]
        (home / "shop.py").write_text(APPLICATION)
        (home / "nginx.conf").write_text(main_config(NGINX % port))
        (home / "start").write_text(f'#!/bin/sh\ncd {home}\n{BIN}/gunicorn "$@"\necho ended\n')
        (home / "start").chmod(0o755)
        nginx = find_nginx() if "{nginx}" in self.command else ""
        command = self.command.format(bin=BIN, home=home, port=port, nginx=nginx)
        return generated_tables(command, port=port, http_check="/healthz")

    async def request(self, service):
        async with aiohttp.request("GET", f"http://127.0.0.1:{service.port}/") as response:
            assert response.status == 200
            assert await response.read()

    async def overload(self, service):
        """Every answer takes 1.5 s, for longer than three checks take."""

        async def caller():
            for _ in range(5):
                await self.request(service)

        await asyncio.gather(*(caller() for _ in range(15)))


class CeleryWorker(Program):
    async def prepare(self, service, stack):
        options = ("--bind", "127.0.0.1", "--port", str(service.port), "--save", "")
        log = service.folder / "broker.log"
        broker = await spawn(find_program("redis-server"), *options, log=log)
        stack.push_async_callback(broker.wait)
        stack.callback(broker.kill)
        await eventually(lambda: "Ready to accept" in log.read_text())
        app = celery.Celery(broker=f"redis://127.0.0.1:{service.port}", set_as_current=False)
        self.app = stack.enter_context(app)

    def tables(self, service, host):
        (service.folder / host / "tasks.py").write_text(TASKS % service.port)
        return generated_tables(self.command.format(bin=BIN, home=service.folder / host))

    async def request(self, service):
        result = service.folder / f"task-{next(self.numbers)}"
        self.app.send_task("job", [str(result)])
        await eventually(result.exists)

    async def overload(self, service):
        await asyncio.gather(*(self.request(service) for _ in range(4)))


class RedisServer(Program):
    protocol = "tcp"
    written = 0
    tables = staticmethod(redis_tables)

    async def request(self, service):
        assert await ask_redis(service.port, "SET", next(self.numbers), "value")
        self.written += 1
        await asyncio.sleep(0.05)

    async def overload(self, service):
        """To its clients, this is one command that takes 7 s."""
        await ask_redis(service.port, "CLIENT PAUSE", 7000)
        await self.request(service)

    async def check_data(self, service):
        await until_replicated(service)
        for port in service.ports.values():
            assert await ask_redis(port, "DBSIZE") == self.written


PROGRAMS = {
    "gunicorn": (
        WebServer,
        "{bin}/gunicorn --chdir {home} -b 127.0.0.1:{port} shop:wsgi",
        "Shutting down: Master",
    ),
    "uvicorn": (
        WebServer,
        "{bin}/uvicorn --app-dir {home} --port {port} shop:asgi",
        "Finished server process",
    ),
    "nginx": (WebServer, "{nginx} -p {home} -c nginx.conf -g 'daemon off;'", "exited with code 0"),
    "celery": (CeleryWorker, "{bin}/celery --workdir {home} -A tasks worker -c 2", "Warm shutdown"),
    "redis": (RedisServer, "", "ready to exit"),
    "wrapper": (WebServer, "{home}/start -b 127.0.0.1:{port} shop:wsgi", "Shutting down: Master"),
}


@asynccontextmanager
async def under_load(program, service):
    stop = asyncio.Event()

    async def caller():
        while not stop.is_set():
            await program.request(service)

    async with asyncio.TaskGroup() as callers:
        for _ in range(2):
            callers.create_task(caller())
        yield
        stop.set()


@pytest.mark.parametrize("name", PROGRAMS)
async def test_a_program_loses_no_work_to_the_agent(name, tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))  # gunicorn puts a socket there.
    kind, *arguments = PROGRAMS[name]
    program = kind(*arguments)
    async with AsyncExitStack() as stack, open_service(tmp_path) as service:
        await program.prepare(service, stack)
        first = await service.start("a", program.tables(service, "a"))
        before = await first.until(serving=True)
        second = await service.start("b", program.tables(service, "b"))

        if name != "wrapper":  # It starts gunicorn, which has its own case.
            await program.overload(service)
        after = await first.until(serving=True)
        assert (after["pid"], after["term"]) == (before["pid"], before["term"])
        await program.check_data(service)

        async with under_load(program, service):
            for host in "ba":
                await service.switch_to(host)
                await program.request(service)
        await program.check_data(service)

        await service.crash("a")
        await service.primary()
        await program.check_data(service)
        await program.request(service)
        await service.stop("b")
        assert program.last_words in second.log()
