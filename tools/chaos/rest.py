"""Checks that coord's processes come back to rest after faults.

A process is compared with the most that one of its kind used before the first fault, because roles
and connections move. The limits find a loop that spins or a leak, not a small difference.
"""

import asyncio
import os
import time
from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import NamedTuple

from tools.bench.process_stats import cpu_ms
from tools.chaos.testbed import Testbed

SAMPLES, SAMPLE_S = 10, 0.25
"""One measurement."""
MEASUREMENTS = 6
"""A process must be at rest in one of these. Together they take less than the 30 s for which a node
remembers a slow disk, so that what it does meanwhile counts."""


class Usage(NamedTuple):
    """Threads and descriptors are the fewest during a measurement, because requests need some."""

    cpu_percent: float
    threads: float
    descriptors: float


class Process(NamedTuple):
    host: str
    kind: str


FACTOR, ALLOWANCE = 2, Usage(cpu_percent=5, threads=4, descriptors=10)
"""Clearly more is above the earlier usage times this factor, plus the allowance."""


def find_limits(before: Mapping[Process, Usage]) -> dict[str, Usage]:
    """By kind of process."""
    limits = {}
    for kind in {process.kind for process in before}:
        usages = [usage for process, usage in before.items() if process.kind == kind]
        highest = map(max, zip(*usages, strict=True))
        limits[kind] = Usage(*(FACTOR * a + b for a, b in zip(highest, ALLOWANCE, strict=True)))
    return limits


def describe_excess(process: Process, usage: Usage, limit: Usage) -> str:
    """Empty if the process is at rest."""
    excess = [
        f"{name} {used:.0f}, above {most:.0f}"
        for name, used, most in zip(Usage._fields, usage, limit, strict=True)
        if used > most
    ]
    return f"the {process.kind} on {process.host}: {'; '.join(excess)}" if excess else ""


async def find_restless(
    testbed: Testbed, hosts: Iterable[str], limits: Mapping[str, Usage]
) -> list[str]:
    """Describes the processes of these hosts that exceed a limit in every measurement."""
    restless: dict[Process, str] = dict.fromkeys(await _find_pids(testbed, hosts), "")
    for _ in range(MEASUREMENTS):
        usages = await measure(testbed, {process.host for process in restless})
        restless = {
            process: excess
            for process in restless.keys() & usages.keys()
            if (excess := describe_excess(process, usages[process], limits[process.kind]))
        }
        if not restless:
            break
    return sorted(restless.values())


async def measure(testbed: Testbed, hosts: Iterable[str]) -> dict[Process, Usage]:
    """Leaves out a process that ends meanwhile."""
    pids = await _find_pids(testbed, hosts)
    usages = await asyncio.gather(*map(measure_process, pids.values()))
    return {process: usage for process, usage in zip(pids, usages, strict=True) if usage}


async def measure_process(pid: int) -> Usage | None:
    with suppress(OSError):
        began_s, used_ms, threads, descriptors = time.monotonic(), cpu_ms(pid), [], []
        for _ in range(SAMPLES):
            await asyncio.sleep(SAMPLE_S)
            threads.append(len(os.listdir(f"/proc/{pid}/task")))
            descriptors.append(len(os.listdir(f"/proc/{pid}/fd")))
        percent = (cpu_ms(pid) - used_ms) / 10 / (time.monotonic() - began_s)
        return Usage(percent, min(threads), min(descriptors))
    return None


async def _find_pids(testbed: Testbed, hosts: Iterable[str]) -> dict[Process, int]:
    """Without the primary gateway, whose usage follows the speed of its callers."""
    pids, primary = dict[Process, int](), testbed.primary()
    for host in set(hosts) - {primary and primary.gateway}:
        if host in testbed.agents:
            found = await testbed.agents[host].processes()
        else:
            found = {"node" if host in testbed.nodes else "SDK member": testbed.pid(host)}
        pids |= {Process(host, kind): pid for kind, pid in found.items()}
    return pids
