"""From SIGKILL of a primary to the standby's own promote callback, where the agent on its host sees
it end: ten seconds before its lease does. With --peers etcd,zookeeper beside others at that lease,
which they wait for."""

from contextlib import AsyncExitStack
from statistics import median

from tools.bench.cluster import troupe
from tools.bench.kills import failover_ms
from tools.bench.systems.registry import chosen, theirs

LEASE_MS = 10_000


async def measure(quick: bool, peers: str = "") -> dict[str, float]:
    rivals = chosen(peers, "etcd", "zookeeper")
    rounds, peer_rounds = (5, 2) if quick else (20, 6)
    delays_ms: dict[str, list[float]] = {name: [] for name in ("", *rivals)}
    async with AsyncExitStack() as ending:
        witnessed = troupe(lease_ms=LEASE_MS, witnessed=True)
        companies = {"": await ending.enter_async_context(witnessed)}
        for name, rival in rivals.items():
            system = theirs(rival, rival.ladder[0]._replace(lease_ms=LEASE_MS))
            companies[name] = await ending.enter_async_context(system.standing())
        for number in range(rounds):
            for name, company in companies.items():
                if not name or number < peer_rounds:
                    delays_ms[name].append(await failover_ms(company))
    figures: dict[str, float] = {"lease_ms": LEASE_MS}
    for name, found in delays_ms.items():
        of = f"{name}_" if name else ""
        figures |= {
            f"{of}n": len(found),
            f"{of}median_ms": round(median(found), 1),
            f"{of}worst_ms": round(max(found), 1),
        }
    return figures
