"""1,000, 5,000 and 20,000 members that heartbeat, each on a connection of its own; and 20,000 for
five minutes, a hundred on each. With --peers etcd,zookeeper the systems take turns at each size."""

from tools.bench.cases.members import PEERS, Plan, compare
from tools.bench.report import scale_table
from tools.bench.systems.registry import chosen

PLANS = (
    Plan(members=1_000, streams=1_000, seconds=15, lease_ms=3_000),
    Plan(members=5_000, streams=5_000, seconds=20, lease_ms=10_000),
    Plan(members=20_000, streams=20_000, seconds=20, lease_ms=10_000),
    Plan(members=20_000, streams=200, seconds=300, lease_ms=10_000),
)
QUICK = (Plan(300, 300, 3, 3_000), Plan(300, 3, 3, 3_000))

table = scale_table


async def measure(quick: bool, peers: str = "") -> dict[str, dict[str, dict[str, object]]]:
    """By crowd, and then by system."""
    rivals = chosen(peers, *PEERS)
    return {plan.told: await compare(plan, rivals) for plan in (QUICK if quick else PLANS)}
