"""Heartbeat latency and cost with many members.

1,000 members (--members) are spread over the nodes, each on its own connection (or on --streams
connections). With --peers etcd,zookeeper those systems get the same load. --tls encrypts all
connections. With --rounds, each round starts a new cluster of each system in turn.
"""

import asyncio
import json
from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import AsyncExitStack, suppress
from math import ceil
from statistics import quantiles
from typing import Any, NamedTuple

from coord.daemon.local import LocalCluster, spawn
from coord.errors import Unavailable
from tools.bench.process_stats import cpu_ms, rss_mb
from tools.bench.programs import build_command
from tools.bench.report import SCALE_ROWS, Samples, format_comparison, print_progress
from tools.bench.systems.base import PeerCluster
from tools.bench.systems.coord.sessions import GROUP_SIZE
from tools.bench.systems.registry import (
    COORD,
    client_variables,
    configure_defaults,
    configure_for_load,
    install_peers,
)

LEASE_MS = 3000
STREAMS_PER_PROCESS = 5000
"""Connections per generator process, to stay within the usual limit on open files."""
CONNECTIONS_PER_S, JOINING_PER_S = 200, 500
TIMEOUT_S = 30.0
"""Extra time for the last members to join. Those that have not joined by then count as lost."""
INTERVALS = 3
"""The run is measured in this many intervals, which gives a range."""
PEERS = ("etcd", "zookeeper")
MEDIANS = (
    *("held_per_node", "cpu_ms_per_heartbeat", "heartbeats_per_s"),
    *("ack_p50_ms", "ack_p99_ms", "kib_per_member"),
)


class Plan(NamedTuple):
    members: int
    streams: int
    seconds: float
    lease_ms: int

    @property
    def joining_s(self) -> float:
        return max(self.streams / CONNECTIONS_PER_S, self.members / JOINING_PER_S)

    @property
    def description(self) -> str:
        each = self.members // self.streams
        times = f"lease {self.lease_ms / 1000:g} s, for {self.seconds:g} s"
        return f"{self.members:,}, {each} a connection, {times}"


class Reports:
    """The combined reports of all generator processes."""

    def __init__(self) -> None:
        self.held: Counter[int] = Counter()
        self.acks: Counter[int] = Counter()
        self.reconnects: Counter[int] = Counter()
        self.generators: list[asyncio.subprocess.Process] = []
        self.ack_ms: list[float] = []
        self.lost: Counter[str] = Counter()
        """By reason."""

    async def read(self, number: int, output: asyncio.StreamReader) -> None:
        async for line in output:
            report = json.loads(line)
            self.held[number], self.acks[number] = report["held"], report["acks"]
            self.reconnects[number] = report["reconnects"]
            self.ack_ms += report["ack_ms"]
            self.lost.update(report["lost"])


async def measure(
    quick: bool,
    members: int = 1000,
    streams: int = 0,
    seconds: float = 0,
    lease_ms: int = LEASE_MS,
    peers: str = "",
    tls: bool = False,
    rounds: int = 1,
) -> dict[str, object]:
    """`streams` is the number of connections; 0 means one for each member."""
    plan = Plan(members, streams or members, seconds or (20 if quick else 60), lease_ms)
    peer_clusters = install_peers(peers, *PEERS)
    runs = [await compare(plan, peer_clusters, tls=tls) for _ in range(rounds)]
    found = {name: combine_rounds(name, [run[name] for run in runs]) for name in runs[0]}
    return {**plan._asdict(), "tls": tls, "rounds": rounds, **(found if peers else found[COORD])}


def combine_rounds(system: str, rounds: Sequence[Mapping[str, Any]]) -> dict[str, object]:
    """Add up the losses and reconnects, and take the median of everything else."""
    if len(rounds) == 1:
        return dict(rounds[0])
    samples = Samples(system)
    for one in rounds:
        samples.add({name: one[name] for name in MEDIANS if name in one})
    return samples.summarize() | {
        "lost": sum(one["lost"] for one in rounds),
        "lost_by": dict(sum((Counter(one["lost_by"]) for one in rounds), Counter[str]())),
        "reconnects": sum(one["reconnects"] for one in rounds),
    }


async def compare(
    plan: Plan, peer_clusters: Mapping[str, type[PeerCluster]], *, tls: bool = False
) -> dict[str, dict[str, object]]:
    """Return the results by system. ZooKeeper is skipped if sessions have to share connections."""
    groups = [f"group-{number}" for number in range(ceil(plan.members / GROUP_SIZE))]
    coord = configure_defaults(plan.lease_ms, groups=groups, tls=tls)
    found = {}
    for name, system in configure_for_load(peer_clusters, coord, tls=tls).items():
        if name != "zookeeper" or plan.streams == plan.members:
            async with system.start_nodes() as cluster:
                found[name] = await _measure_system(cluster, plan, name)
    return found


def format_table(measurements: Mapping[str, object]) -> str:
    """Format one column for each system."""
    systems = {name: found for name, found in measurements.items() if isinstance(found, dict)}
    plan = Plan._make(measurements[name] for name in Plan._fields)
    return format_comparison(
        plan.description, systems if COORD in systems else {COORD: measurements}, SCALE_ROWS
    )


async def _measure_system(cluster: LocalCluster, plan: Plan, name: str) -> dict[str, object]:
    async with AsyncExitStack() as stack:
        pids = [node.process.pid for node in cluster.running if node.process]
        before_mb = sum(map(rss_mb, pids))
        reports, samples = await start_generators(cluster, plan, name, stack), Samples(name)
        with suppress(TimeoutError):
            async with asyncio.timeout(TIMEOUT_S + plan.joining_s):
                while reports.held.total() + reports.lost.total() < plan.members:  # noqa: ASYNC110
                    await asyncio.sleep(0.1)
        await asyncio.sleep(plan.lease_ms / 1000)
        reports.ack_ms.clear()
        for _ in range(INTERVALS):
            used_ms, acks = -sum(map(cpu_ms, pids)), -reports.acks.total()
            await asyncio.sleep(plan.seconds / INTERVALS)
            used_ms, acks = used_ms + sum(map(cpu_ms, pids)), acks + reports.acks.total()
            if acks:
                per_s = acks * INTERVALS / plan.seconds
                samples.add({"cpu_ms_per_heartbeat": used_ms / acks, "heartbeats_per_s": per_s})
        for number, generator in enumerate(reports.generators):
            if generator.returncode is not None:
                raise Unavailable((cluster.folder / f"sessions-{number}.log").read_text()[-1000:])
        held = reports.held.total()
        found: dict[str, object] = {"lost": plan.members - held, "held_per_node": held // len(pids)}
        found["lost_by"] = dict(reports.lost)
        found["reconnects"] = reports.reconnects.total()
        if len(reports.ack_ms) > 1:
            percentiles = quantiles(reports.ack_ms, n=100)
            grown_mb = sum(map(rss_mb, pids)) - before_mb
            found |= samples.summarize() | {
                "ack_p50_ms": round(percentiles[49], 1),
                "ack_p99_ms": round(percentiles[98], 1),
                "kib_per_member": round(grown_mb * 1e6 / 1024 / plan.members, 1),
            }
        print_progress(f"{name}, {plan.description}: {found}")
        return found


async def start_generators(
    cluster: LocalCluster,
    plan: Plan,
    system: str,
    stack: AsyncExitStack,
    offset: int = 0,
    joining_s: float = 0,
) -> Reports:
    """Start as many generator processes as the plan needs, without waiting for members to join.
    They are numbered from `offset`. `joining_s` replaces the plan's."""
    reports = Reports()
    processes = ceil(plan.streams / STREAMS_PER_PROCESS)
    for number in range(processes):
        first, last = (plan.members * part // processes for part in (number, number + 1))
        generator = await spawn(
            *build_command(system, "sessions"),
            *(str(offset + first), str(last - first), str(ceil(plan.streams / processes))),
            *(str(joining_s or plan.joining_s), str(plan.lease_ms / 1000)),
            log=cluster.folder / f"sessions-{number}.log",
            pipe=True,
            endpoints=cluster.endpoints,
            variables=client_variables(cluster),
        )
        assert generator.stdout is not None
        stack.push_async_callback(generator.wait)
        stack.callback(_kill, generator)
        reports.generators.append(generator)
        reader = asyncio.create_task(reports.read(number, generator.stdout))
        stack.callback(reader.cancel)
    return reports


def _kill(process: asyncio.subprocess.Process) -> None:
    if process.returncode is None:
        process.kill()
