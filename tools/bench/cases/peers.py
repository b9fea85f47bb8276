"""coord beside etcd, ZooKeeper and Redis Sentinel, taking turns in one run on this machine: three
nodes each, and three members. How long is nobody primary when the primary dies, alone or together
with the coordinators' leader? Does a healthy primary lose its role when only that leader dies? What
does a heartbeat cost, and a member? How fast are changes written, and told? Each system fails
over at the smallest setting at which 20 kills of its leader cost no primary its role, which is
searched for first (--times: coord's is given). `scale` is part of it; with `patroni` among the
peers, `postgres` is, too. All of it takes about an hour."""

import os
import platform
import time
from collections.abc import Mapping
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path

from coord.errors import Unavailable
from tools.bench.cases import members, scale
from tools.bench.cluster import Troupe
from tools.bench.kills import failover_ms, fault_of, smallest
from tools.bench.load import measure_crowd, measure_load
from tools.bench.process_stats import rss_mb
from tools.bench.programs import build_client_command
from tools.bench.report import POSTGRES, SCALE, Samples, tell
from tools.bench.report import table as table
from tools.bench.systems.base import Rival
from tools.bench.systems.registry import COORD, RIVALS, System, chosen, ours, theirs
from tools.bench.timing import DEFAULT, LADDER, Times

PATRONI = "patroni"
WITNESSED = "coord, agent"
"""As people run it: the usual times, and an agent on the primary's host."""
BLOWS = {"failover_ms": False, "failover_leader_ms": True}
"""A figure -> whether the coordinators' leader dies with the primary."""


async def compare_failovers(
    systems: Mapping[str, System], samples: Mapping[str, Samples], rounds: int
) -> dict[str, int]:
    """All systems stand ready all the time, and are hit in turn. Returns how often each did not
    get up again, and was set up anew."""
    stuck: dict[str, int] = {}
    async with AsyncExitStack() as ending:
        endings = {name: await ending.enter_async_context(AsyncExitStack()) for name in systems}
        companies: dict[str, Troupe] = {}
        for _ in range(rounds):
            for figure, with_leader in BLOWS.items():
                for name, system in systems.items():
                    try:
                        if name not in companies:
                            standing = system.standing()
                            companies[name] = await endings[name].enter_async_context(standing)
                        delay_ms = await failover_ms(companies[name], with_leader=with_leader)
                        samples[name].add({figure: delay_ms})
                        # Or the next system would be measured while this one's processes start.
                        await companies[name].complete()
                    except Unavailable as error:
                        tell(str(error))
                        stuck[name] = stuck.get(name, 0) + 1
                        companies.pop(name, None)
                        await endings[name].aclose()
    return stuck


async def compare_loads(
    rivals: Mapping[str, type[Rival]], samples: Mapping[str, Samples], rounds: int, seconds: float
) -> None:
    """One after the other, since each wants the whole machine; and again."""
    loaded = {COORD: ours(DEFAULT)} | {
        name: theirs(rival, rival.usual)
        for name, rival in rivals.items()
        if rival.has_load_generators
    }
    for _ in range(rounds):
        for name, system in loaded.items():
            crowd, load = (build_client_command(name, one) for one in ("heartbeats", "writes"))
            began_s = time.monotonic()
            async with system.nodes() as cluster:
                samples[name].add({"start_s": time.monotonic() - began_s})
                pids = [node.process.pid for node in cluster.running if node.process]
                samples[name].add({"idle_mb": sum(map(rss_mb, pids))})
                samples[name].add(await measure_load(cluster, load))
            # On new nodes: members would fit into the memory that the watchers have left.
            async with system.nodes() as cluster:
                samples[name].add((await measure_crowd(cluster, crowd, seconds))._asdict())


async def measure(
    quick: bool, peers: str = ",".join(RIVALS), times: Times | None = None
) -> dict[str, object]:
    rivals = chosen(peers, *RIVALS, PATRONI)
    ladders = {COORD: [ours(one) for one in ([times] if times else LADDER)]} | {
        name: [theirs(rival, pace) for pace in rival.ladder] for name, rival in rivals.items()
    }
    kills = 1 if quick else 20
    systems = {COORD: ladders[COORD][0], WITNESSED: ours(DEFAULT, witnessed=True)}
    found: dict[str, dict[str, object]] = {name: {} for name in (*systems, *rivals)}
    for name, ladder in ladders.items():
        systems[name], failed = await smallest(ladder, partial(fault_of, kills=kills))
        found[name] = {"lost_of": f"0 of {kills}", "too_short": failed[-1] if failed else ""}
    samples = {name: Samples(name) for name in systems}
    stuck = await compare_failovers(systems, samples, rounds=1 if quick else 5)
    await compare_loads(rivals, samples, rounds=1 if quick else 3, seconds=3 if quick else 10)
    for name, system in systems.items():
        found[name] |= samples[name].figures() | {
            "lease": f"{system.lease_ms} ms",
            "settings": system.settings,
            "cut_off": system.cut_off,
            "stuck": stuck.get(name, ""),
        }
    tell(str(found))
    crowds = ",".join(name for name in rivals if name in members.PEERS)
    figures: dict[str, object] = {"machine": machine(), **found}
    figures[SCALE] = await scale.measure(quick, crowds)
    if PATRONI in peers.split(","):
        from tools.bench.cases import postgres  # Needs PostgreSQL's client library.

        figures[POSTGRES] = await postgres.measure(quick)
    return figures


def machine() -> str:
    lines = Path("/proc/cpuinfo").read_text().splitlines()
    models = [line.partition(": ")[2] for line in lines if line.startswith("model name")]
    model = models[0] if models else platform.machine()
    linux = platform.release().partition("-")[0]
    return f"{os.cpu_count()} cores of {model}, Linux {linux}, Python {platform.python_version()}"
