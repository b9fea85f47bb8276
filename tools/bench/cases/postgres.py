"""PostgreSQL write downtime, compared with Patroni.

Downtime runs from the kill to the first commit on the next primary. The two systems take turns.
Each round kills the server alone, all processes of its host, the host and the cluster leader, and
the cluster leader alone.
"""

import asyncio
import random
import time

import psycopg

from coord.agent.drivers.postgres.settings import newest_programs
from coord.errors import Unavailable
from tools.bench.report import Samples, format_postgres_table
from tools.bench.systems.patroni.cluster import SETTINGS, PatroniGroup, install
from tools.harness.postgres import FIRST_SQL, PostgresGroup
from tools.harness.workload import PaymentClient

LEASE_S = 3

format_table = format_postgres_table


async def measure(quick: bool) -> dict[str, object]:
    bin_dir = newest_programs()
    if bin_dir is None:
        raise Unavailable("PostgreSQL's server is not installed")
    install()
    rounds = 1 if quick else 3
    async with PostgresGroup(lease=f"{LEASE_S}s") as group, PatroniGroup(bin_dir) as patroni:
        async with await psycopg.AsyncConnection.connect(patroni.dsn()) as server:
            await server.execute(FIRST_SQL)
        both = Database("coord", group, LEASE_S), Database("patroni", patroni, SETTINGS["ttl"])
        for _ in range(rounds):
            for metric in ("server_s", "host_s", "host_leader_s"):
                for database in both:
                    await database.kill_primary(metric)
            for database in both:
                await database.kill_leader()
    coord_results, patroni_results = (
        one.samples.summarize()
        | {"lost_transactions": one.lost, "lost_of": f"{one.replaced} of {rounds}"}
        for one in both
    )
    return {
        "coord_s": coord_results["host_s"],
        "patroni_s": patroni_results["host_s"],
        "ratio": round(patroni_results["host_s"] / coord_results["host_s"], 1),
        "lost_transactions": coord_results["lost_transactions"],
        "patroni_lost_transactions": patroni_results["lost_transactions"],
        "coord_restart_s": coord_results["server_s"],
        "patroni_restart_s": patroni_results["server_s"],
        "restart_ratio": round(patroni_results["server_s"] / coord_results["server_s"], 1),
        "coord": coord_results | {"settings": f"lease {LEASE_S} s"},
        "patroni": patroni_results
        | {"settings": "ttl {ttl} s, loop_wait {loop_wait} s".format(**SETTINGS)},
    }


class Database:
    """A group of three servers and its measurements."""

    def __init__(self, name: str, group: PostgresGroup | PatroniGroup, lease_s: int) -> None:
        self.samples = Samples(name)
        self.lost = self.replaced = 0
        self._group, self._lease_s = group, lease_s

    async def kill_primary(self, metric: str) -> None:
        """Kill the primary while a client writes, and wait until the group has recovered."""
        group, client = self._group, PaymentClient(self._group.dsn(), first=time.monotonic_ns())
        victim, leader = await group.wait_until_healthy(), await group.cluster.ready()
        client.start()
        await client.paid_after(0)
        # Vary the point in the heartbeat interval at which the kill happens.
        await asyncio.sleep(random.uniform(0, self._lease_s / 2))
        at_s = time.monotonic()
        await (group.kill_server if metric == "server_s" else group.kill_host)(victim)
        if metric == "host_leader_s":
            await group.cluster.kill(leader)
        self.samples.add({metric: await client.recovered_after(at_s) - at_s})
        await client.stop()
        await group.cluster.start(leader)
        if metric != "server_s":
            await group.restart_host(victim)
        await group.wait_until_healthy()
        self.lost += len(await client.lost())

    async def kill_leader(self) -> None:
        group = self._group
        primary, leader = await group.wait_until_healthy(), await group.cluster.ready()
        before = group.server_pid(primary)  # A primary that steps down stops its server.
        await group.cluster.kill(leader)
        await asyncio.sleep(self._lease_s + 1)
        await group.cluster.start(leader)
        self.replaced += group.server_pid(await group.wait_until_healthy()) != before
