"""A thousand members (or --members) heartbeat, each on a connection of its own (or on --streams),
spread over the nodes: how fast is a heartbeat acknowledged, and what does it cost all nodes
together? With --peers etcd,zookeeper: and what does the same cost them?"""

import asyncio
import json
from collections import Counter
from collections.abc import Mapping
from contextlib import AsyncExitStack, suppress
from math import ceil
from statistics import quantiles
from typing import NamedTuple

from coord.daemon.local import LocalCluster, spawn
from tools.bench.cluster import three_nodes
from tools.bench.process_stats import cpu_ms, rss_mb
from tools.bench.programs import build_command
from tools.bench.report import CROWDS, Samples, markdown, tell
from tools.bench.systems.base import Rival
from tools.bench.systems.coord.sessions import GROUP_SIZE
from tools.bench.systems.registry import COORD, chosen, theirs

LEASE_MS = 3000
STREAMS_EACH = 5000
"""Connections of one process of members: it may not have more files open than others."""
JOINING_PER_S = 200
TIMEOUT_S = 30.0
"""For the last ones to join. Who has not by then counts as lost."""
PARTS = 3
"""Of the time, each measured by itself: so there is a spread."""
PEERS = ("etcd", "zookeeper")


class Plan(NamedTuple):
    members: int
    streams: int
    seconds: float
    lease_ms: int

    @property
    def told(self) -> str:
        each = self.members // self.streams
        times = f"lease {self.lease_ms / 1000:g} s, for {self.seconds:g} s"
        return f"{self.members:,}, {each} a connection, {times}"


class Seen:
    """What all processes of members have told."""

    def __init__(self) -> None:
        self.held: Counter[int] = Counter()
        self.acks: Counter[int] = Counter()
        self.ack_ms: list[float] = []
        self.lost: Counter[str] = Counter()
        """By reason."""

    async def listen(self, number: int, told: asyncio.StreamReader) -> None:
        async for line in told:
            news = json.loads(line)
            self.held[number], self.acks[number] = news["held"], news["acks"]
            self.ack_ms += news["ack_ms"]
            self.lost.update(news["lost"])


async def measure(
    quick: bool,
    members: int = 1000,
    streams: int = 0,
    seconds: float = 0,
    lease_ms: int = LEASE_MS,
    peers: str = "",
) -> dict[str, object]:
    """`streams`: connections, 0: one for each member."""
    plan = Plan(members, streams or members, seconds or (20 if quick else 60), lease_ms)
    found = await compare(plan, chosen(peers, *PEERS))
    return {**plan._asdict(), **(found if peers else found[COORD])}


async def compare(plan: Plan, rivals: Mapping[str, type[Rival]]) -> dict[str, dict[str, object]]:
    """By system. ZooKeeper is left out where sessions would have to share connections."""
    groups = "".join(
        f'[[group]]\nname = "group-{number}"\nlease = "{plan.lease_ms}ms"\n'
        for number in range(ceil(plan.members / GROUP_SIZE))
    )
    async with three_nodes(settings=groups) as cluster:
        found = {COORD: await _watch(cluster, plan, COORD)}
    for name, rival in rivals.items():
        if name != "zookeeper" or plan.streams == plan.members:
            async with theirs(rival, rival.usual).nodes() as cluster:
                found[name] = await _watch(cluster, plan, name)
    return found


def table(figures: Mapping[str, object]) -> str:
    """A column for each system."""
    systems = {name: found for name, found in figures.items() if isinstance(found, dict)}
    plan = Plan._make(figures[name] for name in Plan._fields)
    return markdown(plan.told, systems if COORD in systems else {COORD: figures}, CROWDS)


async def _watch(cluster: LocalCluster, plan: Plan, name: str) -> dict[str, object]:
    async with AsyncExitStack() as ending:
        pids = [node.process.pid for node in cluster.running if node.process]
        before_mb = sum(map(rss_mb, pids))
        seen, samples = await start_crowd(cluster, plan, name, ending), Samples(name)
        with suppress(TimeoutError):
            async with asyncio.timeout(TIMEOUT_S + plan.members / JOINING_PER_S):
                while seen.held.total() + seen.lost.total() < plan.members:  # noqa: ASYNC110
                    await asyncio.sleep(0.1)
        await asyncio.sleep(plan.lease_ms / 1000)
        seen.ack_ms.clear()
        for _ in range(PARTS):
            used_ms, acks = -sum(map(cpu_ms, pids)), -seen.acks.total()
            await asyncio.sleep(plan.seconds / PARTS)
            used_ms, acks = used_ms + sum(map(cpu_ms, pids)), acks + seen.acks.total()
            if acks:
                per_s = acks * PARTS / plan.seconds
                samples.add({"cpu_ms_per_heartbeat": used_ms / acks, "heartbeats_per_s": per_s})
        held = seen.held.total()
        found: dict[str, object] = {"lost": plan.members - held, "held_per_node": held // len(pids)}
        found["lost_by"] = dict(seen.lost)
        if len(seen.ack_ms) > 1:
            percentiles = quantiles(seen.ack_ms, n=100)
            grown_mb = sum(map(rss_mb, pids)) - before_mb
            found |= samples.figures() | {
                "ack_p50_ms": round(percentiles[49], 1),
                "ack_p99_ms": round(percentiles[98], 1),
                "kib_per_member": round(grown_mb * 1e6 / 1024 / plan.members, 1),
            }
        tell(f"{name}, {plan.told}: {found}")
        return found


async def start_crowd(
    cluster: LocalCluster, plan: Plan, system: str, ending: AsyncExitStack
) -> Seen:
    """Begins to join, in as many processes as it takes."""
    seen = Seen()
    processes = ceil(plan.streams / STREAMS_EACH)
    for number in range(processes):
        first, last = (plan.members * part // processes for part in (number, number + 1))
        crowd = await spawn(
            *build_command(system, "sessions"),
            *(str(first), str(last - first), str(ceil(plan.streams / processes))),
            *(str(plan.members / JOINING_PER_S), str(plan.lease_ms / 1000)),
            log=cluster.folder / f"crowd-{number}.log",
            pipe=True,
            endpoints=cluster.endpoints,
        )
        assert crowd.stdout is not None
        ending.push_async_callback(crowd.wait)
        ending.callback(crowd.kill)
        listening = asyncio.create_task(seen.listen(number, crowd.stdout))
        ending.callback(listening.cancel)
    return seen
