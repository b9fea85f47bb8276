"""Start a cluster and run a write load against it, in the same way for every system."""

import asyncio
import json
import sys
import time
from collections.abc import Sequence

from coord.daemon.local import LocalCluster, spawn
from coord.errors import Unavailable
from tools.bench.process_stats import rss_mb
from tools.bench.programs import build_client_command
from tools.bench.systems.registry import System, client_variables

WRITES_TIMEOUT_S = 60.0
"""The write benchmark normally takes 15 s."""


async def measure_start_and_writes(name: str, system: System) -> dict[str, float]:
    """Start a new cluster, and measure that and its writes."""
    with system.prepare_nodes() as cluster:
        started_s = time.monotonic()
        async with cluster:
            start_s = time.monotonic() - started_s
            idle_mb = sum(rss_mb(node.process.pid) for node in cluster.running if node.process)
            writes = await measure_writes(cluster, build_client_command(name, "writes"))
    return {"start_s": start_s, "idle_mb": idle_mb, **writes}


async def measure_writes(cluster: LocalCluster, program: Sequence[str]) -> dict[str, float]:
    """Run a system's `writes` generator and return its results, or {} if it times out."""
    log = cluster.folder / "load.log"
    # The generator writes to the first endpoint. For a fair comparison that is always the leader.
    leader = cluster.nodes[await cluster.leader()].api
    endpoints = sorted(cluster.endpoints, key=lambda endpoint: endpoint != leader)
    load = await spawn(
        *program, log=log, pipe=True, endpoints=endpoints, variables=client_variables(cluster)
    )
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
