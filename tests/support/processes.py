"""Kills processes, and blocks their output."""

import os
import signal
from contextlib import suppress
from pathlib import Path


def kill(*pids: int) -> None:
    for pid in pids:
        os.kill(pid, signal.SIGKILL)


def kill_with_spare(parent: int, agent: int) -> None:
    """Kills an agent and its spare before the parent can react."""
    os.kill(parent, signal.SIGSTOP)
    kill(agent, *children(agent))
    os.kill(parent, signal.SIGCONT)


def is_alive(pid: int) -> bool:
    """Whether a process is running. A zombie is not."""
    try:
        return b") Z" not in Path(f"/proc/{pid}/stat").read_bytes()
    except OSError:
        return False


def children(pid: int) -> list[int]:
    return [int(one) for one in Path(f"/proc/{pid}/task/{pid}/children").read_text().split()]


def fill(descriptor):
    """Until the next write blocks."""
    os.set_blocking(descriptor, False)
    with suppress(BlockingIOError):
        while True:
            os.write(descriptor, b" ")
    os.set_blocking(descriptor, True)
