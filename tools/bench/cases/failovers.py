"""Failover beside other systems, at the same lease and at their defaults.

The trials mostly wait, so all clusters run at once. Each spreads its kills over about --seconds.
--rounds limits the kills of each kind in a cluster, and --peers names the systems.
"""

import asyncio
import random
import time
from collections.abc import Mapping, Sequence
from contextlib import AsyncExitStack
from typing import Any

from coord.errors import CoordError
from tools.bench.cases.peers import KILLS
from tools.bench.kills import measure_failover_ms
from tools.bench.process_stats import wait_for_spare_cpu
from tools.bench.report import ROWS, Samples, format_comparison, print_progress
from tools.bench.systems.base import PeerCluster, PeerTiming
from tools.bench.systems.registry import (
    COORD,
    PEER_CLUSTERS,
    System,
    configure_defaults,
    configure_peer,
    install_peers,
)
from tools.bench.systems.sentinel.cluster import FAILOVER_TIMEOUT_MS, Sentinel
from tools.bench.timing import DEFAULT_TIMING

SAME_LEASE_MS = 4000
"""The shortest that all accept with their default timers: ZooKeeper needs two ticks."""
LONG_LEASE_MS = 30_000
"""To get enough samples, each kind of kill has one cluster for every multiple of this lease."""
SPARE_CPU_S = 45.0
"""The longest wait for the other clusters to start."""


class Series:
    """The kills of one system with one setting."""

    def __init__(
        self, name: str, system: System, starting: asyncio.Semaphore, *, quick: bool
    ) -> None:
        self._starting = starting
        self._system, self._quick = system, quick
        self._samples = Samples(f"{name}, lease {system.lease_ms} ms")
        self._errors: list[str] = []

    async def run(self, rounds: int, end_s: float) -> None:
        copies = self._system.lease_ms // LONG_LEASE_MS
        clusters = [[metric] for metric in KILLS] * copies or [list(KILLS)]
        end_s -= self._system.lease_ms / 1000
        await asyncio.gather(*(self._run_cluster(kinds * rounds, end_s) for kinds in clusters))

    def summarize(self) -> dict[str, Any]:
        return self._samples.summarize() | {
            "lease_ms": self._system.lease_ms,
            "lease": f"{self._system.lease_ms / 1000:g} s",
            "settings": self._system.settings,
            "cut_off": self._system.when_partitioned,
            "stuck": len(self._errors),
            "errors": self._errors,
        }

    async def _run_cluster(self, metrics: Sequence[str], end_s: float) -> None:
        """A cluster that does not recover is counted and replaced."""
        group = None
        async with AsyncExitStack() as stack:
            for done, metric in enumerate(metrics):
                now_s = time.monotonic()
                if now_s > end_s and done and not self._quick:
                    return
                next_s = now_s + (end_s - now_s) / (len(metrics) - done) * random.uniform(0.7, 1)
                try:
                    if group is None:
                        async with self._starting:
                            group = await stack.enter_async_context(self._system.start_group())
                        await group.wait_until_healthy()
                        await wait_for_spare_cpu(0 if self._quick else SPARE_CPU_S)
                    interval_s = self._system.lease_ms / 3000
                    took_ms = await measure_failover_ms(
                        group, with_leader=KILLS[metric], spread_s=interval_s
                    )
                    self._samples.add({metric: took_ms})
                except (CoordError, TimeoutError) as error:
                    print_progress(repr(error))
                    self._errors.append(f"{metric}: {error}")
                    group = None
                    await stack.aclose()
                await asyncio.sleep(next_s - time.monotonic())


def same_lease_timing(peer: type[PeerCluster]) -> PeerTiming:
    timing = peer.shipped_timing._replace(lease_ms=SAME_LEASE_MS)
    # At its default, a split vote would delay Sentinel's failover by six minutes.
    return timing._replace(timer_ms=FAILOVER_TIMEOUT_MS) if peer is Sentinel else timing


async def measure(
    quick: bool, peers: str = ",".join(PEER_CLUSTERS), seconds: float = 0, rounds: int = 0
) -> dict[str, dict[str, dict[str, Any]]]:
    """Return the results by setting, then by system."""
    others = install_peers(peers, *PEER_CLUSTERS).items()
    settings = {
        "same_lease": {COORD: configure_defaults(SAME_LEASE_MS)}
        | {name: configure_peer(peer, same_lease_timing(peer)) for name, peer in others},
        "defaults": {COORD: configure_defaults(DEFAULT_TIMING.lease)}
        | {name: configure_peer(peer, peer.shipped_timing) for name, peer in others},
    }
    starting = asyncio.Semaphore(2)  # Too many at once would not elect a leader in time.
    series = {
        setting: {
            name: Series(name, system, starting, quick=quick) for name, system in systems.items()
        }
        for setting, systems in settings.items()
    }
    end_s = time.monotonic() + (seconds or (0 if quick else 250))
    async with asyncio.TaskGroup() as tasks:
        for systems in series.values():
            for one in systems.values():
                tasks.create_task(one.run(rounds or (1 if quick else 12), end_s))
    return {
        setting: {name: one.summarize() for name, one in systems.items()}
        for setting, systems in series.items()
    }


def format_table(results: Mapping[str, Mapping[str, Mapping[str, object]]]) -> str:
    return "\n\n".join(format_comparison(name, one, ROWS) for name, one in results.items())
