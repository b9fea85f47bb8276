"""Failover time when the host's agent reports the crash.

The lease is 10 s. With --peers etcd,zookeeper those systems run with the same lease, and have to
wait for it to expire.
"""

from contextlib import AsyncExitStack
from statistics import median

from tools.bench.cluster import start_group
from tools.bench.kills import measure_failover_ms
from tools.bench.systems.registry import configure_peer, install_peers

LEASE_MS = 10_000


async def measure(quick: bool, peers: str = "") -> dict[str, float]:
    peer_clusters = install_peers(peers, "etcd", "zookeeper")
    rounds, peer_rounds = (5, 2) if quick else (20, 6)
    delays_ms: dict[str, list[float]] = {name: [] for name in ("", *peer_clusters)}
    async with AsyncExitStack() as stack:
        witnessed = start_group(lease_ms=LEASE_MS, witnessed=True)
        groups = {"": await stack.enter_async_context(witnessed)}
        for name, peer in peer_clusters.items():
            system = configure_peer(peer, peer.candidates[0]._replace(lease_ms=LEASE_MS))
            groups[name] = await stack.enter_async_context(system.start_group())
        for number in range(rounds):
            for name, group in groups.items():
                if not name or number < peer_rounds:
                    delays_ms[name].append(await measure_failover_ms(group))
    measurements: dict[str, float] = {"lease_ms": LEASE_MS}
    for name, found in delays_ms.items():
        of = f"{name}_" if name else ""
        measurements |= {
            f"{of}n": len(found),
            f"{of}median_ms": round(median(found), 1),
            f"{of}worst_ms": round(max(found), 1),
        }
    return measurements
