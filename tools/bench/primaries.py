"""Many members of coord or etcd, and the roles that they lose."""

import asyncio
import json
import time
from contextlib import AsyncExitStack
from math import ceil
from typing import Any, Protocol

from coord.daemon.local import LocalCluster, spawn
from coord.errors import Unavailable
from tools.bench import node_faults
from tools.bench.cases.members import Plan, Reports, start_generators
from tools.bench.programs import build_command
from tools.bench.systems.registry import COORD, SecureCoord, client_variables

PROCESSES = 4
JOINING_PER_S = 20
"""Each member makes three TLS handshakes. A higher rate saturates two cores before any fault."""
SETTLE_S = 90.0
"""The timeout for all members to become primary."""
CONNECTED_SHARE = 0.97


class NotSettled(Unavailable):
    """The members have not got their roles or connections back."""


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

    def __init__(
        self,
        cluster: LocalCluster,
        lease_ms: int,
        stack: AsyncExitStack,
        processes: int = PROCESSES,
        group_size: int = 1,
        independent: bool = False,
    ) -> None:
        assert isinstance(cluster, SecureCoord)
        self._cluster, self._lease_ms, self._stack = cluster, lease_ms, stack
        self.count, self._group_size = 0, group_size
        self._processes, self._independent = processes, independent
        self.pids: list[int] = []
        self._reports: dict[int, dict[str, Any]] = {}
        self._lost_s: dict[str, float] = {}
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

    @property
    def groups(self) -> int:
        return ceil(self.count / self._group_size)

    def kept_since(self, since_s: float) -> int:
        """How many groups have kept their primary since then, when all had one."""
        return self.groups - sum(lost_s >= since_s for lost_s in self._lost_s.values())

    async def start(self, count: int, per_s: int = JOINING_PER_S) -> None:
        self.count = count
        names = (f"group-{number}" for number in range(self.groups))
        await self._cluster.create_groups(names, self._lease_ms)
        for number in range(self._processes):
            await self._start_process(number, per_s)
        await asyncio.sleep(count / per_s)
        await self.settle()

    async def time_recovery(self) -> float:
        """In seconds from now, until the last promotion before a lease without any loss."""
        since_s, seen = time.monotonic(), -1
        while seen != self.lost:
            if time.monotonic() > since_s + SETTLE_S:
                raise NotSettled("the members go on losing roles")
            await self.settle()
            seen = self.lost
            await asyncio.sleep(self._lease_ms / 1000)
        return max(self.promoted_s - since_s, 0)

    async def settle(self) -> None:
        end_s = time.monotonic() + SETTLE_S
        while self.primaries != self.groups:
            for reader in self._readers:
                if reader.done():
                    reader.result()
            if time.monotonic() > end_s:
                raise NotSettled(f"only {self.primaries} of {self.groups} groups have a primary")
            await asyncio.sleep(0.1)

    async def reconnect(self) -> None:
        """Members open their spare streams to a restarted node within about 20 s."""
        end_s = time.monotonic() + SETTLE_S
        while True:
            counts = node_faults.count_connections(self._cluster)
            if min(counts[name] for name in self._cluster.nodes) >= CONNECTED_SHARE * self.count:
                return
            if time.monotonic() > end_s:
                raise NotSettled(f"{self.count} members have only these connections: {counts}")
            await asyncio.sleep(1)

    async def _start_process(self, first: int, per_s: int) -> None:
        log = self._cluster.folder / f"members-{first}.log"
        process = await spawn(
            *build_command(COORD, "recovery_members"),
            *map(str, (first, self.count, self._processes, self._group_size, per_s)),
            *["independent"] * self._independent,
            log=log,
            pipe=True,
            endpoints=self._cluster.endpoints,
            variables=client_variables(self._cluster),
        )

        async def read() -> None:
            assert process.stdout is not None
            async for line in process.stdout:
                report = self._reports[first] = json.loads(line)
                self._lost_s |= dict.fromkeys(report["losers"], time.monotonic())
            raise Unavailable(f"a process of members ended: {log.read_text()[-1000:]}")

        async def stop() -> None:
            reader.cancel()
            if process.returncode is None:
                process.kill()
            await process.wait()

        self.pids.append(process.pid)
        self._readers.append(reader := asyncio.create_task(read()))
        self._stack.push_async_callback(stop)


class EtcdMembers:
    """Model clients. They do not rejoin, so all are replaced after a loss."""

    def __init__(self, cluster: LocalCluster, lease_ms: int, stack: AsyncExitStack) -> None:
        self._cluster, self._lease_ms = cluster, lease_ms
        self.count = self._started = self._lost_before = 0
        self._generators = AsyncExitStack()
        self._reports: list[Reports] = []
        stack.push_async_callback(self._generators.aclose)

    @property
    def lost(self) -> int:
        return self._lost_before + sum(reports.lost.total() for reports in self._reports)

    async def settle(self) -> None:
        if self.lost > self._lost_before:
            await self._generators.aclose()
            self._lost_before, self._reports = self.lost, []
            await self.start(self.count)

    async def reconnect(self) -> None:
        """Each has one connection, without which it would have no lease."""

    async def start(self, count: int, per_s: int = 0) -> None:
        """By default, they join as fast as in the benchmark `members`."""
        self.count = count
        plan, first = Plan(count, count, 0, self._lease_ms), self._started
        self._started += count
        joining_s = count / per_s if per_s else plan.joining_s
        reports = await start_generators(
            self._cluster, plan, "etcd", self._generators, first, joining_s
        )
        self._reports.append(reports)
        end_s = time.monotonic() + SETTLE_S + joining_s
        while (joined := reports.held.total() + reports.lost.total()) < count:
            if time.monotonic() > end_s:
                raise NotSettled(f"only {joined} of {count} members have joined")
            await asyncio.sleep(0.1)
