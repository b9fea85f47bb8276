"""Roles lost when one node fails, and recovery after all nodes have stalled.

350 SDK members (--members), each with TLS connections of its own, are primaries of their own groups
at a lease of 3 s. In each round the leader is killed, the leader is frozen, the busier follower is
frozen, and the leader's syncs take 0.75 s. Then all nodes stall for 4 s. With
--peers etcd, etcd gets the same faults of one node. --only chooses among the faults.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Collection, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager
from typing import Any, NamedTuple

from coord.daemon.local import LocalCluster
from coord.errors import ConfigError
from tools.bench import node_faults
from tools.bench.primaries import EtcdMembers, Members, SdkMembers
from tools.bench.process_stats import MachineLoad, cpu_ms
from tools.bench.report import format_number, format_rows, print_progress
from tools.bench.systems.base import PeerTiming
from tools.bench.systems.etcd.cluster import SecureEtcd
from tools.bench.systems.registry import (
    COORD,
    System,
    configure_defaults,
    configure_peer,
    install_peers,
)

STALL, STALL_S = "stalled", 4.0
ETCD_TIMING = PeerTiming(lease_ms=15_000, timer_ms=1000)
"""etcd's default election timeout. As for coord, the lease is 7.5 times the longest timeout."""


class Fault(NamedTuple):
    title: str
    inject: Callable[[LocalCluster, Sequence[str]], AbstractAsyncContextManager[None]]
    hits_leader: bool = True


FAULTS = {
    "leader_killed": Fault("leader killed", node_faults.killed),
    "leader_frozen": Fault("leader frozen", node_faults.frozen),
    "follower_frozen": Fault("follower frozen", node_faults.frozen, hits_leader=False),
    "leader_slow_syncs": Fault("leader's syncs slow", node_faults.slow_syncs),
}


@asynccontextmanager
async def start_nodes(system: System) -> AsyncIterator[tuple[LocalCluster, AsyncExitStack]]:
    with system.prepare_nodes() as cluster:
        node_faults.allow_slow_syncs(cluster)
        async with cluster, AsyncExitStack() as stack:
            yield cluster, stack


async def measure(
    quick: bool,
    members: int = 350,
    lease_ms: int = 3000,
    rounds: int = 0,
    peers: str = "",
    only: str = "",
) -> dict[str, object]:
    parts = [*FAULTS, STALL]
    chosen = only.split(",") if only else parts
    if unknown := set(chosen) - set(parts):
        raise ConfigError(f"unknown fault: {unknown.pop()}; choose from {parts}")
    rounds = rounds or (1 if quick else 3)
    faults = [name for name in chosen if name in FAULTS] * rounds
    with_etcd = bool(install_peers(peers, "etcd"))
    found: dict[str, object] = {"members": members, "tls": True, "rounds": rounds}
    coord = configure_defaults(lease_ms, groups=(), tls=True)
    async with start_nodes(coord) as (cluster, stack):
        sdk = SdkMembers(cluster, lease_ms, stack)
        await sdk.start(members)
        found |= await run_faults(coord, cluster, sdk, faults)
        if STALL in chosen:
            stalls = [await run_stall(cluster, sdk, lease_ms / 1000) for _ in range(rounds)]
            found |= {"recover_leases": max(one["recover_leases"] for one in stalls)}
            found |= {"stall_s": STALL_S, "stalls": stalls}
    if with_etcd and faults:
        etcd = configure_peer(SecureEtcd, ETCD_TIMING)
        async with start_nodes(etcd) as (cluster, stack):
            clients = EtcdMembers(cluster, etcd.lease_ms, stack)
            await clients.start(members)
            found["etcd"] = await run_faults(etcd, cluster, clients, faults)
    return found


async def run_faults(
    system: System, cluster: LocalCluster, members: Members, faults: Sequence[str]
) -> dict[str, object]:
    """`roles_lost` counts from the first join on, and so also between the faults."""
    trials: dict[str, list[dict[str, int]]] = {}
    lease_s = system.lease_ms / 1000
    await members.settle()
    await asyncio.sleep(lease_s)
    for name in faults:
        await members.reconnect()
        trial = await run_fault(cluster, members, FAULTS[name], lease_s)
        trials.setdefault(name, []).append(trial)
        print_progress(f"lease {lease_s:g} s, {FAULTS[name].title}: {trial}")
    settings = {"lease_ms": system.lease_ms, "settings": system.settings}
    return settings | {"roles_lost": members.lost, "faults": trials}


async def run_fault(
    cluster: LocalCluster, members: Members, fault: Fault, lease_s: float
) -> dict[str, int]:
    node, connections = await cluster.leader(), node_faults.count_connections(cluster)
    if not fault.hits_leader:
        node = await find_busiest(cluster, cluster.nodes.keys() - {node})
    lost, load = members.lost, MachineLoad()
    async with fault.inject(cluster, [node]):
        # A role that is not renewed is lost within one lease.
        await asyncio.sleep(lease_s + max(lease_s / 3, 3))
        busy = round(load.percent())
    await cluster.ready()
    await asyncio.sleep(3)  # The node's return may cost roles too.
    await members.settle()
    return {
        "roles_lost": members.lost - lost,
        "connections": connections.total(),
        "cpu_busy_percent": busy,
    }


async def find_busiest(cluster: LocalCluster, names: Collection[str]) -> str:
    """Members gather on the nodes that have not failed, which shows in their CPU time."""
    pids = {name: process.pid for name in names if (process := cluster.nodes[name].process)}
    before_ms = {name: cpu_ms(pid) for name, pid in pids.items()}
    await asyncio.sleep(1)
    return max(pids, key=lambda name: cpu_ms(pids[name]) - before_ms[name])


async def run_stall(cluster: LocalCluster, members: SdkMembers, lease_s: float) -> dict[str, float]:
    await members.reconnect()
    before, lost = node_faults.count_connections(cluster).total(), members.lost
    async with node_faults.frozen(cluster, list(cluster.nodes)):
        await asyncio.sleep(STALL_S)
    stall = {
        "recover_leases": round(await members.time_recovery() / lease_s, 2),
        "roles_lost": members.lost - lost,
        "connections_before": before,
        "connections_after": node_faults.count_connections(cluster).total(),
    }
    print_progress(f"all nodes stalled: {stall}")
    return stall


def format_table(measurements: Mapping[str, Any]) -> str:
    """Format one column for each system."""
    systems = {COORD: measurements} | {
        name: measurements[name] for name in ("etcd",) if name in measurements
    }
    return format_columns(f"{measurements['members']} primaries", systems)


def format_columns(heading: str, columns: Mapping[str, Mapping[str, Any]]) -> str:
    """Each cell has a figure for each round. The first column decides which rows there are."""
    results = list(columns.values())
    measurements = results[0]
    lines = [
        [heading, *columns],
        ["lease", *(f"{one['lease_ms'] / 1000:g} s" for one in results)],
        ["other settings", *(one["settings"] for one in results)],
    ]
    for name in measurements["faults"]:
        lost = (_join(one["faults"][name], "roles_lost") for one in results)
        lines.append([f"roles lost: {FAULTS[name].title}", *lost])
    lines.append(["roles lost in all", *(f"{one['roles_lost']:,}" for one in results)])
    if "stalls" in measurements:
        title = f"leases until all are primary after a {measurements['stall_s']:g} s stall"
        leases = (_join(one.get("stalls", ()), "recover_leases") for one in results)
        lines.append([title, *leases])
    return format_rows(lines)


def _join(trials: Sequence[Mapping[str, Any]], key: str) -> str:
    return ", ".join(format_number(trial[key]) for trial in trials) or "not measured"
