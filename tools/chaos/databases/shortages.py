"""Shortages for the agents and the router of a PostgreSQL group, which has a cluster of its own.

After each one, the group must become healthy, and must follow a switchover with its router.
"""

import asyncio
import os
import random
import resource
import time
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from shutil import which

import grpc.aio

from tools.chaos import cgroups
from tools.chaos.agent_faults import exhausted
from tools.harness.group import until
from tools.harness.postgres import PostgresGroup
from tools.harness.servers import Tables
from tools.harness.workload import PaymentClient, overlaps

DURATION_S = (2.0, 12.0)
"""From shorter than three failed health checks to longer than a lease."""
LEASE = "6s"


class RoutedGroup(PostgresGroup):
    """The first member's agent also runs a router."""

    def tables(self, name: str) -> Tables:
        tables = super().tables(name)
        if name == self.members[0]:
            tables["router"] = {"listen": f"127.0.0.1:{self.free_port}", "protocol": "postgres"}
        return tables

    def all_pids(self) -> list[int]:
        return [pid for name in self.members for pid in self.list_pids(name)]

    async def agent_pids(self, name: str) -> list[int]:
        status = await until(partial(self.status, name))
        return [self.agents[name].pid, status["agent"], status["guardian"]]

    async def router_pids(self) -> list[int]:
        async def find() -> list[int]:
            return list(filter(_is_router, self.list_pids(self.members[0])))

        return await until(find)


def _is_router(pid: int) -> bool:
    with suppress(OSError):
        return b"coord.router.main" in Path(f"/proc/{pid}/cmdline").read_bytes().split(b"\0")
    return False


@dataclass(frozen=True, slots=True)
class Shortage:
    of_router: bool
    limit: int | None
    """An rlimit, or None for threads and processes."""

    @contextmanager
    def of(self, pids: Sequence[int], group: RoutedGroup, testbed: str) -> Iterator[None]:
        shortage: AbstractContextManager[None]
        if self.limit is None:
            shortage = cgroups.without_tasks(testbed, pids)
        else:
            shortage = exhausted(self.limit, pids, group.all_pids)
        with shortage:
            yield


_LIMITS = {"descriptors": resource.RLIMIT_NOFILE, "memory": resource.RLIMIT_DATA, "threads": None}
DATABASE_FAULTS = {
    f"{victim} without {name}": Shortage(victim == "router", limit)
    for victim in ("database agent", "router")
    for name, limit in _LIMITS.items()
}
NEED_CGROUPS = [name for name, fault in DATABASE_FAULTS.items() if fault.limit is None]


def why_unavailable() -> str:
    """Empty if the group can run here."""
    all_ids_mapped = Path("/proc/self/uid_map").read_text().split()[2] == str(2**32 - 1)
    if not all_ids_mapped:
        return "the servers need an account of their own, so run it as root"
    has_proxy = which("haproxy", path=f"{os.environ.get('PATH', '')}:/usr/sbin")
    if not (has_proxy and any(Path("/usr/lib/postgresql").glob("*/bin/postgres"))):
        return "the packages postgresql and haproxy are not both installed"
    return ""


@dataclass(slots=True)
class Result:
    faults: Counter[str] = field(default_factory=Counter)
    payments: int = 0
    lost: int = 0
    overlaps: int = 0
    unrecovered: list[str] = field(default_factory=list)


async def run(
    faults: Mapping[str, Shortage], folder: Path, rng: random.Random, log: Callable[[str], None]
) -> Result:
    """Injects each fault once. `folder` is the run's, and gets the agents' logs."""
    result = Result()
    async with RoutedGroup(lease=LEASE, synchronous="strict", fsync=False) as group:
        routed = PaymentClient(group.dsn(group.members[0], port=group.free_port), backoff=0.05)
        direct = [
            PaymentClient(group.dsn(name), 10**9 * number, backoff=0.05)
            for number, name in enumerate(group.members, 1)
        ]
        clients, name = [routed, *direct], "the start"
        for client in clients:
            client.start()
        try:
            await routed.paid_after(0)
            for name in rng.sample(list(faults), len(faults)):
                result.faults[name] += 1
                await _inject(group, name, faults[name], folder, rng, log)
                await _switch_over(group)
                await routed.paid_after(time.monotonic())
                log("databases: recovered")
        except (AssertionError, TimeoutError) as error:
            result.unrecovered.append(f"databases after {name}: {error!r}")
        for client in clients:
            await client.stop()
        for member in group.members:
            (folder / f"{member}.log").write_text(group.log(member))
        if not result.unrecovered:
            dsn = group.dsn(await group.primary())
            result.lost = sum([len(await client.lost(dsn)) for client in clients])
    payments = [payment for client in clients for payment in client.payments]
    result.payments, result.overlaps = len(payments), overlaps(payments)
    return result


async def _inject(
    group: RoutedGroup,
    name: str,
    fault: Shortage,
    folder: Path,
    rng: random.Random,
    log: Callable[[str], None],
) -> None:
    """Raises AssertionError if a server is restarted that did not have to be."""
    primary, other = await group.wait_until_healthy(), rng.choice(group.members)
    victim = group.members[0] if fault.of_router else rng.choice([primary, other])
    pids = await (group.router_pids() if fault.of_router else group.agent_pids(victim))
    servers = [group.server_pid(member) for member in group.members]
    log(f"{victim}: {name}")
    with fault.of(pids, group, folder.name):
        await asyncio.sleep(rng.uniform(*DURATION_S))
    log(f"{victim}: {name} is over")
    await group.wait_until_healthy()
    # An agent without memory may exit, and its lease may end before another can run.
    if fault.of_router or fault.limit != resource.RLIMIT_DATA:
        now = [group.server_pid(member) for member in group.members]
        assert now == servers, "a healthy server was restarted"


async def _switch_over(group: RoutedGroup) -> None:
    """A process that hangs may go unnoticed until something changes."""

    async def has_moved() -> bool:
        before = await group.wait_until_healthy()
        with suppress(grpc.aio.AioRpcError):
            await group.switchover()
        return await group.wait_until_healthy() != before

    await until(has_moved, interval_s=1)
