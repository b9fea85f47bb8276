"""The nodes' memory and snapshot before and after 100,000 lock names, each used once.

Any traffic fills a node's bounded buffers: the log since its last snapshot, and the outcomes that
it keeps for retries. So the baseline is taken after a few names have been used over and over, until
the nodes have written a snapshot. The figures of the new cluster are shown too. --rounds sets the
number of names. The run fails if a group is left, or if a figure grows by more than 10 %.
"""

import asyncio
import secrets
import sys
from collections.abc import Callable

import grpc

from coord.api.v1 import admin_pb2, member_pb2
from coord.api.v1.admin_pb2_grpc import AdminServiceStub
from coord.api.v1.member_pb2_grpc import MemberServiceStub
from coord.client.locks.holders import new_member_id
from coord.daemon.local import LocalCluster
from coord.errors import BrokenInvariant
from coord.wire.states import decode_state
from tools.bench.cluster import start_cluster
from tools.bench.process_stats import rss_mb

NAMES, QUICK_NAMES = 100_000, 5_000
BASELINE_USES = 30_000
"""A use is two log entries, and a node writes a snapshot after 50,000."""
AT_ONCE = 50
"""Uses for each node."""
GROWTH_MAX_PERCENT = 10
SETTINGS = '[timing]\nlease_default = "60s"\nelection_min = "2s"\nelection_max = "4s"\n'
"""The uses send no heartbeats, and may keep all cores busy."""


async def measure(quick: bool, rounds: int = 0) -> dict[str, object]:
    names = rounds or (QUICK_NAMES if quick else NAMES)
    async with start_cluster(settings=SETTINGS) as cluster:
        new = await read_sizes(cluster)
        few = AT_ONCE * len(cluster.nodes)
        await use_locks(cluster, BASELINE_USES, lambda number: f"warm-up-{number % few:07}")
        before = await read_sizes(cluster)
        await use_locks(cluster, names, lambda number: f"invoice-{number:07}")
        after = await read_sizes(cluster)
    results: dict[str, object] = {"names": names}
    growth = {key: round(100 * (after[key] / before[key] - 1), 1) for key in before}
    for key in before:
        results |= {f"{key}_new": new[key], f"{key}_before": before[key]}
        results |= {f"{key}_after": after[key], f"{key}_growth_percent": growth[key]}
    return results | {"failed_parts": [key for key in growth if growth[key] > GROWTH_MAX_PERCENT]}


async def read_sizes(cluster: LocalCluster) -> dict[str, float]:
    """A backup has the content of a snapshot, and can be taken when no lock is held."""
    async with grpc.aio.insecure_channel(cluster.endpoints[0]) as channel:
        backup = await AdminServiceStub(channel).Backup(admin_pb2.BackupRequest(), timeout=60)
    if left := decode_state(backup.state).groups:
        raise BrokenInvariant(f"{len(left)} groups are left, such as {min(left)}")
    sizes = {"snapshot_kb": round(len(backup.state) / 1000, 1)}
    for name, node in cluster.nodes.items():
        assert node.process is not None
        sizes[f"{name}_memory_mb"] = round(rss_mb(node.process.pid), 1)
    print(sizes, file=sys.stderr, flush=True)
    return sizes


async def use_locks(cluster: LocalCluster, count: int, name: Callable[[int], str]) -> None:
    """Spreads the uses over all nodes."""
    step = len(cluster.endpoints)
    await asyncio.gather(
        *(
            use_at(endpoint, [name(number) for number in range(first, count, step)])
            for first, endpoint in enumerate(cluster.endpoints)
        )
    )


async def use_at(endpoint: str, names: list[str]) -> None:
    async with grpc.aio.insecure_channel(endpoint) as channel:
        stream = MemberServiceStub(channel).Session()
        for start in range(0, len(names), AT_ONCE):
            batch = names[start : start + AT_ONCE]
            for name in batch:
                opening = member_pb2.Open(
                    group=name,
                    member=new_member_id(),
                    request_id=secrets.token_hex(16),
                    lock=member_pb2.LOCK_MODE_NO_WAIT,
                    create=True,
                )
                await stream.write(member_pb2.SessionRequest(open=opening))
            closed: set[bytes] = set()
            async with asyncio.timeout(60):
                while len(closed) < len(batch):
                    reply = await stream.read()
                    if reply.HasField("open_failed"):
                        raise BrokenInvariant(reply.open_failed.message)
                    if reply.HasField("opened"):
                        close = member_pb2.Close(session_id=reply.opened.session_id)
                        await stream.write(member_pb2.SessionRequest(close=close))
                    elif reply.HasField("closed"):
                        closed.add(reply.closed.session_id)
