"""Run a load generator against a cluster, and measure the cost for all its nodes together."""

import asyncio
import json
import sys
from collections.abc import Sequence
from typing import NamedTuple

from coord.daemon.local import LocalCluster, spawn
from coord.errors import Unavailable
from tools.bench.generators.members import LEASE_S
from tools.bench.process_stats import cpu_ms, rss_mb

MEMBERS = 1000
TIMEOUT_S = 180.0
WRITES_TIMEOUT_S = 60.0
"""The write benchmark normally takes 15 s."""


class Cost(NamedTuple):
    cpu_ms_per_heartbeat: float
    kib_per_member: float
    """Growth of the nodes' resident memory."""
    lost: int


async def measure_heartbeats(cluster: LocalCluster, program: Sequence[str], seconds: float) -> Cost:
    """Run a system's `heartbeats` generator and measure the nodes for `seconds`."""
    pids = [node.process.pid for node in cluster.running if node.process]
    before_mb = sum(map(rss_mb, pids))
    generator = await spawn(
        *(*program, str(MEMBERS)),
        log=cluster.folder / "heartbeats.log",
        pipe=True,
        endpoints=cluster.endpoints,
    )
    assert generator.stdout is not None
    count = {"acks": 0, "lost": 0}

    async def read_counts(stream: asyncio.StreamReader) -> None:
        async for line in stream:
            count.update(json.loads(line))

    reader = asyncio.create_task(read_counts(generator.stdout))
    try:
        async with asyncio.timeout(TIMEOUT_S):
            while count["acks"] < 2 * MEMBERS:  # noqa: ASYNC110
                await asyncio.sleep(0.1)
        await asyncio.sleep(LEASE_S)
        used_ms, acks = -sum(map(cpu_ms, pids)), -count["acks"]
        await asyncio.sleep(seconds)
        used_ms, acks = used_ms + sum(map(cpu_ms, pids)), acks + count["acks"]
        if generator.returncode is not None:
            raise Unavailable((cluster.folder / "heartbeats.log").read_text()[-1000:])
        grown_mb = sum(map(rss_mb, pids)) - before_mb
        return Cost(used_ms / max(acks, 1), grown_mb * 1e6 / 1024 / MEMBERS, count["lost"])
    finally:
        reader.cancel()
        if generator.returncode is None:
            generator.kill()
        await generator.wait()


async def measure_writes(cluster: LocalCluster, program: Sequence[str]) -> dict[str, float]:
    """Run a system's `writes` generator and return its results, or {} if it times out."""
    log = cluster.folder / "load.log"
    # The generator writes to the first endpoint. For a fair comparison that is always the leader.
    leader = cluster.nodes[await cluster.leader()].api
    endpoints = sorted(cluster.endpoints, key=lambda endpoint: endpoint != leader)
    load = await spawn(*program, log=log, pipe=True, endpoints=endpoints)
    try:
        async with asyncio.timeout(WRITES_TIMEOUT_S):
            output, _ = await load.communicate()
        if load.returncode:
            raise Unavailable(log.read_text()[-1000:])
        measurements: dict[str, float] = json.loads(output)
        return measurements
    except TimeoutError:
        print(f"{program[-1]} timed out; its results are omitted", file=sys.stderr)
        return {}
    finally:
        if load.returncode is None:
            load.kill()
            await load.wait()
