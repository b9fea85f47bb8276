"""Failover time when the Raft leader is killed too."""

from tools.bench.cases import failover
from tools.bench.timing import FAILOVER_TIMING, Timing


async def measure(quick: bool, times: Timing = FAILOVER_TIMING) -> dict[str, float]:
    return await failover.measure(quick, times, with_leader=True)
