"""The loop that keeps a program's lease uses no file."""

import asyncio
import os
import signal
import sys

import pytest

from coord.daemon.local import _reserve_ports
from tests.support.agent.file_calls import FileCalls
from tools.harness.databases import http_status
from tools.polling import eventually

pytestmark = pytest.mark.slow

SERVER = """
import http.server, sys
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.send_response(200)
        self.end_headers()
    do_POST = do_GET
http.server.ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()
"""
SETTINGS = """
[process]
run = "always"
[hooks]
on_promote = "http://localhost:{port}/"
on_demote = "true"
[[check]]
kind = "http"
url = "http://localhost:{port}/"
[[check]]
kind = "tcp"
address = "localhost:{port}"
[http]
listen = "127.0.0.1:{http}"
"""


async def test_from_start_to_stop(agent_group, tmp_path, monkeypatch):
    calls = FileCalls(tmp_path / "site")
    monkeypatch.setenv("PYTHONPATH", str(calls.folder))
    reservation, first = _reserve_ports()

    async def start(name, port, role):
        settings = SETTINGS.format(port=port, http=port + 1)
        agent = await group.agent(name, settings, sys.executable, "-ISc", SERVER, str(port))
        return agent, await agent.until(role=role)

    with reservation:
        async with agent_group() as group:
            a, status = await start("a", first + 1, "primary")
            b, _ = await start("b", first + 3, "standby")
            assert await asyncio.to_thread(http_status, f"127.0.0.1:{first + 2}", "/health") == 200
            a.process.send_signal(signal.SIGHUP)
            await eventually(lambda: "taking over" in a.log())
            await a.until(role="primary")
            os.kill(status["pid"], signal.SIGKILL)
            await eventually(lambda: "restart 1 of" in a.log())
            a.process.terminate()
            await b.until(role="primary")
    assert calls.on_loops() == []
