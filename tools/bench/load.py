"""What a thousand members that only heartbeat cost the nodes of a system, all nodes together."""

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
LOAD_PATIENCE_S = 60.0
"""It takes fifteen seconds."""


class Cost(NamedTuple):
    cpu_ms_per_heartbeat: float
    kib_per_member: float
    """What the nodes' memory grew by."""
    lost: int


async def measure_crowd(cluster: LocalCluster, program: Sequence[str], seconds: float) -> Cost:
    """`program` is a crowd, as in telling.py."""
    pids = [node.process.pid for node in cluster.running if node.process]
    before_mb = sum(map(rss_mb, pids))
    crowd = await spawn(
        *(*program, str(MEMBERS)),
        log=cluster.folder / "crowd.log",
        pipe=True,
        endpoints=cluster.endpoints,
    )
    assert crowd.stdout is not None
    count = {"acks": 0, "lost": 0}

    async def listen(stream: asyncio.StreamReader) -> None:
        async for line in stream:
            count.update(json.loads(line))

    listening = asyncio.create_task(listen(crowd.stdout))
    try:
        async with asyncio.timeout(TIMEOUT_S):
            while count["acks"] < 2 * MEMBERS:  # noqa: ASYNC110 -- told by another process
                await asyncio.sleep(0.1)
        await asyncio.sleep(LEASE_S)
        used_ms, acks = -sum(map(cpu_ms, pids)), -count["acks"]
        await asyncio.sleep(seconds)
        used_ms, acks = used_ms + sum(map(cpu_ms, pids)), acks + count["acks"]
        if crowd.returncode is not None:
            raise Unavailable((cluster.folder / "crowd.log").read_text()[-1000:])
        grown_mb = sum(map(rss_mb, pids)) - before_mb
        return Cost(used_ms / max(acks, 1), grown_mb * 1e6 / 1024 / MEMBERS, count["lost"])
    finally:
        listening.cancel()
        if crowd.returncode is None:
            crowd.kill()
        await crowd.wait()


async def measure_load(cluster: LocalCluster, program: Sequence[str]) -> dict[str, float]:
    """`program` is a load, as in loads.py. Nothing, if it does not come to an end."""
    log = cluster.folder / "load.log"
    # Changes go to the first node. Whether that one leads must not be left to chance.
    leader = cluster.nodes[await cluster.leader()].api
    endpoints = sorted(cluster.endpoints, key=lambda endpoint: endpoint != leader)
    load = await spawn(*program, log=log, pipe=True, endpoints=endpoints)
    try:
        async with asyncio.timeout(LOAD_PATIENCE_S):
            told, _ = await load.communicate()
        if load.returncode:
            raise Unavailable(log.read_text()[-1000:])
        figures: dict[str, float] = json.loads(told)
        return figures
    except TimeoutError:
        print(f"{program[-1]} did not come to an end, and is left out", file=sys.stderr)
        return {}
    finally:
        if load.returncode is None:
            load.kill()
            await load.wait()
