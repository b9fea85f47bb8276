"""Failover time, from SIGKILL of the primary to on_promote."""

from statistics import median

from tools.bench.cluster import start_group
from tools.bench.kills import measure_failover_ms
from tools.bench.timing import FAILOVER_TIMING, Timing


async def measure(
    quick: bool, times: Timing = FAILOVER_TIMING, rounds: int = 0, *, with_leader: bool = False
) -> dict[str, object]:
    delays_ms = []
    async with start_group(settings=times.settings) as group:
        for _ in range(rounds or (5 if quick else 20)):
            delays_ms.append(await measure_failover_ms(group, with_leader=with_leader))
    return {
        "lease_ms": times.lease,
        "n": len(delays_ms),
        "median_ms": round(median(delays_ms), 1),
        "worst_ms": round(max(delays_ms), 1),
        "samples_ms": [round(one, 1) for one in delays_ms],
    }
