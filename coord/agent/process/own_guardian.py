"""Starts and replaces the guardian of a process that does not run under `parent.py`."""

import asyncio
import json
import os
import signal
import socket
import subprocess
import sys
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from coord.agent.process import cgroup
from coord.agent.process.linux import become_subreaper, receive
from coord.agent.process.procfs import orphans
from coord.errors import CoordError

START = (
    "import sys; sys.path.insert(0, sys.argv[1]); "
    "from coord.agent.process.guardian import main; main(sys.argv[2])"
)
POLL_S = 0.005
RETRY_S = 0.5


class OwnGuardian:
    """Starts a guardian as a child. Its program inherits this process's open files."""

    def __init__(self, name: str, environment: Mapping[str, str]) -> None:
        """`name` is for the program's cgroup, and must be unique on this host."""
        self._cgroup = name
        self._environment = environment
        self._channel: socket.socket | None = None
        self._process: subprocess.Popen[bytes] | None = None
        become_subreaper()
        self._unrelated = set(orphans(()) or ())
        """Children of a shell that has replaced itself with this process."""

    async def connect(self) -> socket.socket:
        """Starts a guardian and returns a socket to it, once the previous one and all of its
        processes have exited. Raises CoordError if the first guardian cannot be started."""
        replacing = self._process is not None
        while True:
            await self.close()
            try:
                return self._connect()
            except OSError as error:
                if not replacing:
                    raise CoordError(f"cannot start a guardian: {error.strerror}") from error
            await asyncio.sleep(RETRY_S)

    async def close(self) -> None:
        """Kills the guardian and its processes, and returns when none is left."""
        if self._channel is None or self._process is None:
            return
        self._process.kill()
        while (left := orphans(self._unrelated)) != []:
            for pid in left or ():
                with suppress(OSError):
                    os.kill(pid, signal.SIGKILL)
                    os.waitpid(pid, os.WNOHANG)  # noqa: ASYNC222 -- does not block
            await asyncio.sleep(POLL_S)
        asyncio.get_running_loop().remove_reader(self._channel)
        self._channel.close()
        self._process.poll()
        self._channel = self._process = None
        cgroup.remove(self._cgroup)

    def _connect(self) -> socket.socket:
        self._channel = self._start()
        asyncio.get_running_loop().add_reader(self._channel, self._discard_packet)
        local, remote = socket.socketpair()
        with remote:
            socket.send_fds(self._channel, [b"{}"], [remote.fileno()])
        return local

    def _start(self) -> socket.socket:
        local, remote = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        with remote:
            remote.set_inheritable(True)
            options = {"parent": remote.fileno(), "cgroup": self._cgroup, "stdin": True}
            root = str(Path(__file__).parents[3])
            command = [sys.executable, "-ISc", START, root, json.dumps(options)]
            # In a session of its own, signals for this process's group do not reach it.
            self._process = subprocess.Popen(
                command, env=self._environment, close_fds=False, start_new_session=True
            )
        return local

    def _discard_packet(self) -> None:
        """The guardian reports its deadlines, which `GuardianClient` enforces already."""
        assert self._channel is not None
        if not receive(self._channel)[0]:
            asyncio.get_running_loop().remove_reader(self._channel)
