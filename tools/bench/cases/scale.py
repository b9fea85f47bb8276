"""Heartbeat cost with 1,000 to 20,000 members.

1,000, 5,000 and 20,000 members have a connection each. Then 20,000 run for five minutes with 100 on
each connection. With --peers etcd,zookeeper the systems take turns at each size.
"""

from tools.bench.cases.members import PEERS, Plan, compare
from tools.bench.report import format_scale_table
from tools.bench.systems.registry import install_peers

PLANS = (
    Plan(members=1_000, streams=1_000, seconds=15, lease_ms=3_000),
    Plan(members=5_000, streams=5_000, seconds=20, lease_ms=10_000),
    Plan(members=20_000, streams=20_000, seconds=20, lease_ms=10_000),
    Plan(members=20_000, streams=200, seconds=300, lease_ms=10_000),
)
QUICK = (Plan(300, 300, 3, 3_000), Plan(300, 3, 3, 3_000))

format_table = format_scale_table


async def measure(quick: bool, peers: str = "") -> dict[str, dict[str, dict[str, object]]]:
    """Return the results by scenario, then by system."""
    peer_clusters = install_peers(peers, *PEERS)
    return {
        plan.description: await compare(plan, peer_clusters) for plan in (QUICK if quick else PLANS)
    }
