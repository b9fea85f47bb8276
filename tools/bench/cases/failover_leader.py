"""Failover time when the Raft leader is killed too."""

from tools.bench.cases import failover
from tools.bench.timing import FAILOVER_TIMING, Timing


async def measure(
    quick: bool, times: Timing = FAILOVER_TIMING, rounds: int = 0
) -> dict[str, object]:
    return await failover.measure(quick, times, rounds, with_leader=True)
