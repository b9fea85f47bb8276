"""Runs programs, and lists and kills trees of processes."""

import os
import signal
import socket
import sys
from collections.abc import AsyncIterator, Iterable, Sequence
from contextlib import asynccontextmanager, suppress
from pathlib import Path

from coord.daemon.local import LOOPBACK, spawn
from coord.errors import Unavailable
from tools.polling import eventually

COORDCTL = (sys.executable, "-c", "from coord.cli.main import main; main()")
HIGH_PRIORITY = -10


@asynccontextmanager
async def running(
    *command: str, log: Path, port: int, endpoints: Sequence[str] = ()
) -> AsyncIterator[None]:
    """Run a server during the block, which begins when its port on loopback accepts connections."""
    process = await spawn(*command, log=log, endpoints=endpoints)

    def accepts() -> bool:
        if process.returncode is not None:
            raise Unavailable(f"{' '.join(command)} exited: {log.read_text()[-500:]}")
        socket.create_connection((LOOPBACK, port)).close()
        return True

    try:
        await eventually(accepts, ignoring=(OSError,))
        yield
    finally:
        if process.returncode is None:
            process.terminate()
        await process.wait()


def live_processes() -> dict[int, int]:
    """Map each pid to its parent's. A zombie counts for as long as it has other threads."""
    parents = {}
    for pid in filter(str.isdigit, os.listdir("/proc")):
        with suppress(OSError, IndexError):
            fields = Path("/proc", pid, "stat").read_bytes().rpartition(b")")[2].split()
            if fields[0] != b"Z" or int(fields[17]) > 1:
                parents[int(pid)] = int(fields[1])
    return parents


def with_descendants(pids: Iterable[int]) -> set[int]:
    parents, found = live_processes(), set(pids)
    while more := {pid for pid, parent in parents.items() if parent in found} - found:
        found |= more
    return found


def kill_with_descendants(pids: Iterable[int]) -> set[int]:
    """Send SIGKILL, and return the pids that got it. All are stopped first, so none can react."""
    stopped: set[int] = set()
    found = set(pids)
    while found:
        _signal(found, signal.SIGSTOP)
        stopped |= found
        found = with_descendants(stopped) - stopped
    _signal(stopped, signal.SIGKILL)
    return stopped


def raise_priority(pids: Iterable[int]) -> None:
    """Let these processes and their descendants have the CPU first. Only root can do that."""
    for pid in with_descendants(pids):
        with suppress(OSError):
            for thread in os.listdir(f"/proc/{pid}/task"):
                with suppress(ProcessLookupError):
                    os.setpriority(os.PRIO_PROCESS, int(thread), HIGH_PRIORITY)
            if os.getsid(pid) == pid:  # Linux may first share the CPU among sessions.
                Path(f"/proc/{pid}/autogroup").write_text(str(HIGH_PRIORITY))


def _signal(pids: set[int], number: signal.Signals) -> None:
    for pid in pids:
        with suppress(ProcessLookupError):
            os.kill(pid, number)
