"""Makes a system short of CPU to the same degree on any host."""

import asyncio
import os
import signal
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from coord.daemon.local import LocalCluster
from tools.bench.primaries import JOINING_PER_S, Members
from tools.bench.process_stats import cpu_ms
from tools.bench.report import print_progress

FIRST_MEMBERS = 100
TOLERANCE = 5
"""By how many points the load may be above its target. Beyond 80 %, members begin to renew less
often, so that the load no longer shows what they ask for."""
REMOVALS_MAX = 5
"""Each further removal widens the tolerance by a point, so that the search ends on any host."""
NOISE = 0.2
"""Two measurements on a shared host may differ by this share. Full corrections would overshoot."""
MEASURE_S = 4
PERIOD_S = 0.1
"""That of Linux's CPU quotas."""


@contextmanager
def on_cores(chosen: set[int]) -> Iterator[None]:
    """For this thread and the processes that it starts."""
    cores = os.sched_getaffinity(0)
    os.sched_setaffinity(0, chosen)
    try:
        yield
    finally:
        os.sched_setaffinity(0, cores)


def all_pids(cluster: LocalCluster, members: Members) -> list[int]:
    return [*(node.process.pid for node in cluster.running if node.process), *members.pids]


async def set_load(cluster: LocalCluster, members: Members, percent: int) -> int:
    """Adds or removes members until they and the nodes steadily use this much of a core. Returns
    how much they use, which is less if the system loses roles under the steady load."""
    if not members.count:
        await members.add(FIRST_MEMBERS)
    removals = 0
    while True:
        await members.settle()
        await members.reconnect()
        lost, used = members.lost, await used_percent(all_pids(cluster, members))
        print_progress(f"{members.count} members: {used} % of a core")
        highest = percent + TOLERANCE + max(0, removals - REMOVALS_MAX)
        not_above = used <= highest or members.count <= FIRST_MEMBERS
        if members.lost > lost or (used >= percent and not_above):
            break
        removals += used > percent
        growth = min(2, (percent + TOLERANCE / 2) / max(used, 1) - 1)
        if abs(growth) < NOISE:
            growth /= 2
        # A join costs as much as 30 heartbeats, and must not itself cause an overload.
        await members.add(round(members.count * growth), JOINING_PER_S / (3 if used > 55 else 1))
    return used


async def used_percent(pids: Sequence[int]) -> int:
    before_ms, before_s = sum(map(cpu_ms, pids)), time.monotonic()
    await asyncio.sleep(MEASURE_S)
    return round((sum(map(cpu_ms, pids)) - before_ms) / (time.monotonic() - before_s) / 10)


def stolen_s(core: int) -> float:
    """For how long the hypervisor has run something else while this core had work."""
    rows = map(str.split, Path("/proc/stat").read_text().splitlines())
    return next(int(row[8]) for row in rows if row[0] == f"cpu{core}") / os.sysconf("SC_CLK_TCK")


async def take_half_of_cpu(pids: Sequence[int], seconds: float) -> None:
    """Stops the processes, which share a core, for half of each period, as a quota does. What a
    hypervisor takes from them counts towards that half."""
    (core,) = os.sched_getaffinity(pids[0])
    end_s = (running_s := time.monotonic()) + seconds
    while running_s < end_s:
        before_s = stolen_s(core)
        await asyncio.sleep(running_s + PERIOD_S / 2 - time.monotonic())
        try:
            for pid in pids:
                os.kill(pid, signal.SIGSTOP)
            elapsed_s = time.monotonic() - running_s  # This process may have woken late.
            await asyncio.sleep(elapsed_s - 2 * (stolen_s(core) - before_s))
        finally:
            running_s = time.monotonic()
            for pid in pids:
                os.kill(pid, signal.SIGCONT)
