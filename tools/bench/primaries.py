"""Many members of coord or etcd, each the primary of its own group, for `recovery`."""

import asyncio
import json
import time
from contextlib import AsyncExitStack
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
    count: int

    @property
    def lost(self) -> int:
        """The roles lost so far."""

    @property
    def pids(self) -> list[int]: ...

    def kept_since(self, since_s: float) -> int:
        """How many have been primary all the time since then, when all were."""

    async def add(self, count: int, per_s: float = JOINING_PER_S) -> None:
        """Start further members, or stop some if `count` is negative, and settle."""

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
    ) -> None:
        assert isinstance(cluster, SecureCoord)
        self._cluster, self._lease_ms, self._stack = cluster, lease_ms, stack
        self.count = self._groups = 0
        self._processes, self._file = processes, cluster.folder / "members"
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

    def kept_since(self, since_s: float) -> int:
        return self.count - sum(lost_s >= since_s for lost_s in self._lost_s.values())

    async def add(self, count: int, per_s: float = JOINING_PER_S) -> None:
        names = [f"group-{number}" for number in range(self._groups, self.count + count)]
        await self._cluster.create_groups(names, self._lease_ms)
        self._groups += len(names)
        self._set_count(self.count)
        for number in range(len(self.pids), self._processes):
            await self._start_process(number)
        for _ in range(abs(count)):
            self._set_count(self.count + (1 if count > 0 else -1))
            await asyncio.sleep(1 / per_s)
        await self.settle()

    def _set_count(self, count: int) -> None:
        self.count, new = count, self._file.with_suffix(".new")
        new.write_text(str(count))
        new.replace(self._file)

    async def settle(self) -> None:
        end_s = time.monotonic() + SETTLE_S
        while self.primaries != self.count:
            for reader in self._readers:
                if reader.done():
                    reader.result()
            if time.monotonic() > end_s:
                raise NotSettled(f"only {self.primaries} of {self.count} members are primary")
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

    async def _start_process(self, first: int) -> None:
        log = self._cluster.folder / f"members-{first}.log"
        process = await spawn(
            *build_command(COORD, "recovery_members"),
            *map(str, (first, self._processes, self._file)),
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

    @property
    def pids(self) -> list[int]:
        return [process.pid for reports in self._reports for process in reports.generators]

    def kept_since(self, since_s: float) -> int:
        return sum(reports.held.total() for reports in self._reports)

    async def add(self, count: int, per_s: float = JOINING_PER_S) -> None:
        self.count += count
        await (self._start(count) if count > 0 else self._replace_all())

    async def settle(self) -> None:
        if self.lost > self._lost_before:
            await self._replace_all()

    async def _replace_all(self) -> None:
        await self._generators.aclose()
        self._lost_before, self._reports = self.lost, []
        await self._start(self.count)

    async def reconnect(self) -> None:
        """Each has one connection, without which it would have no lease."""

    async def _start(self, count: int) -> None:
        plan, first = Plan(count, count, 0, self._lease_ms), self._started
        self._started += count
        reports = await start_generators(self._cluster, plan, "etcd", self._generators, first)
        self._reports.append(reports)
        end_s = time.monotonic() + SETTLE_S + plan.joining_s
        while (joined := reports.held.total() + reports.lost.total()) < count:
            if time.monotonic() > end_s:
                raise NotSettled(f"only {joined} of {count} members have joined")
            await asyncio.sleep(0.1)
