"""Starts nodes by forking a process that has done the imports, which cost most of a node's CPU time
in a test. A restart, and a node with a command prefix, still run the ordinary command.
"""

import asyncio
import atexit
import json
import os
import signal
import socket
import subprocess
import sys
from contextlib import suppress
from functools import cache
from pathlib import Path

from coord.daemon.local import LocalCluster

ROOT = Path(__file__).parents[3]
READ_AT_START = ("PYTHON", "LD_", "GRPC_", "COVERAGE_", "LANG", "LC_", "TZ")
"""Prefixes of the environment variables that a fork would get too late."""
POLL_S = 0.005

_run_command = LocalCluster.start


class ForkedNode:
    """What the tests use of `asyncio.subprocess.Process`."""

    def __init__(self, pid, replies):
        self.pid, self._replies, self._code = pid, replies, None

    @property
    def returncode(self):
        if self._code is None:
            with suppress(BlockingIOError):
                # Without a reply the server has ended, which kills its nodes.
                self._code = int(self._replies.recv(32) or -signal.SIGKILL)
                self._replies.close()
        return self._code

    async def wait(self):
        while self.returncode is None:  # noqa: ASYNC110
            await asyncio.sleep(POLL_S)
        return self.returncode

    def send_signal(self, number):
        if self.returncode is None:
            with suppress(ProcessLookupError):
                os.kill(self.pid, number)

    def terminate(self):
        self.send_signal(signal.SIGTERM)

    def kill(self):
        self.send_signal(signal.SIGKILL)


@cache
def _server(name, variables):
    """Each node name has its own, so that the nodes of a cluster differ in their hash seeds."""
    requests, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
    with theirs:
        command = [sys.executable, "-m", "tests.support.cluster.fork_server"]
        process = subprocess.Popen(command, stdin=theirs, cwd=ROOT, start_new_session=True)
    atexit.register(process.wait)
    atexit.register(process.kill)
    return requests


async def start(cluster, name):
    """Replaces `LocalCluster.start`."""
    node = cluster.nodes[name]
    if node.process or node.place.enter:
        await _run_command(cluster, name)
        return
    request = {
        "arguments": ["--config", str(cluster.config), "--node", name],
        "directory": os.getcwd(),
        "environment": dict(os.environ),
    }
    variables = frozenset(one for one in os.environ.items() if one[0].startswith(READ_AT_START))
    replies, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
    with theirs, (cluster.folder / f"{name}.log").open("ab") as log:
        descriptors = [log.fileno(), theirs.fileno()]
        socket.send_fds(_server(name, variables), [json.dumps(request).encode()], descriptors)
    replies.setblocking(False)
    pid = await asyncio.get_running_loop().sock_recv(replies, 32)
    assert pid, "the fork server has ended; see the captured stderr"
    node.process = ForkedNode(int(pid), replies)
