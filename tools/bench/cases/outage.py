"""Failsafe mode: requests to an SDK service and to PostgreSQL while all three nodes are down.

The cluster uses TLS and tokens. There are three parts:

1. The outage. Clients write from before the nodes are killed until some leases after their return.
   They find the primary without nodes: the service's client asks every member, PostgreSQL's uses a
   libpq string with both hosts, and a third asks the agents' /primary as a load balancer does. No
   request is retried. Further clients write to each server, to notice a second primary.
2. In a second outage one standby of each group is frozen, so that it answers nothing. The time is
   from then until the primary's last accepted write.
3. With all nodes up, primaries of the service and of a group without failsafe mode are killed in
   turns. Each dies just after a heartbeat, which is the worst case and the same for both.

--no-failsafe turns the mode off in all groups, and shows that the fields detect failures.
"""

import asyncio
import os
import signal
import time
from collections.abc import AsyncIterator, Coroutine
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from statistics import median
from typing import Any

import aiohttp

from coord.agent.databases.lineage.group_record import GroupRecord
from coord.agent.databases.postgres.config.settings import newest_programs
from coord.agent.settings import Identity
from coord.client.transport.channel import Tls
from coord.errors import CoordError, Unavailable
from coord.system import SystemClock
from tools.bench.report import print_progress
from tools.harness import service, workload
from tools.harness.postgres import PostgresGroup
from tools.harness.secure_cluster import SecureCluster
from tools.harness.servers import GROUP, Tables
from tools.harness.service import ServiceClient, ServiceGroup, start_service
from tools.harness.workload import PaymentClient

LEASE_S = 3
LEASES_AFTER = 4
"""How long the clients continue once the nodes have a leader again."""
HEALTH_POLL_S = 0.1
HEARTBEAT_S = 0.15
"""Enough for a requested heartbeat to be sent and acknowledged."""


async def measure(
    quick: bool, seconds: float | None = None, failsafe: bool = True
) -> dict[str, object]:
    if newest_programs() is None:
        raise Unavailable("PostgreSQL's server is not installed")
    async with AsyncExitStack() as stack:
        database = await stack.enter_async_context(Database(failsafe))
        cluster = database.secure
        sdk = await stack.enter_async_context(start_service(cluster, "service", 3))
        results = await measure_outage(sdk, database, seconds or (20 if quick else 300))
        results |= await measure_cut_off(sdk, database)
        await database.stop_agents()
        ordinary = await stack.enter_async_context(start_service(cluster, "ordinary", 3))
        results |= await measure_failovers(sdk, ordinary, 3 if quick else 10)
    return results | {"lease_ms": LEASE_S * 1000}


class Database(PostgresGroup):
    """A primary and a synchronous standby, and the cluster of all three groups."""

    members = ("db-1", "db-2")

    def __init__(self, failsafe: bool) -> None:
        self._mode = f'failsafe = "{"1h" if failsafe else "0s"}"\n'
        super().__init__(lease=f"{LEASE_S}s", synchronous="on")
        self.http = dict(zip(self.members, reversed(self.cluster.spare_ports), strict=False))
        self._group_record: GroupRecord | None = None

    def make_cluster(self, settings: str, nodes: int) -> SecureCluster:
        lease = f'lease = "{LEASE_S}s"\n'
        settings += f'{self._mode}[[group]]\nname = "service"\n{lease}{self._mode}'
        settings += f'[[group]]\nname = "ordinary"\n{lease}'
        self.secure = SecureCluster(self.folder / "nodes", settings)
        return self.secure

    def tables(self, name: str) -> Tables:
        tables = super().tables(name)
        tables["member"] |= {"ca": self.secure.ca, "token": self.secure.tokens["member"]}
        tables["http"] = {"listen": f"127.0.0.1:{self.http[name]}"}
        return tables

    async def _get_promotable(self) -> set[str]:
        if self._group_record is None:
            identity = Identity(
                group=GROUP,
                endpoints=tuple(self.cluster.endpoints),
                tls=Tls(ca=self.secure.ca),
                token=self.secure.tokens["member"],
                discover=False,
            )
            self._group_record = GroupRecord(identity, SystemClock())
        with suppress(CoordError):
            return set((await self._group_record.read()).promotable)
        return set()

    async def stop_agents(self) -> None:
        await self._close()


class HealthClient:
    """Asks the agents for the primary until `run` is cancelled, and notes its terms."""

    def __init__(self, database: Database) -> None:
        self.requests = self.failures = 0
        self.terms: set[int] = set()
        self._database = database

    async def run(self) -> None:
        timeout = aiohttp.ClientTimeout(workload.ATTEMPT_TIMEOUT_S)
        async with aiohttp.ClientSession(timeout=timeout) as session:
            while True:
                found = [await self._is_primary(session, name) for name in self._database.members]
                self.requests += 1
                self.failures += found.count(True) != 1
                await asyncio.sleep(HEALTH_POLL_S)

    async def _is_primary(self, session: aiohttp.ClientSession, name: str) -> bool:
        if term := (await self._database.status(name)).get("term"):
            self.terms.add(term)
        with suppress(aiohttp.ClientError, TimeoutError):
            async with session.get(
                f"http://127.0.0.1:{self._database.http[name]}/primary"
            ) as reply:
                return reply.status == 200
        return False


@asynccontextmanager
async def running(
    payers: list[PaymentClient], *clients: Coroutine[Any, Any, None]
) -> AsyncIterator[None]:
    async with asyncio.TaskGroup() as group:
        tasks = [group.create_task(client) for client in clients]
        for payer in payers:
            payer.start()
        try:
            yield
        finally:
            for task in tasks:
                task.cancel()
            for payer in payers:
                await payer.stop()


@asynccontextmanager
async def outage(cluster: SecureCluster) -> AsyncIterator[None]:
    await asyncio.gather(*map(cluster.kill, cluster.nodes))
    yield
    await asyncio.gather(*map(cluster.start, cluster.nodes))
    await cluster.ready()


async def measure_outage(
    sdk: ServiceGroup, database: Database, seconds: float
) -> dict[str, object]:
    print_progress(f"killing all nodes for {seconds:g} s")
    writer, health = ServiceClient(sdk), HealthClient(database)
    payer = PaymentClient(database.dsn())
    payers = [payer]
    payers += [
        PaymentClient(database.dsn(name), 10**9 * number)
        for number, name in enumerate(database.members, 1)
    ]
    async with running(payers, writer.run(), health.run()):
        await asyncio.sleep(LEASE_S)
        async with outage(database.secure):
            killed_s = time.monotonic()
            await asyncio.sleep(seconds)
            down_s = time.monotonic() - killed_s
        await asyncio.sleep(LEASES_AFTER * LEASE_S)
        # A request that hangs until the end would not be counted otherwise.
        await payer.paid_after(time.monotonic())
    payments = [payment for one in payers for payment in one.payments]
    term_changes = len({write.term for write in writer.writes}) - 1 + len(health.terms) - 1
    return {
        "seconds": round(down_s, 1),
        "failed_requests": len(writer.failures) + len(payer.failures) + health.failures,
        "term_changes": term_changes,
        "overlaps": service.overlaps(writer.writes) + workload.overlaps(payments),
        "lost_transactions": sum([len(await one.lost(database.dsn())) for one in payers]),
        "service_requests": len(writer.writes) + len(writer.failures),
        "service_failed": len(writer.failures),
        "postgres_requests": len(payer.payments) + len(payer.failures),
        "postgres_failed": len(payer.failures),
        "health_requests": health.requests,
        "health_failed": health.failures,
    }


async def measure_cut_off(sdk: ServiceGroup, database: Database) -> dict[str, object]:
    """A time is "n/a" if that primary had stopped before the standby was frozen."""
    print_progress("cutting off one standby during an outage")
    server, member = await database.wait_until_healthy(), (await sdk.next_write()).member
    other_server = next(name for name in database.members if name != server)
    # Only the agent: the standby's server still acknowledges, so commits do not just block.
    frozen = [(await database.status(other_server))["agent"]]
    frozen.append(next(one.pid for name, one in sdk.processes.items() if name != member))
    payer, accepted_s = PaymentClient(database.dsn(server), 10**10), [0.0]

    async def write() -> None:
        while True:
            if accepted := await sdk.write(member):
                accepted_s.append(accepted.at_s)
            await asyncio.sleep(service.PAUSE_S)

    async with outage(database.secure), running([payer], write()):
        await asyncio.sleep(2 * LEASE_S)
        try:
            for pid in frozen:
                os.kill(pid, signal.SIGSTOP)
            cut_s = time.monotonic()
            await asyncio.sleep(2 * LEASE_S)
        finally:
            for pid in frozen:
                os.kill(pid, signal.SIGCONT)
    paid_s = max((payment.done_s for payment in payer.payments), default=0.0)
    service_ms, postgres_ms = (round((at_s - cut_s) * 1000) for at_s in (accepted_s[-1], paid_s))
    return {
        "cut_off_service_ms": service_ms if service_ms > 0 else "n/a",
        "cut_off_postgres_ms": postgres_ms if postgres_ms > 0 else "n/a",
        "cut_off_within_lease": all(0 < ms <= LEASE_S * 1000 for ms in (service_ms, postgres_ms)),
    }


async def measure_failovers(
    failsafe: ServiceGroup, ordinary: ServiceGroup, rounds: int
) -> dict[str, object]:
    print_progress(f"killing {rounds} primaries with and without failsafe mode")
    await asyncio.sleep(LEASE_S)
    with_ms, without_ms = [], []
    for _ in range(rounds):
        with_ms.append(await measure_failover_ms(failsafe))
        without_ms.append(await measure_failover_ms(ordinary))
    return {
        "failovers": rounds,
        "failover_ms": round(median(with_ms)),
        "failover_worst_ms": round(max(with_ms)),
        "failover_without_ms": round(median(without_ms)),
        "failover_without_worst_ms": round(max(without_ms)),
    }


async def measure_failover_ms(group: ServiceGroup) -> float:
    """From the kill to the first write that the next primary accepts."""
    victim = (await group.next_write()).member
    await group.write(victim, "beat")
    await asyncio.sleep(HEARTBEAT_S)
    killed_s = time.monotonic()
    await group.kill(victim)
    accepted = await group.next_write()
    await group.start(victim)
    return (accepted.at_s - killed_s) * 1000
