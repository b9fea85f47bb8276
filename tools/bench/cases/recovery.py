"""Roles lost when one node fails, and recovery after all nodes have stalled.

800 SDK members (--members), each with TLS connections of its own, are primaries of their own groups
at a lease of 3 s. In each round the leader is killed, the leader is frozen, the busier follower is
frozen, and the leader's syncs take 0.75 s. Then all nodes stall for 4 s. With
--peers etcd, etcd gets the same faults of one node. --only chooses among the faults.

`starved` puts nodes and members on one core, and adds members until they use 75 % of it (with
--quick, only 100 members). It restores that load before each of the same faults, and finally takes
half of the core away. With --rounds, it is repeated on new clusters, and reports the worst.
"""

import asyncio
import os
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager
from typing import Any, NamedTuple

from coord.daemon.local import LocalCluster
from coord.errors import ConfigError
from tools.bench import node_faults, starvation
from tools.bench.primaries import EtcdMembers, Members, NotSettled, SdkMembers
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
STARVED, STARVED_PERCENT = "starved", 75
HALF_CPU_LEASES = 10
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
STARVED_ROWS: Mapping[str, tuple[str, Callable[[list[float]], float]]] = {
    "members": ("fewest primaries", min),
    "cpu_percent": ("lowest load before a fault, in % of the core", min),
    "roles_lost_joining": ("roles lost while members were added", max),
    "roles_lost": ("roles lost in four faults of one node", max),
    "recover_leases": ("leases until all are primary after a stall", max),
    "later_cpu_percent": ("steady load after that, in %", min),
    "half_cpu_kept": ("share that keeps its role on half of the core", min),
    "half_cpu_recover_leases": ("leases until all are primary after that", max),
}
"""Each figure's title, and how to find the worst."""


@asynccontextmanager
async def start_nodes(system: System) -> AsyncIterator[tuple[LocalCluster, AsyncExitStack]]:
    with system.prepare_nodes() as cluster:
        node_faults.allow_slow_syncs(cluster)
        async with cluster, AsyncExitStack() as stack:
            yield cluster, stack


async def measure(
    quick: bool,
    members: int = 800,
    lease_ms: int = 3000,
    rounds: int = 0,
    peers: str = "",
    only: str = "",
) -> dict[str, object]:
    parts = [*FAULTS, STALL, STARVED]
    chosen = only.split(",") if only else parts
    if unknown := set(chosen) - set(parts):
        raise ConfigError(f"unknown fault: {unknown.pop()}; choose from {parts}")
    runs, rounds = rounds or 1, rounds or (1 if quick else 3)
    faults = [name for name in chosen if name in FAULTS] * rounds
    with_etcd = bool(install_peers(peers, "etcd"))
    found: dict[str, object] = {"members": members, "tls": True, "rounds": rounds}
    coord = configure_defaults(lease_ms, groups=(), tls=True)
    if chosen != [STARVED]:
        async with start_nodes(coord) as (cluster, stack):
            sdk = SdkMembers(cluster, lease_ms, stack)
            await sdk.add(members)
            found |= await run_faults(coord, cluster, sdk, faults)
            if STALL in chosen:
                stalls = [await run_stall(cluster, sdk, lease_ms / 1000) for _ in range(rounds)]
                found |= {"recover_leases": max(one["recover_leases"] for one in stalls)}
                found |= {"stall_s": STALL_S, "stalls": stalls}
    if with_etcd and faults:
        etcd = configure_peer(SecureEtcd, ETCD_TIMING)
        async with start_nodes(etcd) as (cluster, stack):
            clients = EtcdMembers(cluster, etcd.lease_ms, stack)
            await clients.add(members)
            found["etcd"] = await run_faults(etcd, cluster, clients, faults)
    if STARVED in chosen:
        percent = 1 if quick else STARVED_PERCENT
        starved = worst_of([await run_starved(coord, SdkMembers, percent) for _ in range(runs)])
        if with_etcd:
            # At its default timing, etcd would need more connections than a process may have.
            etcd = configure_peer(SecureEtcd, PeerTiming(lease_ms, timer_ms=lease_ms // 15))
            starved["etcd"] = worst_of([await run_starved(etcd, EtcdMembers, percent)])
        found[STARVED] = starved
    return found


async def run_starved(
    system: System, make: Callable[[LocalCluster, int, AsyncExitStack], Members], percent: int
) -> dict[str, Any]:
    """If the members do not recover from a fault, `failed` says so, and later figures are None."""
    found: dict[str, Any] = dict.fromkeys(STARVED_ROWS)
    lease_s = system.lease_ms / 1000
    cores = os.sched_getaffinity(0)
    loads: list[int] = []
    counts: list[int] = []
    with starvation.on_cores({max(cores)}):
        async with start_nodes(system) as (cluster, stack):
            members = make(cluster, system.lease_ms, stack)

            async def set_load() -> None:
                """A shared host's speed can halve or double from one fault to the next."""
                loads.append(await starvation.set_load(cluster, members, percent))
                counts.append(members.count)

            try:
                await starvation.set_load(cluster, members, percent)
                found["roles_lost_joining"] = lost = members.lost
                found |= await run_faults(system, cluster, members, list(FAULTS), set_load)
                found["roles_lost"] -= lost
                if isinstance(members, SdkMembers):
                    await set_load()
                    stall = await run_stall(cluster, members, lease_s)
                    found["recover_leases"] = stall["recover_leases"]
                await members.reconnect()
                pids = starvation.all_pids(cluster, members)
                found["later_cpu_percent"] = await starvation.used_percent(pids)
                await set_load()
                pids = starvation.all_pids(cluster, members)
                since_s = time.monotonic()
                with starvation.on_cores(cores - {max(cores)} or cores):
                    await starvation.take_half_of_cpu(pids, HALF_CPU_LEASES * lease_s)
                found["half_cpu_kept"] = round(members.kept_since(since_s) / members.count, 2)
                if isinstance(members, SdkMembers):
                    found["half_cpu_recover_leases"] = await time_recovery(members, lease_s)
            except NotSettled as error:
                found["failed"] = error.message
                if found["roles_lost"] is None:
                    found["roles_lost"] = members.lost
            found["members"] = min(counts, default=members.count)
            found |= {"cpu_percent": min(loads, default=None), "cpu_percents": loads}
    print_progress(f"starved: {found}")
    return found


def worst_of(runs: Sequence[Mapping[str, Any]]) -> dict[str, object]:
    found: dict[str, object] = {}
    for key, (_, worst) in STARVED_ROWS.items():
        values = [run[key] for run in runs]
        found[key] = None if None in values else worst(values)
    return found | {"runs": runs}


async def run_faults(
    system: System,
    cluster: LocalCluster,
    members: Members,
    faults: Sequence[str],
    prepare: Callable[[], Awaitable[None]] | None = None,
) -> dict[str, object]:
    """`roles_lost` counts from the first join on, and so also between the faults."""
    trials: dict[str, list[dict[str, int]]] = {}
    lease_s = system.lease_ms / 1000
    await members.settle()
    await asyncio.sleep(lease_s)
    for name in faults:
        await (prepare or members.reconnect)()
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
        "recover_leases": await time_recovery(members, lease_s),
        "roles_lost": members.lost - lost,
        "connections_before": before,
        "connections_after": node_faults.count_connections(cluster).total(),
    }
    print_progress(f"all nodes stalled: {stall}")
    return stall


async def time_recovery(members: SdkMembers, lease_s: float) -> float:
    """In leases from now, until the last promotion before a lease without any loss."""
    since_s, seen = time.monotonic(), -1
    while seen != members.lost:
        await members.settle()
        seen = members.lost
        await asyncio.sleep(lease_s)
    return round(max(members.promoted_s - since_s, 0) / lease_s, 2)


def format_table(measurements: Mapping[str, Any]) -> str:
    tables = [_format_faults(measurements)] if "faults" in measurements else []
    if starved := measurements.get(STARVED):
        systems = {COORD: starved} | ({"etcd": starved["etcd"]} if "etcd" in starved else {})
        rows = [
            [title, *(_join(one["runs"], key) for one in systems.values())]
            for key, (title, _) in STARVED_ROWS.items()
            if key in starved
        ]
        tables.append(format_rows([["on one core", *systems], *rows]))
    return "\n\n".join(tables)


def _format_faults(measurements: Mapping[str, Any]) -> str:
    """Format one column for each system, with a figure for each round."""
    systems = {COORD: measurements} | {
        name: measurements[name] for name in ("etcd",) if name in measurements
    }
    results = systems.values()
    lines = [
        [f"{measurements['members']} primaries", *systems],
        ["lease", *(f"{one['lease_ms'] / 1000:g} s" for one in results)],
        ["other settings", *(one["settings"] for one in results)],
    ]
    for name in measurements["faults"]:
        lost = (_join(one["faults"][name], "roles_lost") for one in results)
        lines.append([f"roles lost: {FAULTS[name].title}", *lost])
    lines.append(["roles lost in all", *(str(one["roles_lost"]) for one in results)])
    if "stalls" in measurements:
        title = f"leases until all are primary after a {measurements['stall_s']:g} s stall"
        leases = (_join(one.get("stalls", ()), "recover_leases") for one in results)
        lines.append([title, *leases])
    return format_rows(lines)


def _join(trials: Sequence[Mapping[str, Any]], key: str) -> str:
    def cell(trial: Mapping[str, Any]) -> str:
        if trial[key] is None:
            return "failed" if "failed" in trial else "not measured"
        return format_number(trial[key])

    return ", ".join(map(cell, trials)) or "not measured"
