"""Performs a failover drill that an operator requested: crashes or freezes this process."""

import os
import signal
import subprocess

from coord.system.logqueue import sdk_logger, sdk_queue, stderr

log = sdk_logger("coord.client.drill")


def perform(kind: str, duration_ms: int, drill_id: str) -> None:
    """Injects the fault into this process. Called only for members that set `drillable`."""
    log.warning("drill %s: this process will %s now", drill_id, kind)
    for queue in (sdk_queue, stderr.queue):
        queue.flush(0.1)
    if kind == "crash":
        os.kill(os.getpid(), signal.SIGKILL)
    elif kind == "freeze":
        # A stopped process cannot resume itself, and must not stop after the SIGCONT.
        seconds, pid = max(duration_ms, 1) / 1000, os.getpid()
        subprocess.call(
            ["/bin/sh", "-c", f"kill -STOP {pid}; sleep {seconds}; kill -CONT {pid}"],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=True,
        )
    else:
        log.error("drill %s: this version of coord does not support the kind '%s'", drill_id, kind)
