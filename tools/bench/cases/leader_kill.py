"""How many primaries lose their role when only the Raft leader is killed."""

from tools.bench.cluster import troupe
from tools.bench.kills import costs_a_role
from tools.bench.timing import USUAL, Times


async def measure(quick: bool, times: Times = USUAL) -> dict[str, float]:
    trials, lost = 5 if quick else 20, 0
    async with troupe(settings=times.settings) as company:
        for _ in range(trials):
            lost += await costs_a_role(company, times.lease)
    return {"lease_ms": times.lease, "trials": trials, "roles_lost": lost}
