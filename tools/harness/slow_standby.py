"""Makes a standby receive slowly or not at all, by stopping the process that receives."""

import os
import signal
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from coord.client.callbacks import processes
from tools.harness.databases import Host

RUN_S = 0.01


def _receiver(host: Host) -> int:
    """The server is asked, because a file could name a process that has ended."""
    if host.cluster.database != "postgres":
        with open(host.value("SELECT @@pid_file")) as file:
            return int(file.read())
    if pid := host.value("SELECT pid FROM pg_stat_wal_receiver"):
        return int(pid)
    raise ProcessLookupError(f"{host} has no WAL receiver")


@contextmanager
def slowed(host: Host, pause_s: float | None = None, *, discard: bool = False) -> Iterator[None]:
    """The standby works only for a moment after each pause, or not at all without `pause_s`.

    `discard`: PostgreSQL then loses what was sent meanwhile, as if the network had been cut.
    """
    pid, ended = _receiver(host), threading.Event()
    process = processes.find(pid)
    assert process, f"the receiver of {host.name} has ended"

    def send(number: int) -> None:
        if process.is_running():
            os.kill(pid, number)

    def throttle() -> None:
        with suppress(ProcessLookupError):
            while not ended.wait(pause_s):
                send(signal.SIGCONT)
                ended.wait(RUN_S)
                send(signal.SIGSTOP)
            if discard and host.cluster.database == "postgres":
                send(signal.SIGTERM)
            send(signal.SIGCONT)

    thread = threading.Thread(target=throttle, daemon=True)
    send(signal.SIGSTOP)
    thread.start()
    try:
        yield
    finally:
        ended.set()
        thread.join()
