"""A group of `service_member` processes, and a client that finds their primary without nodes."""

import asyncio
import json
import sys
import time
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager, closing
from typing import NamedTuple

from coord.daemon.local import LOOPBACK, spawn
from coord.errors import Unavailable
from tools.harness.secure_cluster import SecureCluster
from tools.harness.workload import ATTEMPT_TIMEOUT_S, TIMEOUT_S

PAUSE_S = 0.01


class Write(NamedTuple):
    """An accepted write."""

    at_s: float
    """By the member's reading of the monotonic clock."""
    term: int
    member: str


class ServiceGroup:
    def __init__(self, cluster: SecureCluster, group: str) -> None:
        self.group = group
        self.processes: dict[str, asyncio.subprocess.Process] = {}
        self._cluster = cluster
        self._ports: dict[str, int] = {}

    async def start(self, name: str) -> None:
        """Start or restart a member, and wait until it has joined."""
        log = self._cluster.folder / f"{self.group}-{name}.log"
        process = self.processes[name] = await spawn(
            *(sys.executable, "-m", "tools.harness.service_member", self.group, name),
            log=log,
            pipe=True,
            endpoints=self._cluster.endpoints,
            variables=self._cluster.variables("member"),
        )
        assert process.stdout is not None
        if not (line := await process.stdout.readline()):
            raise Unavailable(f"{name} of {self.group} exited: {log.read_text()[-300:]}")
        self._ports[name] = int(line)

    async def kill(self, name: str) -> None:
        self._ports.pop(name, None)
        if (process := self.processes[name]).returncode is None:
            process.kill()
            await process.wait()

    async def write(self, name: str, request: str = "write") -> Write | None:
        """None if the member refuses the write or does not answer."""
        try:
            async with asyncio.timeout(ATTEMPT_TIMEOUT_S):
                reader, writer = await asyncio.open_connection(LOOPBACK, self._ports[name])
                with closing(writer):
                    writer.write(f"{request}\n".encode())
                    reply = json.loads(await reader.readline())
        except (OSError, ValueError):
            return None
        return Write(reply["at_s"], reply["term"], name) if reply["term"] else None

    async def write_to_all(self) -> list[Write]:
        """Offer a write to every member, so that a second primary would be noticed."""
        return list(filter(None, await asyncio.gather(*map(self.write, self._ports))))

    async def next_write(self) -> Write:
        """Wait until some member accepts a write."""
        async with asyncio.timeout(TIMEOUT_S):
            while not (writes := await self.write_to_all()):  # noqa: ASYNC110
                await asyncio.sleep(PAUSE_S)
        return writes[0]


@asynccontextmanager
async def start_service(
    cluster: SecureCluster, group: str, members: int
) -> AsyncIterator[ServiceGroup]:
    service = ServiceGroup(cluster, group)
    try:
        for number in range(1, members + 1):
            await service.start(f"member-{number}")
        await service.next_write()
        yield service
    finally:
        for name in service.processes:
            await service.kill(name)


class ServiceClient:
    """Writes until `run` is cancelled. A request fails if no member accepts it; none is retried."""

    def __init__(self, service: ServiceGroup) -> None:
        self.writes: list[Write] = []
        self.failures: list[float] = []
        self._service = service

    async def run(self) -> None:
        while True:
            if writes := await self._service.write_to_all():
                self.writes += writes
            else:
                self.failures.append(time.monotonic())
            await asyncio.sleep(2 * PAUSE_S)


def overlaps(writes: Iterable[Write]) -> int:
    """Count writes accepted after one of a later term, or of another member in the same term."""
    count, newest = 0, None
    for write in sorted(writes):
        if newest is None or write.term > newest.term:
            newest = write
        count += (write.term, write.member) != (newest.term, newest.member)
    return count
