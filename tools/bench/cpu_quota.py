"""Limits the CPU time of processes as a quota of Linux does, but without root."""

import os
import signal
import threading
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from coord.daemon.local import LocalCluster

PERIOD_S = 0.1
"""That of Linux's CPU quotas."""
CHECK_S = 0.002


@contextmanager
def on_cores(chosen: set[int]) -> Iterator[None]:
    """For this thread, and the threads and processes that it starts."""
    cores = os.sched_getaffinity(0)
    os.sched_setaffinity(0, chosen)
    try:
        yield
    finally:
        os.sched_setaffinity(0, cores)


def node_pids(cluster: LocalCluster) -> list[int]:
    return [node.process.pid for node in cluster.running if node.process]


def cpu_s(pids: Sequence[int]) -> float:
    """From the clocks of clock_getcpuclockid(3), because /proc counts only in steps of 10 ms."""
    return sum(time.clock_gettime(~pid << 3 | 2) for pid in pids)


@contextmanager
def limited(pids: Sequence[int], cores: float) -> Iterator[None]:
    """Stops the processes for the rest of each period once they have together used this share of
    a core. Time that they overdraw is taken from later periods, and unused time is lost."""
    ended = threading.Event()

    def send(number: signal.Signals) -> None:
        for pid in pids:
            os.kill(pid, number)

    def enforce() -> None:
        os.sched_setaffinity(0, os.sched_getaffinity(pids[0]))
        allowed_s, end_s = cpu_s(pids), time.monotonic()
        while not ended.is_set():
            allowed_s = min(allowed_s, cpu_s(pids)) + cores * PERIOD_S
            end_s += PERIOD_S
            while (left_s := min(allowed_s - cpu_s(pids), end_s - time.monotonic())) > 0:
                send(signal.SIGCONT)
                time.sleep(max(left_s, CHECK_S))
            if (left_s := end_s - time.monotonic()) > 0:
                send(signal.SIGSTOP)
                time.sleep(left_s)

    with ThreadPoolExecutor(1) as thread:
        enforcing = thread.submit(enforce)
        try:
            yield
        finally:
            ended.set()
            enforcing.result()
            send(signal.SIGCONT)
