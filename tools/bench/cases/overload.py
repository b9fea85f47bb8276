"""Roles lost and memory growth under read overload.

1,000 members (--members), with a stream each on 100 TLS connections (--streams), send heartbeats
while a viewer reads from the leader 2,000 times a second. Halfway through, all connections break at
once. With --rounds, losses and elections are added up, and the other figures are those of the round
in which a lease came closest to its end.
"""

import asyncio
import json
import signal
from collections import Counter
from collections.abc import AsyncIterator, Mapping
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from math import ceil
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from coord.daemon.local import LocalCluster, spawn
from coord.errors import Unavailable
from tools.bench.process_stats import cpu_ms, rss_mb
from tools.bench.programs import build_command
from tools.bench.report import print_progress
from tools.bench.systems.coord.overload_members import GROUP_SIZE, JOINING_PER_S
from tools.bench.systems.registry import SecureCoord
from tools.harness.secure_cluster import SecureCluster

READS_PER_S = 2000
"""Rate limits apply per node, so all reads go to the same node."""
CONNECTIONS = 100
JOIN_TIMEOUT_S = 30.0
SAMPLE_S = 0.05
SUMS = ("roles_lost", "primaries_lost", "roles_lost_before_overload", "raft_terms_passed")


class Overload:
    """The nodes, and the processes that load them."""

    def __init__(
        self, cluster: LocalCluster, members: int, connections: int, stack: AsyncExitStack
    ) -> None:
        self.cluster, self.members, self.connections = cluster, members, connections
        self.groups = ceil(members / GROUP_SIZE)
        self.counts: dict[str, Any] = {}
        """The members' latest report."""
        self.processes = {node.name: node.process for node in cluster.running if node.process}
        """Those that must run until the end, by the names of their logs."""
        self._stack = stack

    async def join(self) -> None:
        """Returns when every member has a lease and every group a primary."""
        process = await self._spawn(
            "members", "member", self.cluster.endpoints, self.members, self.connections
        )
        self.processes["members"] = process
        self._stack.callback(asyncio.create_task(self._read_reports(process)).cancel)
        try:
            async with asyncio.timeout(JOIN_TIMEOUT_S + self.members / JOINING_PER_S):
                while (
                    self.counts.get("joined", 0) < self.members
                    or self.counts.get("primaries", 0) < self.groups
                ):
                    self._check_running()
                    await asyncio.sleep(SAMPLE_S)
        except TimeoutError:
            raise Unavailable(f"not all members joined: {self.counts}") from None

    async def start_reader(self, node: str, seconds: float) -> asyncio.subprocess.Process:
        api = self.cluster.nodes[node].api
        reader = await self._spawn("reader", "viewer", [api], READS_PER_S, seconds, self.groups)
        await self.read_line(reader)
        return reader

    async def read_line(self, reader: asyncio.subprocess.Process) -> bytes:
        assert reader.stdout is not None
        async with asyncio.timeout(JOIN_TIMEOUT_S):
            line = await reader.stdout.readline()
        if not line:
            raise self._ended("reader")
        return line

    def reconnect(self) -> None:
        self.processes["members"].send_signal(signal.SIGUSR1)

    def sample_rss_mb(self) -> Counter[str]:
        self._check_running()
        return Counter(
            {name: round(rss_mb(self.processes[name].pid)) for name in self.cluster.nodes}
        )

    async def peak_rss_mb(self, seconds: float) -> Counter[str]:
        """Each node's largest resident memory during the next seconds."""
        peak = self.sample_rss_mb()
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                while True:
                    await asyncio.sleep(SAMPLE_S)
                    peak |= self.sample_rss_mb()
        return peak

    def sample_cpu_ms(self) -> dict[str, float]:
        self._check_running()
        return {name: cpu_ms(process.pid) for name, process in self.processes.items()}

    async def raft_term(self) -> int:
        status = await self.cluster.status(await self.cluster.leader())
        if status is None:
            raise Unavailable("the leader did not answer GetStatus")
        return status.header.raft_term

    async def _spawn(
        self, name: str, role: str, endpoints: list[str], *arguments: float
    ) -> asyncio.subprocess.Process:
        process = await spawn(
            *build_command("coord", f"overload_{name}"),
            *map(str, arguments),
            log=self.cluster.folder / f"{name}.log",
            pipe=True,
            endpoints=endpoints,
            variables=self.cluster.variables(role)
            if isinstance(self.cluster, SecureCluster)
            else {},
        )

        async def stop() -> None:
            if process.returncode is None:
                process.kill()
            await process.wait()

        self._stack.push_async_callback(stop)
        return process

    async def _read_reports(self, process: asyncio.subprocess.Process) -> None:
        assert process.stdout is not None
        async for line in process.stdout:
            self.counts = json.loads(line)

    def _check_running(self) -> None:
        for name, process in self.processes.items():
            if process.returncode is not None:
                raise self._ended(name)

    def _ended(self, name: str) -> Unavailable:
        log = (self.cluster.folder / f"{name}.log").read_text(errors="replace")
        return Unavailable(f"the process '{name}' ended early: {log[-1000:]}")


@asynccontextmanager
async def start_nodes(
    members: int, lease_ms: int, connections: int = 1, tls: bool = True
) -> AsyncIterator[Overload]:
    groups = "".join(
        f'[[group]]\nname = "group-{number}"\nlease = "{lease_ms}ms"\n'
        for number in range(ceil(members / GROUP_SIZE))
    )
    # Unlike /tmp, /var/tmp is on a disk everywhere.
    with TemporaryDirectory(prefix="coord-bench-", dir="/var/tmp") as folder:
        cluster = (SecureCoord if tls else LocalCluster)(Path(folder), settings=groups)
        async with cluster, AsyncExitStack() as stack:
            yield Overload(cluster, members, connections, stack)


async def measure(
    quick: bool,
    members: int = 1000,
    seconds: float = 0,
    lease_ms: int = 3000,
    streams: int = CONNECTIONS,
    tls: bool = True,
    rounds: int = 1,
) -> dict[str, object]:
    seconds, runs = seconds or (20 if quick else 60), []
    for _ in range(rounds):
        runs.append(await run_round(members, seconds, lease_ms, streams, tls))
        print_progress(json.dumps(runs[-1]))
    worst = max(runs, key=lambda run: (run["roles_lost"], run["lease_used_max_ms"]))
    sums = {name: sum(run[name] for run in runs) for name in SUMS}
    return worst | sums | {"rounds": rounds}


async def run_round(
    members: int, seconds: float, lease_ms: int, streams: int, tls: bool
) -> dict[str, Any]:
    lease_s = lease_ms / 1000
    async with start_nodes(members, lease_ms, streams, tls) as run:
        idle_mb = run.sample_rss_mb()
        await run.join()
        await asyncio.sleep(lease_s)
        steady_mb, term = run.sample_rss_mb(), await run.raft_term()
        lost_before = sum(run.counts["lost_by"].values())
        reader = await run.start_reader(await run.cluster.leader(), seconds)
        before_ms = run.sample_cpu_ms()
        peak_mb = await run.peak_rss_mb(seconds / 2)
        run.reconnect()
        peak_mb |= await run.peak_rss_mb(seconds / 2)
        used_ms = {name: ms - before_ms[name] for name, ms in run.sample_cpu_ms().items()}
        # A lease lost in the last moment of the overload expires only after it.
        peak_mb |= await run.peak_rss_mb(1.5 * lease_s)
        reads = json.loads(await run.read_line(reader))
        used_ms["reader"] = reads["cpu_ms"]
        return {
            "members": members,
            "streams": min(streams, members),
            "tls": tls,
            "seconds": seconds,
            "lease_ms": lease_ms,
            **summarize_members(run.counts),
            "roles_lost_before_overload": lost_before,
            "rss_growth_mb": max((peak_mb - steady_mb).values(), default=0),
            "rss_growth_from_idle_mb": max((peak_mb - idle_mb).values(), default=0),
            "rss_peak_mb": max(peak_mb.values()),
            "raft_terms_passed": await run.raft_term() - term,
            **summarize_reads(reads["codes"], seconds),
            "cpu_cores": {name: round(ms / 1000 / seconds, 2) for name, ms in used_ms.items()},
        }


def summarize_members(counts: Mapping[str, Any]) -> dict[str, object]:
    """`roles_lost` counts standbys too. `lease_used_max_ms` is the oldest that a lease was when it
    was renewed. `generator_lag_max_ms` is the longest that the members' process itself was late."""
    names = (
        *("primaries", "primaries_lost", "lost_by", "lease_used_max_ms", "generator_lag_max_ms"),
        *("reconnected", "reconnect_ms", "connections", "stream_errors"),
    )
    lost = sum(counts["lost_by"].values())
    return {"roles_lost": lost} | {name: counts.get(name, 0) for name in names}


def summarize_reads(codes: Mapping[str, Mapping[str, int]], seconds: float) -> dict[str, object]:
    """`codes`: the number of calls, by status code and method."""
    totals = {code: sum(methods.values()) for code, methods in codes.items()}
    offered = sum(totals.values())
    answered, refused = totals.pop("OK", 0), totals.pop("RESOURCE_EXHAUSTED", 0)
    return {
        "reads_target_per_s": READS_PER_S,
        "reads_offered_per_s": round(offered / seconds, 1),
        "reads_answered_per_s": round(answered / seconds, 1),
        "reads_refused_per_s": round(refused / seconds, 1),
        "reads_answered": codes.get("OK", {}),
        "reads_failed": totals,
    }


def format_table(measurements: Mapping[str, object]) -> str:
    width = max(map(len, measurements)) + 2
    return "\n".join(f"{name:<{width}}{value}" for name, value in measurements.items())
