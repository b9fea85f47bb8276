"""A real guardian process, without an agent or its parent."""

import json
import os
import socket
import subprocess
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from coord.agent.process.guardian_client import GuardianClient
from coord.agent.process.state_lock import lock_state_directory
from coord.system import SystemClock

SLOW_TO_STOP = """
import signal, sys, time
signals = []
signal.signal(signal.SIGTERM, lambda *_: signals.append(1))
marker = open(sys.argv[1], "w")
print("ready", flush=True)
while not signals:
    time.sleep(0.01)
time.sleep(0.2)
marker.write(f"stopped after {len(signals)} signal")
marker.close()
"""


class Parent:
    """Only starts guardians, as `coord.agent.parent` does."""

    def __init__(self, folder: Path, lock: int) -> None:
        self._folder = folder
        self._lock = lock
        self._channel: socket.socket | None = None
        self.guardian: subprocess.Popen[bytes] | None = None

    async def connect(self) -> socket.socket:
        if self.guardian is None or self.guardian.poll() is not None:
            self._channel, far = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
            options = {
                "parent": far.fileno(),
                "keep": self._lock,
                "cgroup": f"coord-test-{os.getpid()}",
                "state": str(self._folder),
                "last_word": ["/bin/true"],
            }
            start = "import sys; from coord.agent.process.guardian import main; main(sys.argv[1])"
            self.guardian = subprocess.Popen(  # noqa: ASYNC220 -- returns at once
                (sys.executable, "-c", start, json.dumps(options)),
                pass_fds=(far.fileno(), self._lock),
                start_new_session=True,
            )
            far.close()
        assert self._channel is not None
        near, far = socket.socketpair()
        with far:
            socket.send_fds(self._channel, [b"{}"], [far.fileno()])
        return near

    def close(self) -> None:
        """Simulates the parent's exit."""
        if self._channel is not None:
            self._channel.close()
            self._channel = None
            os.close(self._lock)


@asynccontextmanager
async def guarded(folder: Path) -> AsyncIterator[tuple[GuardianClient, Parent]]:
    lock = await lock_state_directory(folder, 10_000, os.getpid())
    parent = Parent(folder, lock)
    processes = GuardianClient(SystemClock(), parent.connect)
    await processes.open()
    try:
        yield processes, parent
    finally:
        processes.close()
        parent.close()
        assert parent.guardian is not None
        parent.guardian.wait(60)
