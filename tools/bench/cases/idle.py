"""CPU and memory of an idle node (the highest of three)."""

import asyncio
import time

from tools.bench.cluster import start_cluster
from tools.bench.process_stats import cpu_ms, rss_mb


async def measure(quick: bool) -> dict[str, float]:
    async with start_cluster() as cluster:
        pids = [node.process.pid for node in cluster.running if node.process]
        await asyncio.sleep(2)  # exclude the cost of starting
        started, before_ms = time.monotonic(), [cpu_ms(pid) for pid in pids]
        await asyncio.sleep(10 if quick else 30)
        passed_ms = (time.monotonic() - started) * 1000
        used_ms = [cpu_ms(pid) - before for pid, before in zip(pids, before_ms, strict=True)]
        return {
            "cpu_percent": round(max(used_ms) / passed_ms * 100, 1),
            "rss_mb": round(max(map(rss_mb, pids)), 1),
        }
