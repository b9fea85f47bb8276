"""From SIGKILL of the primary to the standby's own promote callback."""

from statistics import median

from tools.bench.cluster import troupe
from tools.bench.kills import failover_ms
from tools.bench.timing import USUAL, Times


async def measure(
    quick: bool, times: Times = USUAL, *, with_leader: bool = False
) -> dict[str, float]:
    delays_ms = []
    async with troupe(settings=times.settings) as company:
        for _ in range(5 if quick else 20):
            delays_ms.append(await failover_ms(company, with_leader=with_leader))
    return {
        "lease_ms": times.lease,
        "n": len(delays_ms),
        "median_ms": round(median(delays_ms), 1),
        "worst_ms": round(max(delays_ms), 1),
    }
