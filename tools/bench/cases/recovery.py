"""Roles lost when one node fails, and recovery after all nodes have stalled.

800 SDK members (--members), each with TLS connections of its own, are primaries of their own groups
at a lease of 3 s. In each round the leader is killed, the leader is frozen, the busier follower is
frozen, and the leader's syncs take 0.75 s. Then all nodes stall for 4 s. With
--peers etcd, etcd gets the same faults of one node. --only chooses among the faults.
"""

import asyncio
import json
import time
from collections.abc import AsyncIterator, Callable, Collection, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager
from typing import Any, NamedTuple, Protocol

from coord.daemon.local import LocalCluster, spawn
from coord.errors import ConfigError, Unavailable
from tools.bench import node_faults
from tools.bench.cases.members import Plan, Reports, start_generators
from tools.bench.process_stats import MachineLoad, cpu_ms
from tools.bench.programs import build_command
from tools.bench.report import format_number, format_rows, print_progress
from tools.bench.systems.base import PeerTiming
from tools.bench.systems.etcd.cluster import SecureEtcd
from tools.bench.systems.registry import (
    COORD,
    System,
    client_variables,
    configure_defaults,
    configure_peer,
    install_peers,
)

PROCESSES = 4
JOINING_PER_S = 20
"""Each member makes three TLS handshakes. A higher rate saturates two cores before any fault."""
STALL, STALL_S = "stalled", 4.0
SETTLE_S = 90.0
"""The timeout for all members to become primary."""
CONNECTED_SHARE = 0.97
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


class Members(Protocol):
    @property
    def lost(self) -> int:
        """The roles lost so far."""

    async def settle(self) -> None:
        """Wait until all members have their roles."""

    async def reconnect(self) -> None:
        """Wait until the members have as many connections as before any fault."""


class SdkMembers:
    """Processes with coord's members. One that has lost its role gets it back by itself."""

    def __init__(self, cluster: LocalCluster, count: int, stack: AsyncExitStack) -> None:
        self._cluster, self._count, self._stack = cluster, count, stack
        self._reports: dict[int, dict[str, Any]] = {}
        self._readers: list[asyncio.Task[None]] = []

    @property
    def lost(self) -> int:
        return sum(report["lost"] for report in self._reports.values())

    @property
    def primaries(self) -> int:
        return sum(report["primaries"] for report in self._reports.values())

    @property
    def promoted_s(self) -> float:
        return max(float(report["promoted_s"]) for report in self._reports.values())

    async def settle(self) -> None:
        for number in range(len(self._readers), PROCESSES):
            await self._start_process(number)
        end_s = time.monotonic() + SETTLE_S
        while self.primaries < self._count:
            for reader in self._readers:
                if reader.done():
                    reader.result()
            if time.monotonic() > end_s:
                raise Unavailable(f"only {self.primaries} of {self._count} members are primary")
            await asyncio.sleep(0.1)

    async def reconnect(self) -> None:
        """Members open their spare streams to a restarted node within about 20 s."""
        end_s = time.monotonic() + SETTLE_S
        while True:
            counts = node_faults.count_connections(self._cluster)
            if min(counts[name] for name in self._cluster.nodes) >= CONNECTED_SHARE * self._count:
                return
            if time.monotonic() > end_s:
                raise Unavailable(f"{self._count} members have only these connections: {counts}")
            await asyncio.sleep(1)

    async def _start_process(self, number: int) -> None:
        first, last = (self._count * part // PROCESSES for part in (number, number + 1))
        log = self._cluster.folder / f"members-{number}.log"
        process = await spawn(
            *build_command(COORD, "recovery_members"),
            *(str(first), str(last - first), str(max(self._count / JOINING_PER_S, 1))),
            log=log,
            pipe=True,
            endpoints=self._cluster.endpoints,
            variables=client_variables(self._cluster),
        )

        async def read() -> None:
            assert process.stdout is not None
            async for line in process.stdout:
                self._reports[number] = json.loads(line)
            raise Unavailable(f"a process of members ended: {log.read_text()[-1000:]}")

        async def stop() -> None:
            reader.cancel()
            if process.returncode is None:
                process.kill()
            await process.wait()

        self._readers.append(reader := asyncio.create_task(read()))
        self._stack.push_async_callback(stop)


class EtcdMembers:
    """Model clients. They do not rejoin, so all are replaced after a loss."""

    def __init__(self, cluster: LocalCluster, count: int, stack: AsyncExitStack) -> None:
        self._cluster, self._plan = cluster, Plan(count, count, 0, ETCD_TIMING.lease_ms)
        self._generators = AsyncExitStack()
        self._reports: list[Reports] = []
        stack.push_async_callback(self._generators.aclose)

    @property
    def lost(self) -> int:
        return sum(reports.lost.total() for reports in self._reports)

    async def settle(self) -> None:
        if self._reports and not self._reports[-1].lost:
            return
        await self._generators.aclose()
        first = len(self._reports) * self._plan.members
        reports = await start_generators(self._cluster, self._plan, "etcd", self._generators, first)
        self._reports.append(reports)
        async with asyncio.timeout(SETTLE_S):
            while reports.held.total() < self._plan.members:  # noqa: ASYNC110
                await asyncio.sleep(0.1)

    async def reconnect(self) -> None:
        """Each has one connection, without which it would have no lease."""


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
    chosen = only.split(",") if only else [*FAULTS, STALL]
    if unknown := set(chosen) - {*FAULTS, STALL}:
        raise ConfigError(f"unknown fault: {unknown.pop()}; choose from {[*FAULTS, STALL]}")
    faults, rounds = [name for name in chosen if name != STALL], rounds or (1 if quick else 3)
    with_etcd = bool(install_peers(peers, "etcd"))
    found: dict[str, object] = {"members": members, "tls": True, "rounds": rounds}
    groups = [f"group-{number}" for number in range(members)]
    system = configure_defaults(lease_ms, groups=groups, tls=True)
    async with start_nodes(system) as (cluster, stack):
        sdk = SdkMembers(cluster, members, stack)
        found |= await run_faults(system, cluster, sdk, faults * rounds)
        if STALL in chosen:
            stalls = [await run_stall(cluster, sdk, lease_ms / 1000) for _ in range(rounds)]
            found |= {"recover_leases": max(one["recover_leases"] for one in stalls)}
            found |= {"stall_s": STALL_S, "stalls": stalls}
    if with_etcd:
        system = configure_peer(SecureEtcd, ETCD_TIMING)
        async with start_nodes(system) as (cluster, stack):
            clients = EtcdMembers(cluster, members, stack)
            found["etcd"] = await run_faults(system, cluster, clients, faults * rounds)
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
    """The members have recovered with the last promotion before a lease without any loss."""
    await members.reconnect()
    before, lost = node_faults.count_connections(cluster).total(), members.lost
    async with node_faults.frozen(cluster, list(cluster.nodes)):
        await asyncio.sleep(STALL_S)
    resumed_s, seen = time.monotonic(), -1
    while seen != members.lost:
        await members.settle()
        seen = members.lost
        await asyncio.sleep(lease_s)
    stall = {
        "recover_leases": round(max(members.promoted_s - resumed_s, 0) / lease_s, 2),
        "roles_lost": members.lost - lost,
        "connections_before": before,
        "connections_after": node_faults.count_connections(cluster).total(),
    }
    print_progress(f"all nodes stalled: {stall}")
    return stall


def format_table(measurements: Mapping[str, Any]) -> str:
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


def _join(trials: Sequence[Mapping[str, float]], key: str) -> str:
    return ", ".join(format_number(trial[key]) for trial in trials) or "not measured"
