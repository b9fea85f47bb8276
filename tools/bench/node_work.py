"""Counts what nodes do, from outside: with Linux's `perf`, and from coord's metrics."""

import asyncio
import re
import shutil
import ssl
import time
import urllib.request
from collections.abc import Sequence
from subprocess import PIPE

from coord.daemon.local import LocalCluster
from tools.bench.report import print_progress
from tools.harness.secure_cluster import SecureCluster

CALLS = "syscalls:sys_enter_"
EVENTS = {
    "wakeups": ["context-switches"],
    "writes": [CALLS + call for call in ("write", "writev", "pwrite64", "sendto", "sendmsg")],
    "syncs": [CALLS + call for call in ("fsync", "fdatasync")],
}
METRICS = {"renewals": "coord_heartbeats_committed_total", "entries": "coord_commit_index"}
"""Each node has the whole cluster's count."""


async def count_events(pids: Sequence[int], seconds: float) -> dict[str, float]:
    """Return EVENTS per second, in all threads of the processes, or {} without a working `perf`.
    Counting slows every system call on the machine."""
    if not (perf := shutil.which("perf")):
        print_progress("install `perf` (on Debian: linux-perf) to count wake-ups and system calls")
        return {}
    events = ",".join(event for events in EVENTS.values() for event in events)
    options = ("-x,", "-e", events, "-p", ",".join(map(str, pids)))
    process = await asyncio.create_subprocess_exec(
        perf, "stat", *options, "--", "sleep", str(seconds), stderr=PIPE
    )
    output = (await process.communicate())[1].decode()
    counts = {event: int(count) for count, event in re.findall(r"(?m)^(\d+),\w*,([^,]+)", output)}
    if missing := set(events.split(",")) - counts.keys():
        print_progress(f"`perf` did not count {', '.join(missing)}; it needs root: {output}")
        return {}
    return {name: sum(counts[one] for one in EVENTS[name]) / seconds for name in EVENTS}


async def count_metrics(cluster: LocalCluster, seconds: float) -> dict[str, float]:
    """Return METRICS per second."""
    before, started_s = await asyncio.to_thread(_read_metrics, cluster), time.monotonic()
    await asyncio.sleep(seconds)
    after = await asyncio.to_thread(_read_metrics, cluster)
    return {name: (after[name] - before[name]) / (time.monotonic() - started_s) for name in METRICS}


def _read_metrics(cluster: LocalCluster) -> dict[str, float]:
    tls = None
    if isinstance(cluster, SecureCluster):
        tls = ssl.create_default_context(cafile=cluster.ca)
    url = f"{'https' if tls else 'http'}://{cluster.running[0].http}/metrics"
    with urllib.request.urlopen(url, timeout=10, context=tls) as response:
        values = dict(re.findall(r"(?m)^(\w+) (\S+)$", response.read().decode()))
    return {name: float(values[metric]) for name, metric in METRICS.items()}
