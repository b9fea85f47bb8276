"""Makes a system short of CPU to the same degree on any host."""

import asyncio
import os
import signal
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from coord.daemon.local import LocalCluster
from tools.bench.primaries import Members
from tools.bench.process_stats import cpu_ms
from tools.bench.report import print_progress

FIRST_MEMBERS = 100
STEP_MIN = 0.04
"""Of the members so far."""
MEASURE_S = 5
PERIOD_S = 0.1
"""That of Linux's CPU quotas."""


@contextmanager
def one_core() -> Iterator[None]:
    """For this thread and the processes that it starts."""
    cores = os.sched_getaffinity(0)
    os.sched_setaffinity(0, {max(cores)})
    try:
        yield
    finally:
        os.sched_setaffinity(0, cores)


def all_pids(cluster: LocalCluster, members: Members) -> list[int]:
    return [*(node.process.pid for node in cluster.running if node.process), *members.pids]


async def add_members(cluster: LocalCluster, members: Members, percent: int) -> int:
    """Until they and the nodes steadily use this much of a core. Returns how much they use.

    It ends earlier if the system loses roles under the steady load.
    """
    step = FIRST_MEMBERS
    while True:
        await members.add(step)
        await members.settle()
        await members.reconnect()
        lost = members.lost
        used = await _used_percent(all_pids(cluster, members))
        if used >= percent:  # It may have been a peak.
            used = min(used, await _used_percent(all_pids(cluster, members)))
        print_progress(f"{members.count} members: {used} % of a core")
        if used >= percent or members.lost > lost:
            return used
        step = round(members.count * min(1.5, max(STEP_MIN, 0.8 * (percent / max(used, 1) - 1))))


async def _used_percent(pids: Sequence[int]) -> int:
    before_ms, before_s = sum(map(cpu_ms, pids)), time.monotonic()
    await asyncio.sleep(MEASURE_S)
    return round((sum(map(cpu_ms, pids)) - before_ms) / (time.monotonic() - before_s) / 10)


async def take_half_of_cpu(pids: Sequence[int], seconds: float) -> None:
    """Stops the processes for half of each period, as a quota or a hypervisor does."""
    end_s = (running_s := time.monotonic()) + seconds
    while running_s < end_s:
        await asyncio.sleep(running_s + PERIOD_S / 2 - time.monotonic())
        try:
            for pid in pids:
                os.kill(pid, signal.SIGSTOP)
            await asyncio.sleep(time.monotonic() - running_s)  # This process may have woken late.
        finally:
            running_s = time.monotonic()
            for pid in pids:
                os.kill(pid, signal.SIGCONT)
