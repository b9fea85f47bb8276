"""Roles lost when only the Raft leader is killed."""

from tools.bench.cluster import start_group
from tools.bench.kills import kill_leader
from tools.bench.timing import FAILOVER_TIMING, Timing


async def measure(
    quick: bool, times: Timing = FAILOVER_TIMING, rounds: int = 0
) -> dict[str, float]:
    trials, lost = rounds or (5 if quick else 20), 0
    async with start_group(settings=times.settings) as group:
        for _ in range(trials):
            lost += await kill_leader(group, times.lease)
    return {"lease_ms": times.lease, "trials": trials, "roles_lost": lost}
