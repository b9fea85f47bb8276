"""Kills processes, and blocks their output."""

import os
import signal
from contextlib import suppress
from pathlib import Path

from tools.polling import wait_for


def kill(*pids: int) -> None:
    for pid in pids:
        os.kill(pid, signal.SIGKILL)


def suspend(pid: int) -> None:
    """Sends SIGSTOP, and waits for its effect. All threads go on until one of them has taken the
    signal, which on a busy host is long enough to acknowledge a commit."""
    os.kill(pid, signal.SIGSTOP)

    def has_stopped() -> bool:
        return any(
            b") T " in stat.read_bytes() for stat in Path(f"/proc/{pid}/task").glob("*/stat")
        )

    wait_for(has_stopped, ignoring=(OSError,), interval_s=0.002)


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
