"""As `failover`, but the Raft leader is killed in the same instant."""

from tools.bench.cases import failover
from tools.bench.timing import USUAL, Times


async def measure(quick: bool, times: Times = USUAL) -> dict[str, float]:
    return await failover.measure(quick, times, with_leader=True)
