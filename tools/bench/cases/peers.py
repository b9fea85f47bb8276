"""Comparison with etcd, ZooKeeper and Sentinel (1 hour).

The systems take turns on this machine, each with three nodes and three members. Measured are
failover time with and without the loss of the cluster leader, roles lost when only that leader
dies, the cost of a heartbeat and a member, write latency and throughput, and watch latency.

Failover is measured at each system's shortest setting at which 20 leader kills cost no primary its
role. That setting is searched for first; --times fixes coord's. The run includes `scale`, and
`postgres` if `patroni` is among the peers.
"""

from collections.abc import Mapping
from contextlib import AsyncExitStack
from functools import partial

from coord.errors import Unavailable
from tools.bench.cases import members, scale
from tools.bench.cluster import MemberGroup
from tools.bench.kills import find_failure, find_smallest_stable, measure_failover_ms
from tools.bench.load import measure_start_and_writes
from tools.bench.machine import describe_machine
from tools.bench.report import POSTGRES, SCALE, Samples, print_progress
from tools.bench.report import format_table as format_table
from tools.bench.systems.base import PeerCluster
from tools.bench.systems.registry import (
    COORD,
    PEER_CLUSTERS,
    System,
    configure_coord,
    configure_for_load,
    configure_peer,
    install_peers,
)
from tools.bench.timing import CANDIDATES, DEFAULT_TIMING, Timing

PATRONI = "patroni"
WITNESSED = "coord, agent"
"""The recommended setup: default timing, and an agent on the primary's host."""
HEARTBEAT_COSTS = ("cpu_ms_per_heartbeat", "kib_per_member", "lost")
KILLS = {"failover_ms": False, "failover_leader_ms": True}
"""For each result, whether the cluster leader is killed together with the primary."""


async def compare_failovers(
    systems: Mapping[str, System], samples: Mapping[str, Samples], rounds: int
) -> dict[str, int]:
    """Keep all systems running and kill their primaries in turn.

    Return how often each system failed to recover and was rebuilt.
    """
    stuck: dict[str, int] = {}
    async with AsyncExitStack() as stack:
        stacks = {name: await stack.enter_async_context(AsyncExitStack()) for name in systems}
        groups: dict[str, MemberGroup] = {}
        for _ in range(rounds):
            for metric, with_leader in KILLS.items():
                for name, system in systems.items():
                    try:
                        if name not in groups:
                            standing = system.start_group()
                            groups[name] = await stacks[name].enter_async_context(standing)
                        delay_ms = await measure_failover_ms(groups[name], with_leader=with_leader)
                        samples[name].add({metric: delay_ms})
                        # Otherwise the next system would be measured while these processes start.
                        await groups[name].wait_until_healthy()
                    except Unavailable as error:
                        print_progress(str(error))
                        stuck[name] = stuck.get(name, 0) + 1
                        groups.pop(name, None)
                        await stacks[name].aclose()
    return stuck


async def compare_loads(
    peer_clusters: Mapping[str, type[PeerCluster]],
    samples: Mapping[str, Samples],
    rounds: int,
    seconds: float,
) -> None:
    """Load one system at a time, because each needs the whole machine. Repeat `rounds` times."""
    systems = configure_for_load(peer_clusters, configure_coord(DEFAULT_TIMING), tls=False)
    plan = members.Plan(1000, 1000, seconds, members.LEASE_MS)
    for _ in range(rounds):
        for name, system in systems.items():
            samples[name].add(await measure_start_and_writes(name, system))
        # Use new nodes: the members would reuse the memory that the watchers freed.
        for name, found in (await members.compare(plan, peer_clusters)).items():
            costs = {key: found.get(key) for key in HEARTBEAT_COSTS}
            samples[name].add({k: v for k, v in costs.items() if isinstance(v, int | float)})


async def measure(
    quick: bool, peers: str = ",".join(PEER_CLUSTERS), times: Timing | None = None
) -> dict[str, object]:
    peer_clusters = install_peers(peers, *PEER_CLUSTERS, PATRONI)
    candidates_by_system = {
        COORD: [configure_coord(one) for one in ([times] if times else CANDIDATES)]
    } | {
        name: [configure_peer(peer, timing) for timing in peer.candidates]
        for name, peer in peer_clusters.items()
    }
    kills = 1 if quick else 20
    systems = {
        COORD: candidates_by_system[COORD][0],
        WITNESSED: configure_coord(DEFAULT_TIMING, witnessed=True),
    }
    found: dict[str, dict[str, object]] = {name: {} for name in (*systems, *peer_clusters)}
    for name, candidates in candidates_by_system.items():
        systems[name], failed = await find_smallest_stable(
            candidates, partial(find_failure, kills=kills)
        )
        found[name] = {"lost_of": f"0 of {kills}", "too_short": failed[-1] if failed else ""}
    samples = {name: Samples(name) for name in systems}
    stuck = await compare_failovers(systems, samples, rounds=1 if quick else 5)
    await compare_loads(
        peer_clusters, samples, rounds=1 if quick else 3, seconds=3 if quick else 10
    )
    for name, system in systems.items():
        found[name] |= samples[name].summarize() | {
            "lease": f"{system.lease_ms} ms",
            "settings": system.settings,
            "cut_off": system.when_partitioned,
            "stuck": stuck.get(name, ""),
        }
    print_progress(str(found))
    scale_peers = ",".join(name for name in peer_clusters if name in members.PEERS)
    measurements: dict[str, object] = {"machine": describe_machine(), **found}
    measurements[SCALE] = await scale.measure(quick, scale_peers)
    if PATRONI in peers.split(","):
        from tools.bench.cases import postgres  # Needs PostgreSQL's client library.

        measurements[POSTGRES] = await postgres.measure(quick)
    return measurements
